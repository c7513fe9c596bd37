'use strict';
// Waiting for messages, and how waits end.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { getEventListeners } = require('node:events');
const { Readable } = require('node:stream');
const { stat } = require('node:fs/promises');
const { setImmediate: turn, setTimeout: sleep } = require('node:timers/promises');
const { open, openQueue } = require('spanlog');
const { SMALL, folder } = require('./folder');

const tea = (number = 0) => ['orders', `${number}`];

test('waits resolve when messages are appended', async () => {
  const store = open(folder(), SMALL);
  assert.equal(await store.wait('orders', 0, 0, { timeoutMs: 0 }), false);
  assert.equal(await store.waitAppended(0, { timeoutMs: 5 }), false);
  for (let number = 0; number < 300; number += 1) {
    const waits = [store.wait('orders', 0, number), store.waitAppended(store.watermarks().appended)];
    if (number % 2 === 0) await turn();
    store.append(...tea(number));
    assert.deepEqual(await Promise.all(waits), [true, true]);
    assert.ok(store.bounds('orders').max > number);
  }
  assert.equal(await store.wait('orders', 0, 7), true);
  await store.close();
});

test('a wait ignores messages before its offset', async () => {
  const store = open(folder(), SMALL);
  let isDone = false;
  const wait = store.wait('orders', 0, 50n).then((answer) => {
    isDone = true;
    return answer;
  });
  for (let number = 0; number < 50; number += 1) {
    store.append(...tea(number));
    await sleep(1);
    assert.equal(isDone, false);
  }
  store.append(...tea());
  assert.equal(await wait, true);
  await store.close();
});

test('signals and timeouts end waits', async () => {
  const store = open(folder(), SMALL);
  const controller = new AbortController();
  const { signal } = controller;
  const waits = Array.from({ length: 5 }, () => store.wait('orders', 0, 0, { signal }));
  assert.equal(await store.wait('orders', 0, 0, { timeoutMs: 10, signal }), false);
  const reason = new Error('enough');
  controller.abort(reason);
  for (const wait of waits) await assert.rejects(wait, reason);
  await assert.rejects(store.wait('orders', 0, 0, { signal }), reason);
  await assert.rejects(store.wait('orders', 0, 0, { signal: {} }), { code: 'SPANLOG_INVALID' });
  await assert.rejects(store.wait('orders', 0, 0, { timeoutMs: -1 }), { code: 'SPANLOG_INVALID' });
  const timeout = store.wait('orders', 0, 0, { signal: AbortSignal.timeout(5) });
  await assert.rejects(timeout, { name: 'TimeoutError' });
  store.append(...tea());
  assert.equal(await store.wait('orders', 0, 0), true);
  await store.close();
});

test('close rejects pending waits and ends loops', async () => {
  for (const close of ['close', Symbol.dispose]) {
    const store = open(folder(), SMALL);
    const waits = [store.wait('orders', 0, 0), store.waitAppended(0), store.wait('a', 1, 2)];
    const follow = store.follow('orders', 0, 0).next();
    const ends = waits.map((it) => assert.rejects(it, { code: 'SPANLOG_CLOSED' }));
    await turn();
    await store[close]();
    await Promise.all(ends);
    assert.equal((await follow).done, true);
  }
});

test('follow returns existing and new messages until aborted', async () => {
  const store = open(folder(), SMALL);
  for (let number = 0; number < 1000; number += 1) store.append(...tea(number));
  const controller = new AbortController();
  const found = [];
  const follow = async () => {
    for await (const message of store.follow('orders', 0, 10, { signal: controller.signal })) {
      found.push(Number(message.text()));
      if (found.length === 1490) controller.abort();
    }
  };
  const end = assert.rejects(follow(), { name: 'AbortError' });
  for (let number = 1000; number < 1500; number += 1) {
    store.append(...tea(number));
    if (number % 100 === 0) await turn();
  }
  await end;
  assert.deepEqual(found, Array.from({ length: 1490 }, (_, at) => at + 10));
  for await (const message of store.follow('orders', 0, 1499)) {
    assert.equal(message.text(), '1499');
    break;
  }
  await store.close();
});

test('a hundred waits do not block the thread pool', async () => {
  const store = open(folder(), SMALL);
  const waits = Array.from({ length: 100 }, (_, at) => store.wait('orders', at % 50, 0));
  await stat('.');
  for (let queue = 0; queue < 50; queue += 1) store.append(...tea(), { queue });
  assert.deepEqual(new Set(await Promise.all(waits)), new Set([true]));
  await store.close();
});

test('iterating over a backlog does not block the event loop', async () => {
  const store = open(folder(), SMALL);
  const queue = openQueue(folder());
  const many = Array(1000).fill('0');
  for (const body of many) store.append('orders', body);
  queue.pushMany(many);
  const cursor = await store.cursor('orders', 'billing');
  for (const messages of [store.follow('orders', 0, 0), cursor, queue.reader()]) {
    let turns = 0;
    const count = () => {
      turns += 1;
      other = setImmediate(count);
    };
    let other = setImmediate(count);
    let left = many.length;
    for await (const message of messages) {
      assert.equal(message.text(), '0');
      left -= 1;
      if (left === 0) break;
    }
    clearImmediate(other);
    assert.ok(turns >= 3, `${turns} turns`);
  }
  await store.close();
  await queue.close();
});

test('a destroyed stream ends the wait of its iterator, which takes nothing more', async () => {
  const store = open(folder(), SMALL);
  const queue = openQueue(folder(), { segmentSize: '4KiB', capacity: '16KiB' });
  const cursor = await store.cursor('orders', 'billing');
  const reader = queue.reader();
  const { signal } = new AbortController();
  for (const error of [undefined, new Error('the client went away')]) {
    for (const source of [store.follow('orders', 0, 0, { signal }), cursor, reader]) {
      const errors = [];
      const stream = Readable.from(source).on('error', (found) => errors.push(found)).resume();
      await turn();
      await new Promise((resolve) => { stream.on('close', resolve).destroy(error); });
      assert.deepEqual(errors, error ? [error] : []);
    }
  }
  assert.deepEqual(getEventListeners(signal, 'abort'), []);
  store.append(...tea());
  queue.push('tea');
  assert.equal((await cursor.get()).attempt, 1);
  assert.equal(reader.popNow().text(), 'tea');
  await Promise.all([store.close(), queue.close()]);
});
