'use strict';
// Cursors: delivery, acknowledgement, waiting, seeking, and exchange with RocketMQ.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');
const { setImmediate: turn } = require('node:timers/promises');
const { Delivery, open } = require('spanlog');
const { run } = require('./child');
const { SMALL, folder } = require('./folder');
const { HANG_TIMEOUT_MS } = require('./limits');

const tea = (number, queue = 0) => ['orders', `${number}`, { queue }];
const texts = (delivery) => [...delivery].map((message) => message.text());

/** Opens a store with `count` messages in two queues. */
function filled(count, options = SMALL) {
  const store = open(folder(), options);
  for (let number = 0; number < count; number += 1) store.append(...tea(number, number % 2));
  return store;
}

test('acknowledgements survive reopening the store', async () => {
  const root = folder();
  const store = open(root, SMALL);
  for (let number = 0; number < 10; number += 1) store.append(...tea(number));
  const cursor = await store.cursor('orders', 'billing', { visibilityMs: HANG_TIMEOUT_MS });
  assert.deepEqual([cursor.name, cursor.topic], ['billing', 'orders']);
  const polledMs = Date.now() - 1000; // the store's clock may lag by some milliseconds
  const delivery = cursor.pollNow({ maxMessages: 4 });
  assert.ok(delivery instanceof Delivery);
  assert.deepEqual(texts(delivery), ['0', '1', '2', '3']);
  assert.deepEqual([...delivery].map(({ attempt }) => attempt), [1, 1, 1, 1]);
  assert.deepEqual([delivery.at(-1).queueOffset, delivery.missed, delivery.failures], [3n, [], []]);
  cursor.ack(delivery.at(2));
  cursor.ack(delivery.at(2));
  cursor.ackUpTo(0, 2);
  await cursor.flush();
  const [{ queues: [queue], lag, isOpen, holdBytes }] = store.cursors();
  assert.deepEqual([queue.acknowledged, queue.next, lag.messages, isOpen, holdBytes], [3n, 4n, 7, true, undefined]);
  assert.ok(lag.bytes > 0 && lag.ageMs >= 0);
  assert.deepEqual(cursor.lag().messages, 7);
  assert.ok(cursor.nextDueMs >= polledMs + HANG_TIMEOUT_MS);
  cursor.ack(delivery.at(3).lease);
  await store.close();
  const reopened = open(root, SMALL);
  const other = await reopened.cursor('orders', 'billing', { visibilityMs: HANG_TIMEOUT_MS });
  assert.deepEqual(texts(other.pollNow()), ['4', '5', '6', '7', '8', '9']);
  assert.equal(other.pollNow().length, 0);
  await reopened.close();
});

test('poll waits for messages until aborted, timed out or closed', async () => {
  const store = open(folder(), SMALL);
  const options = { maxPending: 1, visibilityMs: HANG_TIMEOUT_MS };
  const cursor = await store.cursor('orders', 'billing', options);
  assert.equal((await cursor.poll({ timeoutMs: 0 })).length, 0);
  for (let number = 0; number < 100; number += 1) {
    const poll = cursor.poll({ maxMessages: 1 });
    if (number % 2 === 0) await turn();
    store.append(...tea(number, 7));
    const delivery = await poll;
    assert.deepEqual(texts(delivery), [`${number}`]);
    // With maxPending: 1, the next message is delivered once this one is acknowledged.
    if (number === 50) {
      store.append(...tea('more', 7));
      const next = cursor.poll();
      await turn();
      cursor.ack(delivery.at(0));
      cursor.ack((await next).at(0));
    } else {
      cursor.ack(delivery.at(0));
    }
  }
  const controller = new AbortController();
  const { signal } = controller;
  const aborted = cursor.poll({ signal });
  const reason = new Error('enough');
  controller.abort(reason);
  await assert.rejects(aborted, reason);
  await assert.rejects(cursor.poll({ signal }), reason);
  await assert.rejects(cursor.poll({ timeoutMs: -1 }), { code: 'SPANLOG_INVALID' });
  const [poll, other] = [cursor.poll(), store.wait('orders', 0, 0)];
  const end = assert.rejects(poll, { code: 'SPANLOG_CLOSED' });
  await cursor.close();
  await end;
  store.append(...tea('last'));
  assert.equal(await other, true);
  const last = await store.cursor('orders', 'billing');
  assert.deepEqual(texts(await last.poll()), ['last']);
  const over = assert.rejects(last.poll(), { code: 'SPANLOG_CLOSED' });
  await store.close();
  await over;
});

