'use strict';
// Options are saved with a store or queue, and can be changed while it is open.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { setImmediate } = require('node:timers/promises');
const spanlog = require('spanlog');
const { folder } = require('./folder');

test('only the options and thresholds that are given change', async () => {
  const root = folder();
  const first = { segmentSize: '64KiB', retention: '30d', thresholds: { clean: 0.6 } };
  await spanlog.open(root, first).close();
  const store = spanlog.open(root);
  assert.equal(store.options().retention, '30d');
  const changes = await store.configure({ forcedClean: false, thresholds: { force: 0.8 } });
  assert.deepEqual(changes.at(-1), {
    name: 'forcedClean', old: 'true', new: 'false', needsReopen: false,
  });
  const { clean, force } = store.disks()[0].thresholds;
  assert.deepEqual([clean, force, store.options().forcedClean], [0.6, 0.8, false]);
  await assert.rejects(store.configure({ readOnly: true }), { code: 'SPANLOG_INVALID' });
  assert.deepEqual(await store.configure(store.options()), []);
  await store.close();
});

test('a queue keeps and changes its options', async () => {
  const root = folder();
  await spanlog.openQueue(root, { segmentSize: '4KiB', capacity: '16KiB' }).close();
  const queue = spanlog.openQueue(root);
  assert.equal(queue.options().capacity, '16KiB');
  await queue.configure({ capacity: '32KiB' });
  assert.equal(queue.stat().capacitySegments, 8);
  assert.deepEqual(await queue.configure(queue.options()), []);
  await queue.close();
});

test('errors and warnings spell options as open accepts them', async () => {
  const root = `${folder()}/my max_body store`;
  const warnings = [];
  spanlog.setLogger((_, text) => warnings.push(text), 'warn');
  await spanlog.open(root, { segmentSize: '64KiB' }).close();
  const store = spanlog.open(root, { maxBody: 3 });
  assert.throws(() => store.append('orders', 'four'), /\(raise the option maxBody\)/);
  assert.throws(() => spanlog.open(root), (error) => error.message.includes(root));
  const invisible = store.cursor('orders', 'workers', { visibilityMs: 0 });
  await assert.rejects(invisible, /visibilityMs is 0/);
  const missing = store.deleteCursor('visibility', 'max_pending');
  await assert.rejects(missing, /topic visibility has no cursor max_pending/);
  await assert.rejects(store.configure({ idWindow: 'a max_body b' }), /idWindow is "a max_body b"/);
  await store.close();
  while (!warnings.some((text) => text.includes('changed from'))) await setImmediate();
  spanlog.setLogger(undefined);
  assert.ok(warnings.includes('maxBody changed from 4MiB to 3B'), warnings.join('\n'));
});
