'use strict';
// Verification of closed stores.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');
const { open, verify } = require('spanlog');
const { SMALL, folder } = require('./folder');

/** Creates a closed store with three messages, of which the second one is corrupt. */
async function createCorruptStore() {
  const root = folder();
  const store = open(root, SMALL);
  const [first, second] = ['one', 'two', 'three'].map((body) => store.append('orders', `body ${body}`));
  await store.close();
  const file = path.join(root, 'commitlog', '0'.repeat(20));
  const bytes = fs.readFileSync(file);
  bytes.write('BODY', bytes.indexOf('body two'));
  fs.writeFileSync(file, bytes);
  return { root, file, range: { start: first.end, end: second.end } };
}

test('verification finds corrupt records', async () => {
  const { root, file, range } = await createCorruptStore();
  const parts = new Set();
  const result = await verify(root, { onProgress: ({ part }) => parts.add(part) });
  assert.ok(parts.size > 0);
  assert.deepEqual([result.isSound, result.records], [false, 2]);
  const [finding] = result.findings.filter(({ kind }) => kind === 'record');
  assert.deepEqual([finding.isDamage, finding.path, finding.range], [true, file, range]);
});

test('a verification can be aborted', async () => {
  const { root } = await createCorruptStore();
  const reason = new Error('enough');
  await assert.rejects(verify(root, { signal: AbortSignal.abort(reason) }), reason);
  const stop = () => { throw reason; };
  await assert.rejects(verify(root, { onProgress: stop }), reason);
  await assert.rejects(verify(root, { path: 'a' }), { code: 'SPANLOG_INVALID' });
  await assert.rejects(verify(5), TypeError);
});
