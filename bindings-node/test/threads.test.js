'use strict';
// Worker threads that share a store.

const assert = require('node:assert/strict');
const { once } = require('node:events');
const { test } = require('node:test');
const { Worker } = require('node:worker_threads');
const { open } = require('spanlog');
const { SMALL, folder } = require('./folder');
const { rounds } = require('./limits');

/** Starts a worker thread with its own handle of the store. */
function worker(store, code) {
  const prelude = `
    const { parentPort, workerData } = require('node:worker_threads');
    const { attach, open } = require(workerData.package);
    const store = attach(workerData.token);
  `;
  const workerData = { package: require.resolve('spanlog'), token: store.token };
  return new Worker(prelude + code, { eval: true, workerData });
}

test('threads append to one store and wait for each other', async () => {
  const store = open(folder(), SMALL);
  const workers = [1, 2, 3].map((queue) => worker(store, `
    const tea = ['orders', 'tea', { queue: ${queue} }];
    for (let number = 0; number < 500; number += 1) store.append(...tea);
    store.wait('orders', 0, 0).then(() => store.close());
  `));
  const exits = workers.map((one) => once(one, 'exit'));
  for (const queue of [1, 2, 3]) assert.ok(await store.wait('orders', queue, 499));
  store.append('orders', 'enough');
  assert.deepEqual((await Promise.all(exits)).flat(), [0, 0, 0]);
  assert.deepEqual(store.queues().map(({ bounds }) => bounds.max), [1n, 500n, 500n, 500n]);
  await store.close();
});

test('threads share the messages of a cursor', async () => {
  const store = open(folder(), SMALL);
  const jobs = await store.cursor('jobs', 'workers');
  const found = [];
  const workers = [1, 2, 3].map(() => worker(store, `
    (async () => {
      const jobs = await store.cursor('jobs', 'workers');
      for await (const job of jobs) {
        if (job.text() === 'stop') break;
        parentPort.postMessage(Number(job.text()));
        jobs.ack(job);
      }
      // Returns the last message to the other threads.
      await store.close();
    })();
  `).on('message', (number) => found.push(number)));
  const exits = workers.map((one) => once(one, 'exit'));
  for (let number = 0; number < 100; number += 1) jobs.put(`${number}`);
  jobs.put('stop');
  assert.deepEqual((await Promise.all(exits)).flat(), [0, 0, 0]);
  assert.deepEqual(found.sort((a, b) => a - b), Array.from({ length: 100 }, (_, at) => at));
  assert.deepEqual([jobs.lag().messages, (await jobs.get()).text()], [1, 'stop']);
  await store.close();
});

test('closing the last handle closes the store', async () => {
  const root = folder();
  const store = open(root, SMALL);
  const last = worker(store, `
    parentPort.once('message', async () => {
      store.append('orders', 'tea');
      await store.close();
      parentPort.postMessage('closed');
    });
    parentPort.postMessage('attached');
  `);
  await once(last, 'message');
  await store.close();
  assert.throws(() => open(root), { code: 'SPANLOG_LOCKED' });
  const closed = once(last, 'message');
  last.postMessage('continue');
  await closed;
  const reopened = open(root);
  assert.equal(reopened.recovery().wasClean, true);
  assert.equal(reopened.bounds('orders').max, 1n);
  await reopened.close();
});

test('a thread can be terminated with pending waits', async () => {
  const store = open(folder(), SMALL);
  for (let round = rounds(5); round > 0; round -= 1) {
    const one = worker(store, `
      store.wait('orders', 0, 1000);
      store.waitAppended(1e9);
      store.appendDurable('orders', 'tea');
      parentPort.postMessage('waits');
    `);
    await once(one, 'message');
    const exit = once(one, 'exit');
    store.append('orders', 'tea');
    await Promise.all([one.terminate(), exit]);
    store.append('orders', 'tea');
  }
  await store.close();
  assert.throws(() => open(store.root), { code: 'SPANLOG_CLOSED' });
});

test('two threads open and close a store concurrently', async () => {
  const root = folder();
  const race = `
    const results = { opened: 0, locked: 0 };
    for (let round = 0; round < workerData.count; round += 1) {
      try {
        open(workerData.root, { segmentSize: 1 << 16 })[Symbol.dispose]();
        results.opened += 1;
      } catch (error) {
        if (error.code !== 'SPANLOG_LOCKED') throw error;
        results.locked += 1;
      }
    }
    parentPort.postMessage(results);
  `;
  const prelude = `
    const { parentPort, workerData } = require('node:worker_threads');
    const { open } = require(workerData.package);
  `;
  const workerData = { package: require.resolve('spanlog'), root, count: rounds(20) };
  const workers = [1, 2].map(() => new Worker(prelude + race, { eval: true, workerData }));
  const results = await Promise.all(workers.map((one) => once(one, 'message')));
  for (const [{ opened, locked }] of results) assert.equal(opened + locked, workerData.count);
  assert.ok(results.some(([{ opened }]) => opened > 0));
  open(root)[Symbol.dispose]();
});

test('the handles of a thread are closed when it exits', async () => {
  const root = folder();
  const store = open(root, SMALL);
  await once(worker(store, "store.append('orders', 'tea');"), 'exit');
  await store.close();
  open(root)[Symbol.dispose]();
});