test('iteration delivers existing and new messages', async () => {
  const store = filled(500);
  const cursor = await store.cursor('orders', 'billing', { visibilityMs: HANG_TIMEOUT_MS });
  const found = [];
  for await (const message of cursor) {
    found.push(Number(message.text()));
    cursor.ack(message);
    if (found.length === 300) break;
  }
  // A second loop delivers the remaining messages.
  const controller = new AbortController();
  const rest = async () => {
    for await (const message of cursor.messages({ signal: controller.signal })) {
      found.push(Number(message.text()));
      cursor.ack(message);
      if (found.length === 600) controller.abort();
    }
  };
  const end = assert.rejects(rest(), { name: 'AbortError' });
  for (let number = 500; number < 600; number += 1) {
    store.append(...tea(number));
    if (number % 20 === 0) await turn();
  }
  await end;
  const all = Array.from({ length: 600 }, (_, at) => at);
  assert.deepEqual([...found].sort((a, b) => a - b), all);
  assert.equal(cursor.lag().messages, 0);
  await store.close();
});

test('iteration polls one message at a time', async () => {
  const store = filled(9);
  const cursor = await store.cursor('orders', 'billing', { visibilityMs: HANG_TIMEOUT_MS });
  assert.equal((await cursor.messages().next()).done, false);
  assert.equal(cursor.pollNow().length, 8);
  await store.close();
});

test('concurrent close calls succeed and flush', async () => {
  const root = folder();
  for (const closedTwice of ['store', 'cursor']) {
    const store = open(root, SMALL);
    store.append(...tea(0));
    const names = ['a', 'b', 'c', 'd', 'e', 'f'];
    const cursors = await Promise.all(names.map((name) => store.cursor('orders', name)));
    for (const cursor of cursors) for (const message of cursor.pollNow()) cursor.ack(message);
    const first = closedTwice === 'store' ? [store] : cursors;
    await Promise.all([...first, store].map((opened) => opened.close()));
    const reopened = open(root, SMALL);
    assert.deepEqual(reopened.cursors().map(({ lag }) => lag.messages), names.map(() => 0));
    await reopened.close();
  }
});

test('seek moves a cursor to offsets and times', async () => {
  const store = filled(10);
  const cursor = await store.cursor('orders', 'billing', { queues: [0, 5], fromEnd: true });
  assert.equal(cursor.pollNow().length, 0);
  cursor.seek({ queue: 0, offset: 3n });
  assert.deepEqual(texts(cursor.pollNow()), ['6', '8']);
  cursor.seek('start');
  assert.deepEqual(texts(cursor.pollNow({ maxMessages: 2 })), ['0', '2']);
  cursor.seek({ timeMs: 0 });
  assert.equal(cursor.pollNow().length, 5);
  cursor.seek('end');
  assert.equal(cursor.lag().messages, 0);
  assert.throws(() => cursor.seek({ queue: 0, offset: 6 }), { code: 'SPANLOG_INVALID', limit: 5n });
  assert.throws(() => cursor.seek({ queue: 1, offset: 0 }), { code: 'SPANLOG_INVALID' });
  assert.throws(() => cursor.seek('middle'), { code: 'SPANLOG_INVALID' });
  assert.throws(() => cursor.seek(5), TypeError);
  assert.throws(() => cursor.ackUpTo(0, 6), { code: 'SPANLOG_INVALID' });
  assert.throws(() => cursor.ack(store.read('orders', 0, 0).at(0)), { code: 'SPANLOG_INVALID' });
  assert.throws(() => cursor.ackUpTo('0', 0), TypeError);
  assert.throws(() => cursor.ack({ queue: 0, queueOffset: 0n }), TypeError);
  assert.throws(() => cursor.pollNow({ maxMessages: 0 }), { code: 'SPANLOG_INVALID' });
  for (const options of [{ visibilityMs: 0 }, { maxPending: 0 }, { queues: [-1] }, { holdBytes: 'a' }]) {
    await assert.rejects(store.cursor('orders', 'a', options), { code: 'SPANLOG_INVALID' });
  }
  await assert.rejects(store.cursor('orders', 'a/b'), { code: 'SPANLOG_INVALID' });
  await assert.rejects(store.cursor('a'), TypeError);
  await store.close();
});

