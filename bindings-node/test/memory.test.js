'use strict';
// Repeated operations must not leak memory, file descriptors or threads.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { run } = require('./child');
const { folder } = require('./folder');
const { rounds } = require('./limits');

/**
 * Runs `body` 4 * `times` times per round. Passes once a round adds at most `maxKib` of memory,
 * `maxDescriptors` descriptors and no thread. Memory usage grows in the first rounds even without a
 * leak, but a leak adds to every round.
 */
async function assertNoLeak(setup, body, times, maxKib, maxDescriptors = 0) {
  const limits = [maxKib, rounds(maxDescriptors), 0];
  const printed = await run(`
    const fs = require('node:fs');
    const SMALL = { segmentSize: 1 << 20, queueFileSize: 20_000, prefault: 0 };
    const measure = async () => {
      for (let i = 0; i < 10; i += 1) {
        global.gc();
        await new Promise(setImmediate);
      }
      const status = fs.readFileSync('/proc/self/status', 'utf8');
      const field = (name) => Number(status.match(new RegExp(name + ':\\\\s+(\\\\d+)'))[1]);
      const descriptors = fs.readdirSync('/proc/self/fd').length;
      return [field('RssAnon'), descriptors, field('Threads')];
    };
    (async () => {
      ${setup}
      const body = async () => { ${body} };
      let before;
      let growth;
      for (let round = 0; round < 10; round += 1) {
        for (let i = 0; i < ${4 * rounds(times)}; i += 1) await body();
        const now = await measure();
        growth = before && now.map((value, at) => value - before[at]);
        before = now;
        if (growth?.every((value, at) => value <= ${JSON.stringify(limits)}[at])) break;
      }
      console.log(JSON.stringify(growth));
      process.exit();
    })();
  `, folder(), { flags: ['--expose-gc'] });
  const [kib, descriptors, threads] = JSON.parse(printed);
  assert.ok(kib <= limits[0], `memory grew by ${kib} KiB`);
  assert.ok(descriptors <= limits[1], `${descriptors} descriptors leaked`);
  assert.ok(threads <= limits[2], `${threads} threads leaked`);
}

const OPENED = `
  const store = spanlog.open(root, SMALL);
  const tea = ['orders', 'x'.repeat(200), { tags: 'drink', keys: ['k'] }];
`;

test('appends do not leak', async () => {
  const setup = `${OPENED} const many = Array(50).fill(new spanlog.NewMessage(tea[1], tea[2]));`;
  const body = `
    for (let i = 0; i < 50; i += 1) store.append(...tea);
    store.appendMany('orders', many);
    try { store.append('a/b', ''); } catch {}
  `;
  await assertNoLeak(setup, body, 300, 6000, 50);
});

test('reads do not leak', async () => {
  const setup = `${OPENED}
    for (let i = 0; i < 1000; i += 1) store.append(...tea);
  `;
  const body = `
    let bytes = 0;
    for (const message of store.read('orders', 0, 0, { maxMessages: 1000 })) bytes += message.body.length;
    if (bytes !== 200_000) throw new Error('wrong length');
    store.get(0);
    store.read('orders', 0, 1000);
  `;
  await assertNoLeak(setup, body, 125, 12_000);
});

test('opening and closing stores does not leak', async () => {
  const body = `
    for (let i = 0; i < 3; i += 1) {
      const store = spanlog.open(root, SMALL);
      store.append('orders', 'tea');
      const other = spanlog.attach(store.token);
      await store.wait('orders', 0, 0);
      store.read('orders', 0, 0);
      if (i === 0) await store.close();
      else store[Symbol.dispose]();
      other[Symbol.dispose]();
    }
  `;
  // A leaked handle would keep blocks of 128 KiB, which is 6 MiB per round.
  await assertNoLeak('', body, 4, 5500);
  const collected = `
    (() => { spanlog.open(root, SMALL).append('orders', 'tea'); })();
    for (;;) {
      global.gc();
      await new Promise(setImmediate);
      try { spanlog.open(root, SMALL)[Symbol.dispose](); break; } catch (error) {
        if (error.code !== 'SPANLOG_LOCKED') throw error;
      }
    }
  `;
  await assertNoLeak('', collected, 2, 4000);
});

test('waits do not leak', async () => {
  const body = `
    const controller = new AbortController();
    const { signal } = controller;
    const next = store.bounds('orders')?.max ?? 0n;
    const waits = [
      store.wait('orders', 0, next),
      store.wait('orders', 0, next + 9n, { signal }).catch(() => {}),
      store.waitAppended(2n ** 40n, { timeoutMs: 1 }),
    ];
    store.append(...tea);
    await Promise.all([waits[0], waits[2]]);
    controller.abort();
    await waits[1];
  `;
  await assertNoLeak(OPENED, body, 120, 6000, 5);
});

test('cursors do not leak', async () => {
  const setup = `${OPENED} let cursor = await store.cursor('orders', 'billing');`;
  const body = `
    const poll = cursor.poll();
    const other = cursor.poll({ timeoutMs: 1 });
    store.append(...tea);
    cursor.ack((await poll).at(0));
    await other;
    await cursor.flush();
    const iterator = cursor.messages();
    store.append(...tea);
    cursor.ack((await iterator.next()).value);
    await iterator.return();
    await cursor.close();
    cursor = await store.cursor('orders', 'billing');
  `;
  await assertNoLeak(setup, body, 60, 8000, 5);
});

test('queues do not leak', async () => {
  const body = `
    const queue = spanlog.openQueue(root + '/queue', { segmentSize: 4096, capacity: 64 * 4096 });
    const reader = queue.reader();
    const waits = [reader.pop(), reader.pop({ timeoutMs: 1 })];
    for (let i = 0; i < 20; i += 1) queue.push(Buffer.alloc(500));
    await queue.pushAsync('tea');
    await Promise.all(waits);
    for (let i = 0; i < 10; i += 1) reader.popNow();
    reader.ackUpTo(reader.popManyNow().at(-1));
    await queue.close();
  `;
  await assertNoLeak('', body, 20, 10_000);
});

test('durable appends do not leak', async () => {
  const body = 'await Promise.all(Array.from({ length: 20 }, () => store.appendDurable(...tea)));';
  await assertNoLeak(OPENED, body, 30, 6000, 5);
});
