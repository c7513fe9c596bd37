'use strict';
// Calls on closed handles fail with SPANLOG_CLOSED and have no other effect.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const {
  Cursor, Queue, QueueReader, Store, attach, attachQueue, open, openQueue,
} = require('spanlog');
const { SMALL, folder } = require('./folder');
const { SIGNATURES, camel } = require('./table');

const tea = ['orders', 'tea'];

/** A valid argument for each type in the table of operations that is not a number. */
const SAMPLES = {
  '&str': 'orders', 'Option<&str>': 'orders', '&Path': '/nowhere', Role: 'draining', bool: false,
  JobState: 'ready', Duration: { timeMs: 0 },
};

/** Public methods of a store, with arguments that are valid on an open one. */
const STORE = {
  append: tea,
  appendMany: ['orders', ['tea']],
  appendDurable: tea,
  appendManyDurable: ['orders', ['tea']],
  read: ['orders', 0, 0],
  get: [0n],
  query: ['orders', 'key'],
  findById: ['orders', 'id'],
  offsetAt: ['orders', 0, { timeMs: 0 }],
  bounds: ['orders', 0],
  wait: ['orders', 0, 0],
  waitAppended: [0],
  messages: ['orders'],
  follow: ['orders', 0, 0],
  prepare: tea,
  commit: ['id'],
  rollback: ['id'],
  cursor: ['orders', 'billing'],
  metricsText: [],
  waitSpace: [],
  setState: ['key', ''],
  compareAndSetState: ['key', null, ''],
  updateState: [{}],
  scanState: [],
  state: ['key'],
  recovery: [],
  root: undefined,
  token: undefined,
  verify: [],
  refresh: [],
  run: ['index'],
  options: [],
  configure: [{}],
  addDirectory: ['/nowhere/at/all'],
  setUsage: ['/nowhere/at/all'],
};
for (const [name, signature] of Object.entries(SIGNATURES)) {
  const required = signature.arguments.filter((row) => !row.default);
  STORE[camel(name)] = required.map((row) => SAMPLES[row.type] ?? 0);
}

const CURSOR = {
  nextDueMs: undefined,
  put: ['tea'],
  get: [],
  poll: [],
  pollNow: [],
  messages: [],
  [Symbol.asyncIterator]: [],
  release: ['0:0:0:0'],
  ackUpTo: [0, 0],
  flush: [],
  seek: ['end'],
  lag: [],
  counts: [],
  jobs: [],
  purge: [],
  redrive: [],
  report: [],
};

const QUEUE = {
  root: undefined,
  recovery: [],
  token: undefined,
  push: ['tea'],
  pushMany: [['tea']],
  pushAsync: ['tea'],
  pushManyAsync: [['tea']],
  reader: [],
  removeReader: ['default'],
  metricsText: [],
  waitSpace: [],
  options: [],
  configure: [{}],
  stat: [],
  flush: [],
  verify: [],
  run: ['flush'],
};

const READER = {
  pop: [],
  popNow: [],
  popMany: [],
  popManyNow: [],
  peek: [],
  records: [],
  [Symbol.asyncIterator]: [],
  ackUpTo: [0],
  rewind: [],
  stat: [],
  skipDamaged: [],
};

/** Iterations that wait, and end when their handle is closed. `Store.messages` does not wait. */
const LOOPS = ['follow', 'messages', 'records', Symbol.asyncIterator];

/** Methods that can be called on a closed handle. */
const CLOSING = ['close', Symbol.dispose, Symbol.asyncDispose];

/** Calls a method or reads a property. */
function use(handle, name, methods) {
  const args = methods[name];
  return args === undefined ? handle[name] : handle[name](...args);
}

test('the lists contain all public methods', () => {
  const rows = [
    [Store, STORE, CLOSING],
    [Cursor, CURSOR, [...CLOSING, 'name', 'topic', 'ack', 'nack', 'extend', 'deadLetter']],
    [Queue, QUEUE, CLOSING],
    [QueueReader, READER, ['name']],
  ];
  for (const [Class, methods, others] of rows) {
    const names = Reflect.ownKeys(Class.prototype).filter((name) => name !== 'constructor');
    assert.deepEqual(new Set(names), new Set([...Reflect.ownKeys(methods), ...others]), Class.name);
  }
});

async function assertClosed(handle, methods) {
  for (const name of Reflect.ownKeys(methods)) {
    const call = async () => {
      const result = await use(handle, name, methods);
      return result?.next?.();
    };
    if (LOOPS.includes(name) && !(handle instanceof Store && name === 'messages')) {
      assert.deepEqual(await call(), { value: undefined, done: true }, String(name));
    } else {
      await assert.rejects(call, { code: 'SPANLOG_CLOSED' }, String(name));
    }
  }
}

test('calls on a closed cursor fail', async () => {
  for (const close of CLOSING) {
    const store = open(folder(), SMALL);
    store.append(...tea);
    const [one, two] = [await store.cursor('orders', 'one'), await store.cursor('orders', 'two')];
    const [message] = one.pollNow();
    two.pollNow();
    await one[close]();
    assert.deepEqual(store.cursors().map(({ isOpen }) => isOpen), [false, true]);
    await store[close]();
    for (const cursor of [one, two]) {
      await assertClosed(cursor, CURSOR);
      await assert.rejects(cursor.deadLetter(message), { code: 'SPANLOG_CLOSED' });
      for (const method of ['ack', 'nack', 'extend']) {
        const args = method === 'extend' ? [message, { timeMs: 5 }] : [message];
        assert.throws(() => cursor[method](...args), { code: 'SPANLOG_CLOSED' });
      }
      for (const method of CLOSING) await cursor[method]();
      assert.equal(cursor.topic, 'orders');
    }
  }
});

test('calls on a closed queue and its readers fail', async () => {
  for (const close of CLOSING) {
    const queue = openQueue(folder());
    const { token } = queue;
    const other = attachQueue(token);
    queue.push('tea');
    const reader = queue.reader();
    const record = reader.peek();
    await queue[close]();
    await assertClosed(queue, QUEUE);
    await assertClosed(reader, READER);
    assert.throws(() => reader.ackUpTo(record), { code: 'SPANLOG_CLOSED' });
    for (const method of CLOSING) await queue[method]();
    assert.equal(other.reader().popNow().text(), 'tea');
    await other.close();
    assert.throws(() => attachQueue(token), { code: 'SPANLOG_CLOSED' });
  }
});

test('calls on a closed store fail', async () => {
  const store = open(folder(), SMALL);
  const { token } = store;
  await store.close();
  await assertClosed(store, STORE);
  for (const name of CLOSING) await store[name]();
  assert.throws(() => attach(token), { code: 'SPANLOG_CLOSED' });
});

test('closing a handle does not close other handles', async () => {
  const store = open(folder(), SMALL);
  const other = attach(store.token);
  await store.close();
  await assertClosed(store, STORE);
  other.append(...tea);
  assert.equal(other.read('orders', 0, 0).at(0).text(), 'tea');
  await other.close();
});

test('constructor errors name the function to use', () => {
  assert.throws(() => new Store(folder()), /use open\(path\)/);
  assert.throws(() => new Queue(folder()), /use openQueue\(path\)/);
});

test('classes of handles and results have no public constructors', () => {
  const { NewMessage, PermanentError, SpanlogError, Worker, ...all } = require('spanlog');
  const classes = Object.values(all).filter((it) => Reflect.has(it, 'prototype') && /^[A-Z]/.test(it.name));
  assert.equal(classes.length, 8);
  for (const Class of classes) assert.throws(() => new Class(), TypeError, Class.name);
});