test('cursors can be listed and deleted', async () => {
  const store = filled(10);
  const cursor = await store.cursor('orders', 'billing', { holdAgeMs: 1000 });
  cursor.pollNow();
  cursor.ackUpTo(0, 2);
  cursor.ackUpTo(1, 5);
  await assert.rejects(store.deleteCursor('orders', 'billing'), { code: 'SPANLOG_LOCKED' });
  await cursor[Symbol.asyncDispose]();
  const rows = store.cursors().map(({ name, isOpen, holdAgeMs, queues }) =>
    [name, isOpen, holdAgeMs, queues.map(({ acknowledged }) => acknowledged)]);
  assert.deepEqual(rows, [['billing', false, 1000, [2n, 5n]]]);
  await store.deleteCursor('orders', 'billing');
  await assert.rejects(store.deleteCursor('orders', 'billing'), { code: 'SPANLOG_INVALID' });
  assert.deepEqual(store.cursors(), []);
  await store.close();
});

test('messages deleted by retention are reported once', async () => {
  const options = { ...SMALL, segmentSize: 4096, retention: '0ms', background: false };
  const store = open(folder(), options);
  const one = await store.cursor('orders', 'one', { holdBytes: 0 });
  const two = await store.cursor('orders', 'two', { holdBytes: 0 });
  for (let number = 0; number < 100; number += 1) store.append(...tea(number));
  await store.clean();
  const { min } = store.bounds('orders');
  assert.equal(store.read('orders').at(0).queueOffset, min);
  assert.equal(store.read('orders', 0, 0).status, 'too_small');
  const delivery = one.pollNow();
  assert.deepEqual(delivery.missed, [{ queue: 0, offsets: { start: 0n, end: min } }]);
  assert.equal(delivery.at(0).queueOffset, min);
  const gone = { code: 'SPANLOG_GONE', limit: min, range: { start: 0n, end: min } };
  await assert.rejects(two.messages().next(), gone);
  assert.equal((await two.get()).queueOffset, min);
  await store.close();
});

test('poll reports corrupt messages as failures', async () => {
  const root = folder();
  const store = open(root, SMALL);
  const { position } = [0, 1, 2].map((number) => store.append(...tea(`body ${number}`)))[1];
  await store.close();
  const file = path.join(root, 'commitlog', '0'.repeat(20));
  const bytes = fs.readFileSync(file);
  const at = bytes.indexOf('body 1');
  assert.ok(at > position);
  bytes.write('BODY', at);
  fs.writeFileSync(file, bytes);
  const reopened = open(root, { ...SMALL, onDamage: 'skip' });
  const cursor = await reopened.cursor('orders', 'billing');
  const { length, failures } = cursor.pollNow();
  assert.equal(length, 2);
  assert.deepEqual(failures.map(({ queue, error }) => [queue, error.code]), [[0, 'SPANLOG_CORRUPT']]);
  cursor.seek({ queue: 0, offset: 1 });
  cursor.pollNow({ maxMessages: 1, verify: false });
  cursor.seek({ queue: 0, offset: 1 });
  assert.throws(() => cursor.pollNow({ maxMessages: 1 }), { code: 'SPANLOG_CORRUPT' });
  await reopened.close();
});

test('acknowledgements survive a crash', async () => {
  const root = folder();
  const printed = await run(`
    (async () => {
      const store = spanlog.open(root);
      const queue = spanlog.openQueue(root + '-queue');
      const cursor = await store.cursor('orders', 'billing');
      for (let number = 0; number < 4; number += 1) store.append('orders', 'tea');
      await cursor.poll();
      cursor.ackUpTo(0, 1);
      cursor.poll({ persistent: false, timeoutMs: 1e9 });
      cursor.messages({ persistent: false }).next();
      queue.reader().pop({ persistent: false });
      queue.reader().records({ persistent: false }).next();
      process.on('exit', () => { console.log('exit'); process.kill(process.pid, 'SIGKILL'); });
    })();
  `, root).catch(({ stdout, signal }) => [stdout, signal]);
  assert.deepEqual(printed, ['exit\n', 'SIGKILL']);
  const store = open(root);
  const cursor = await store.cursor('orders', 'billing');
  const delivery = await cursor.poll();
  const found = Array.from(delivery, ({ queueOffset, attempt }) => [queueOffset, attempt]);
  assert.deepEqual(found, [[1n, 2], [2n, 2], [3n, 2]]);
  await store.close();
});
