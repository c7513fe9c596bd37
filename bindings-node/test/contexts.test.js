'use strict';
// The package in other contexts, and its objects in JSON and structured clones.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const { createRequire } = require('node:module');
const path = require('node:path');
const { test } = require('node:test');
const vm = require('node:vm');
const spanlog = require('spanlog');
const { SMALL, folder } = require('./folder');

/** Loads the package as Jest does: JavaScript in a new context, native modules in this one. */
function loadInNewContext() {
  const context = vm.createContext({ Buffer, process });
  const loaded = new Map();
  const load = (file) => {
    if (!file.endsWith('.js')) return require(file);
    if (loaded.has(file)) return loaded.get(file).exports;
    const module = { exports: {} };
    loaded.set(file, module);
    const { resolve } = createRequire(file);
    const names = ['module', 'exports', 'require', '__filename', '__dirname'];
    const source = fs.readFileSync(file, 'utf8');
    const run = vm.compileFunction(source, names, { parsingContext: context, filename: file });
    const inner = Object.assign((name) => load(resolve(name)), { resolve });
    run(module, module.exports, inner, file, path.dirname(file));
    return module.exports;
  };
  return load(require.resolve('spanlog'));
}

test('the package works in a context with its own globals', async () => {
  const other = loadInNewContext();
  const root = folder();
  const store = other.open(root, SMALL);
  const code = (expected) => (error) => error instanceof other.SpanlogError && error.code === expected;
  assert.throws(() => other.open(root), code('SPANLOG_LOCKED'));
  assert.throws(() => store.append('a/b', ''), code('SPANLOG_INVALID'));
  await assert.rejects(store.cursor('orders', 'a/b'), code('SPANLOG_INVALID'));
  store.append('orders', new Uint8Array([116, 101, 97]));
  store.append('orders', new Uint8Array([116, 101, 97]).buffer);
  const { signal } = new AbortController();
  assert.equal(await store.wait('orders', 0, 1, { signal }), true);
  assert.equal(await store.wait('orders', 0, 9, { timeoutMs: 1 }), false);
  assert.deepEqual([...store.read('orders', 0, 0)].map((it) => it.text()), ['tea', 'tea']);
  await store.close();
});

test('receipts, reports and their parts are converted to JSON', async () => {
  const queue = spanlog.openQueue(folder());
  const store = spanlog.open(folder(), SMALL);
  store.append('orders', 'tea');
  const cursor = await store.cursor('orders', 'billing');
  const reports = [
    queue.reader().stat(), queue.stat(), queue.stat().readers, await queue.verify(),
    store.inspect(), store.bounds('orders'), cursor.report(), store.read('orders').bounds,
    store.append('orders', 'tea'), store.appendMany('orders', ['tea']), cursor.put('tea'),
    await store.appendDurable('orders', 'tea'), await store.appendManyDurable('orders', ['tea']),
    new spanlog.SpanlogError({ kind: 'gone', message: '', range: { start: 0n, end: 5n } }).range,
  ];
  const replacer = (key, value) => (typeof value === 'bigint' ? String(value) : value);
  assert.equal(JSON.stringify(reports), JSON.stringify(structuredClone(reports), replacer));
  await Promise.all([queue.close(), store.close()]);
});

test('messages, records and errors are converted to JSON', async () => {
  const store = spanlog.open(folder(), SMALL);
  const { position } = store.append('orders', 'tea', { keys: ['order-7'] });
  const batch = store.read('orders', 0, 0);
  const [message] = JSON.parse(JSON.stringify(batch));
  assert.deepEqual(message, JSON.parse(JSON.stringify(batch.at(0))));
  const { topic, queueOffset, keys, body } = message;
  assert.deepEqual([topic, queueOffset, keys, Buffer.from(body).toString()], ['orders', '0', ['order-7'], 'tea']);
  assert.equal(message.position, String(position));
  const error = JSON.parse(JSON.stringify(new spanlog.SpanlogError({
    kind: 'gone', message: 'gone: it was deleted', limit: 5n, range: { start: 0n, end: 5n },
  })));
  assert.deepEqual(error, {
    name: 'SpanlogError',
    code: 'SPANLOG_GONE',
    message: 'gone: it was deleted',
    limit: '5',
    range: { start: '0', end: '5' },
  });
  await store.close();
  const queue = spanlog.openQueue(folder());
  const end = queue.push('tea');
  const record = queue.reader().popNow();
  assert.equal(JSON.parse(JSON.stringify(record)).end, String(end));
  for (const one of [batch, batch.at(0), record]) {
    assert.throws(() => structuredClone(one), { name: 'DataCloneError' });
  }
  await queue.close();
});
