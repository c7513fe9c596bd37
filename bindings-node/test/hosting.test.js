'use strict';
// Log messages, metrics, state, and waiting for space.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { escapeTopic, open, openQueue, setLogger } = require('spanlog');
const { run } = require('./child');
const { SMALL, folder } = require('./folder');

/** `log(count)` deletes segments without returning to the event loop. Each one is logged. */
const LOGGING = `
  const deleteHours = [...Array(24).keys()].join(';');
  const cleaning = { retention: '0ms', cleanInterval: '10ms', deleteHours };
  const store = spanlog.open(root, { segmentSize: 4096, background: false, ...cleaning });
  const append = () => store.append('orders', Buffer.alloc(3000));
  append();
  function log(count) {
    for (; count > 0; count -= 1) {
      const { position } = append();
      while (store.watermarks().start < position) store.run('clean');
    }
  }
  const print = (level, text) => text.startsWith('deleted segment') && console.log(level);
`;

test('the logger gets the last messages and does not keep the process running', async () => {
  for (const end of ['', 'process.exit()', 'spanlog.setLogger(undefined); log(1)']) {
    const code = `${LOGGING} spanlog.setLogger(print); log(2); ${end}`;
    assert.equal(await run(code, folder()), 'info\ninfo\n');
  }
  assert.equal(await run(`${LOGGING} spanlog.setLogger(print, 'warn'); log(2)`, folder()), '');
});

test('a logger that throws does not end the process', async () => {
  const code = `${LOGGING} spanlog.setLogger((...all) => { print(...all); throw null; }); log(2)`;
  assert.equal(await run(code, folder()), 'info\ninfo\n');
  assert.throws(() => setLogger(() => {}, 'loud'), { code: 'SPANLOG_INVALID' });
  assert.throws(() => setLogger('console'), TypeError);
});

test('a blocked or terminated worker does not block other threads', async () => {
  const inWorker = `
    const { parentPort, workerData } = require('node:worker_threads');
    require(${JSON.stringify(require.resolve('spanlog'))}).setLogger((level, text) => {
      if (text.startsWith('dropped')) parentPort.postMessage(level);
    });
    setInterval(() => {}, 1000);
    parentPort.postMessage('ready');
    Atomics.wait(workerData, 0, 0);
  `;
  const code = `${LOGGING}
    const [{ once }, { Worker }] = [require('node:events'), require('node:worker_threads')];
    const workerData = new Int32Array(new SharedArrayBuffer(4));
    const worker = new Worker(${JSON.stringify(inWorker)}, { eval: true, workerData });
    once(worker, 'message').then(async () => {
      for (let count = 1; count <= 1100; count += 1) {
        await store.setUsage(root + '/commitlog', { usedBytes: count % 2 * 99, availableBytes: 1 });
      }
      Atomics.store(workerData, 0, 1);
      Atomics.notify(workerData, 0);
      console.log(...await once(worker, 'message'));
      await worker.terminate();
      log(1);
    });
  `;
  assert.equal(await run(code, folder()), 'warn\n');
});

test('changes of one key are made in order, and before the store closes', async () => {
  const root = folder();
  let store = open(root, SMALL);
  const changes = Array.from({ length: 20 }, (_, number) =>
    store.setState('vote', `${number}`, { durable: number % 2 === 0 }));
  assert.equal(store.state('vote').toString(), '19');
  await Promise.all([...changes, store.close()]);
  store = open(root);
  await assert.rejects(store.setState('vote'), TypeError);
  assert.equal(store.state('vote').toString(), '19');
  assert.throws(() => escapeTopic('\ud800'), TypeError);
  await store.close();
});

test('a store reports a refusal and then space', async () => {
  const store = open(folder(), SMALL);
  const [{ path }] = store.disks();
  await store.setUsage(path, { usedBytes: 99, availableBytes: 1 });
  assert.throws(() => store.append('orders', 'tea'), { code: 'SPANLOG_FULL' });
  assert.match(store.metricsText(), /^spanlog_refused_appends_total 1$/m);
  const [hasSpace] = await Promise.all([store.waitSpace(), store.setUsage(path)]);
  assert.equal(hasSpace, true);
  await store.close();
});

test('an acknowledgement ends the waits for space of a queue', async () => {
  const queue = openQueue(folder(), { segmentSize: 4096, capacity: 16384 });
  assert.throws(() => { for (;;) queue.push(Buffer.alloc(1000)); }, { code: 'SPANLOG_FULL' });
  assert.match(queue.metricsText(), /^spanlog_queue_records 16$/m);
  const [waits, reader] = [[queue.waitSpace(), queue.waitSpace()], queue.reader()];
  reader.ackUpTo(reader.popManyNow().at(-1));
  assert.deepEqual(await Promise.all(waits), [true, true]);
  await queue.close();
});
