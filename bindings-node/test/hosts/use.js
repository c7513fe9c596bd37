'use strict';
// Passes values, errors and callbacks between JavaScript and native code.

const assert = require('node:assert/strict');
const { folder } = require('../folder');

async function useStore({ Message, SpanlogError, open, openAsync }) {
  const root = folder();
  const store = await openAsync(root, { segmentSize: '64KiB' });
  const isLocked = (error) => error instanceof SpanlogError && error instanceof Error
    && error.name === 'SpanlogError' && error.code === 'SPANLOG_LOCKED';
  assert.throws(() => open(root), isLocked);
  await assert.rejects(openAsync(root), isLocked);
  assert.throws(() => store.append(1, ''), TypeError);

  const cursor = await store.cursor('orders', 'billing');
  const waiting = cursor.get();
  await store.appendDurable('orders', Uint8Array.of(116, 101, 97), { keys: ['k'] });
  const message = await waiting;
  assert.ok(message instanceof Message && message.body instanceof Buffer);
  assert.deepEqual([message.text(), message.keys], ['tea', ['k']]);
  cursor.ack(message);

  await store.setState('key', 'value');
  assert.deepEqual(store.state('key'), Buffer.from('value'));
  await store.close();
}

async function useQueue({ openQueue }) {
  const queue = openQueue(folder());
  const waiting = queue.reader().pop();
  queue.push('tea');
  assert.deepEqual((await waiting).body, Buffer.from('tea'));
  await queue.close();
}

module.exports = (spanlog) => useStore(spanlog).then(() => useQueue(spanlog));
