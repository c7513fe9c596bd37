'use strict';
// Options are saved with a store or queue, and can be changed while it is open.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const os = require('node:os');
const path = require('node:path');
const { test } = require('node:test');
const spanlog = require('..');

function folder(t) {
  const root = fs.mkdtempSync(path.join(os.tmpdir(), 'spanlog-policy-'));
  t.after(() => fs.rmSync(root, { recursive: true }));
  return root;
}

test('only the options and thresholds that are given change', async (t) => {
  const root = folder(t);
  const first = { segmentSize: '64KiB', retention: '30d', thresholds: { clean: 0.6 } };
  await spanlog.open(root, first).close();
  const store = spanlog.open(root);
  assert.equal(store.options().retention, '30d');
  const changes = await store.configure({ forcedClean: false, thresholds: { force: 0.8 } });
  assert.deepEqual(changes.at(-1), {
    name: 'forced_clean', old: 'true', new: 'false', needsReopen: false,
  });
  const { clean, force } = store.disks()[0].thresholds;
  assert.deepEqual([clean, force, store.options().forcedClean], [0.6, 0.8, false]);
  await assert.rejects(store.configure({ readOnly: true }), { code: 'SPANLOG_INVALID' });
  await store.close();
});

test('a queue keeps and changes its options', async (t) => {
  const root = folder(t);
  await spanlog.openQueue(root, { segmentSize: '4KiB', capacity: '16KiB' }).close();
  const queue = spanlog.openQueue(root);
  assert.equal(queue.options().capacity, '16KiB');
  await queue.configure({ capacity: '32KiB' });
  assert.equal(queue.stat().capacitySegments, 8);
  await queue.close();
});
