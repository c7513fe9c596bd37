'use strict';
// Stores that several processes share.

const assert = require('node:assert/strict');
const { once } = require('node:events');
const { test } = require('node:test');
const { open } = require('spanlog');
const { start } = require('./child');
const { folder } = require('./folder');

/** Starts a process that runs `code` and then waits to be killed. */
async function started(code, root) {
  const child = start(`(async () => { ${code}; console.log(); setInterval(() => kept, 1e6); })()`, root);
  await once(child.stdout, 'data');
  return child;
}

test('a waiting worker gets the job of an owner that was killed', async () => {
  const root = folder();
  const owner = await started(`
    const store = spanlog.open(root, { shared: true, segmentSize: 65536 });
    const jobs = await store.cursor('jobs', 'workers', { visibilityMs: 3600000 });
    jobs.put('wash');
    const kept = [store, jobs, await jobs.get()]`, root);
  const store = open(root, { shared: true });
  const waiting = (await store.cursor('jobs', 'workers')).get();
  owner.kill('SIGKILL');
  const job = await waiting;
  assert.deepEqual([job.text(), job.attempt], ['wash', 2]);
  await store.close();
});
