'use strict';
// Behavior that is specific to JavaScript. The scenarios test what all languages have in common.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { pathToFileURL } = require('node:url');
const { test } = require('node:test');
const { inspect } = require('node:util');
const zlib = require('node:zlib');
const { NewMessage, SpanlogError, destroy, open, openAsync, verify } = require('spanlog');
const { SMALL, folder } = require('./folder');

const invalid = (Class) => (error) => {
  assert.ok(error instanceof Class, `${error.name}: ${error.message}`);
  assert.equal(error.code, 'SPANLOG_INVALID');
  return true;
};

test('messages are returned with all their fields', async () => {
  const store = open(folder(), SMALL);
  const message = {
    topic: 'orders',
    queue: 3,
    body: Buffer.from([0, 1, 255]),
    tags: 'drink',
    keys: ['order-7', 'caf\u00e9', 'customer-4'],
    properties: { region: 'n\u00f6rd', emoji: '\u{1f375}' },
    flag: -5,
    sysFlag: 0x100,
    bornMs: 1_700_000_000_123,
    bornHost: '10.1.2.3:4567',
    reconsumeTimes: 2,
  };
  const { topic: name, body: bytes, ...options } = message;
  const receipt = store.append(name, bytes, options);
  for (const found of [store.read('orders', 3, 0n).at(0), store.get(receipt.position)]) {
    const { topic, queue, body, tags, keys, flag, sysFlag, bornMs, bornHost } = found;
    const { reconsumeTimes } = found;
    const { properties, ...rest } = message;
    assert.deepEqual(
      { topic, queue, body, tags, keys, flag, sysFlag, bornMs, bornHost, reconsumeTimes },
      rest,
    );
    for (const name of Object.keys(properties)) {
      assert.equal(found.properties[name], properties[name]);
    }
    assert.equal(found.position, receipt.position);
    assert.equal(found.queueOffset, receipt.queueOffset);
    assert.equal(found.storeMs, receipt.storeMs);
    assert.equal(BigInt(found.record.length), receipt.end - receipt.position);
    assert.equal(found.storeHost, '127.0.0.1:10911');
    assert.match(found.uniqueId, /^[0-9A-F]{32}$/);
  }
  await store.close();
});

test('queue and offset default to 0', async () => {
  const store = open(folder(), SMALL);
  const isReadable = store.wait('orders');
  const { storeMs } = store.append('orders', 'tea', { ttlMs: Infinity });
  assert.equal(await isReadable, true);
  const { value: followed } = await store.follow('orders').next();
  const found = [...store.read('orders'), ...store.messages('orders'), followed];
  assert.deepEqual(found.map((message) => message.text()), ['tea', 'tea', 'tea']);
  assert.equal(store.offsetAt('orders', undefined, { timeMs: storeMs }), 0n);
  await store.close();
});

test('a NewMessage has its own fields, and messages reads to the end', async () => {
  const store = open(folder(), SMALL);
  const items = ['tea', new NewMessage('cup', { tags: 'china' }), { body: 'milk' }];
  store.appendMany('orders', items, { queue: 2, tags: 'drink' });
  const read = (options) => [...store.messages('orders', 2, 0, options)].map((it) => it.text());
  assert.deepEqual(read({ tags: 'drink', maxMessages: 1 }), ['tea', '{"body":"milk"}']);
  assert.deepEqual(read({ tags: 'china' }), ['cup']);
  await store.close();
});

test('values of the state can be JSON, and a hold can be unlimited', async () => {
  const store = open(folder(), SMALL);
  await store.setState('order', { tea: 2 });
  assert.equal(store.state('order').toString(), '{"tea":2}');
  await store.cursor('orders', 'billing', { holdAgeMs: 5 });
  const cursor = await store.cursor('orders', 'billing', { holdAgeMs: Infinity });
  assert.equal(cursor.report().holdAgeMs, undefined);
  await store.close();
});

test('compressed bodies are decompressed', async () => {
  const store = open(folder(), SMALL);
  const stored = zlib.deflateSync('two teapots '.repeat(1000));
  store.append('orders', stored, { sysFlag: 0x301 });
  store.append('orders', stored.subarray(0, -5), { sysFlag: 0x301 });
  store.append('orders', 'tea');
  const [message, damaged, last] = store.read('orders', 0, 0);
  assert.equal(message.text(), 'two teapots '.repeat(1000));
  assert.equal(message.body.toString(), message.text());
  assert.equal(message.body, message.body);
  assert.ok(message.storedBody.equals(stored));
  assert.throws(() => damaged.body, (error) => {
    assert.ok(error instanceof SpanlogError);
    assert.deepEqual([error.code, error.offset], ['SPANLOG_CORRUPT', damaged.position]);
    return true;
  });
  assert.match(inspect(damaged), /cannot decompress/);
  assert.equal(last.text(), 'tea');
  await store.close();
});

test('bodies can be strings, views and buffers', async () => {
  const store = open(folder(), SMALL);
  const bytes = Uint8Array.from([9, 8, 7, 6, 5, 4, 3, 2]);
  const shared = new Uint8Array(new SharedArrayBuffer(2)).fill(7);
  const rows = [
    [bytes, bytes],
    [bytes.buffer, bytes],
    [bytes.subarray(2, 4), [7, 6]],
    [new DataView(bytes.buffer, 1, 2), [8, 7]],
    [new Uint16Array(bytes.buffer, 2, 1), [7, 6]],
    [shared, [7, 7]],
    ['', []],
    ['\u{1f375}\u00e9a', Buffer.from('\u{1f375}\u00e9a')],
    ['x'.repeat(50_000), Buffer.alloc(50_000, 'x')],
    ['\ud800', Buffer.from('\ufffd')],
  ];
  for (const [body, expected] of rows) {
    const { position } = store.append('orders', body);
    assert.deepEqual([...store.get(position).body], [...expected]);
  }
  for (const body of [undefined, null, 5, new Map(), Promise.resolve(), { count: 1n }]) {
    assert.throws(() => store.append('orders', body), invalid(TypeError));
  }
  await store.close();
});

test('invalid messages are rejected', async () => {
  const store = open(folder(), SMALL);
  const rows = [
    ['drink', TypeError],
    [{ tags: 5 }, TypeError],
    [{ tags: null }, TypeError],
    [{ keys: 'order-7' }, TypeError],
    [{ keys: ['order-7', 7] }, TypeError],
    [{ keys: ['two words'] }, SpanlogError],
    [{ properties: { count: 7 } }, TypeError],
    [{ properties: { none: null } }, TypeError],
    [{ properties: ['a', 'b'] }, TypeError],
    [{ properties: { 'a\x01b': 'c' } }, SpanlogError],
    [{ properties: { empty: '' } }, SpanlogError],
    [{ queue: '0' }, TypeError],
    [{ queue: -1 }, RangeError],
    [{ queue: 1.5 }, RangeError],
    [{ queue: 2 ** 31 }, SpanlogError],
    [{ flag: 2 ** 31 }, RangeError],
    [{ bornMs: -1 }, RangeError],
    [{ bornMs: NaN }, RangeError],
    [{ bornHost: 'nowhere' }, SpanlogError],
    [{ preparedPosition: 2 ** 53 }, RangeError],
  ];
  for (const [options, Class] of rows) {
    assert.throws(() => store.append('orders', 'tea', options), invalid(Class));
    await assert.rejects(store.appendDurable('orders', 'tea', options), invalid(Class));
    if (options.queue !== undefined) continue;
    const messages = () => ['tea', new NewMessage('tea', options)];
    assert.throws(() => store.appendMany('orders', messages()), invalid(Class));
    await assert.rejects(async () => store.appendManyDurable('orders', messages()), invalid(Class));
  }
  for (const topic of [undefined, 5, { topic: 'orders', body: 'tea' }]) {
    assert.throws(() => store.append(topic, 'tea'), invalid(TypeError));
  }
  for (const messages of [undefined, 5, 'tea', {}]) {
    assert.throws(() => store.appendMany('orders', messages), invalid(TypeError));
  }
  assert.throws(() => store.appendMany('orders', []), invalid(SpanlogError));
  assert.equal(store.watermarks().appended, 0n);
  await store.close();
});

test('offsets above 2^53 must be bigints', async () => {
  const store = open(folder(), SMALL);
  store.append('orders', 'tea');
  for (const from of [2n ** 53n + 1n, 2n ** 63n - 1n, 2n ** 63n, 2n ** 64n - 1n]) {
    const batch = store.read('orders', 0, from);
    assert.equal(batch.status, 'too_large');
    assert.equal(batch.next, 1n);
    assert.throws(() => store.get(from), (error) => error.offset === from);
    assert.equal(await store.wait('orders', 0, from, { timeoutMs: 0 }), false);
  }
  for (const from of [0, 0n, Number.MAX_SAFE_INTEGER]) store.read('orders', 0, from);
  for (const from of [2 ** 53, -1, -1n, 2n ** 64n, 0.5, NaN, Infinity]) {
    assert.throws(() => store.read('orders', 0, from), invalid(RangeError), String(from));
    assert.throws(() => store.get(from), invalid(RangeError), String(from));
    await assert.rejects(store.wait('orders', 0, from), invalid(RangeError));
  }
  for (const from of ['0', null, {}]) {
    assert.throws(() => store.read('orders', 0, from), invalid(TypeError));
  }
  await store.close();
});

test('messages of all sizes can be appended', async () => {
  const store = open(folder(), { segmentSize: 16 << 20, maxBody: 8 << 20 });
  for (const size of [0, 1, 65_000, 65_536, 200_000, 3 << 20, 6 << 20, 10]) {
    const { position } = store.append('orders', Buffer.alloc(size, 'x'));
    assert.equal(store.get(position).body.length, size);
  }
  const many = Array.from({ length: 3000 }, (_, at) => `${at}`);
  const receipt = store.appendMany('orders', many);
  const batch = store.read('orders', 0, receipt.queueOffset, { maxMessages: 5000 });
  assert.deepEqual([...batch].map((message) => message.text()), many);
  await store.close();
});

test('batches and bodies stay valid after close and destroy', async () => {
  const root = folder();
  const store = open(root, SMALL);
  store.appendMany('orders', ['tea', 'cocoa']);
  const batch = store.read('orders', 0, 0);
  const { body } = store.read('orders', 0, 1).at(0);
  await store.close();
  await destroy(root);
  assert.deepEqual([...batch].map((message) => message.text()), ['tea', 'cocoa']);
  assert.equal(batch.at(-1).text(), 'cocoa');
  assert.equal(batch.at(2), undefined);
  assert.equal(body.toString(), 'cocoa');
  assert.equal(fs.existsSync(root), false);
});

test('each read returns its own copy', async () => {
  const store = open(folder(), SMALL);
  store.append('orders', 'tea');
  const [first, second] = [store.read('orders', 0, 0).at(0), store.read('orders', 0, 0).at(0)];
  first.body[0] = 0x73;
  assert.equal(first.text(), 'sea');
  assert.equal(second.text(), 'tea');
  assert.equal(store.read('orders', 0, 0).at(0).text(), 'tea');
  await store.close();
});

test('a batch ends before a corrupt message and reports it', async () => {
  const root = folder();
  const store = open(root, SMALL);
  const [, second] = ['tea', 'cocoa', 'milk'].map((body) => store.append('orders', body));
  await store.close();
  const segment = path.join(root, 'commitlog', '0'.repeat(20));
  const bytes = fs.readFileSync(segment);
  bytes[Number(second.position) + bytes.subarray(Number(second.position)).indexOf('cocoa')] ^= 1;
  fs.writeFileSync(segment, bytes);
  const reopened = open(root, SMALL);
  const batch = reopened.read('orders', 0, 0);
  assert.equal(batch.length, 1);
  assert.equal(batch.next, 1n);
  assert.equal(batch.error.code, 'SPANLOG_CORRUPT');
  const kinds = (await reopened.verify()).findings.map(({ kind }) => kind);
  assert.ok(kinds.length > 0);
  const corrupt = { code: 'SPANLOG_CORRUPT', offset: second.position, path: segment };
  assert.throws(() => reopened.read('orders', 0, 1), corrupt);
  assert.throws(() => reopened.get(second.position), { code: 'SPANLOG_CORRUPT' });
  assert.equal(reopened.read('orders', 0, 1, { verify: false }).at(0).text(), 'bocoa');
  assert.equal(reopened.read('orders', 0, 2).at(0).text(), 'milk');
  await reopened.close();
});

test('durable appends keep their order and fail individually', async () => {
  const store = open(folder(), SMALL);
  const calls = [];
  for (let number = 0; number < 200; number += 1) {
    const topic = number === 77 ? 'not/a/topic' : 'orders';
    const call = store.appendDurable(topic, `${number}`);
    calls.push(Promise.allSettled([call]));
    if (number % 50 === 49) await call;
  }
  const outcomes = (await Promise.all(calls)).flat();
  assert.equal(outcomes[77].reason.code, 'SPANLOG_INVALID');
  assert.equal(outcomes[77].reason.offset, 3n);
  const receipts = outcomes.filter((_, at) => at !== 77).map(({ value }) => value);
  receipts.forEach((receipt, at) => assert.equal(receipt.queueOffset, BigInt(at)));
  assert.ok(store.watermarks().flushed >= receipts.at(-1).end);
  const last = await store.appendManyDurable('orders', ['last']);
  assert.equal(last.queueOffset, 199n);
  assert.equal(store.get(receipts[0].position).text(), '0');
  await store.close();
});

test('close waits for pending durable appends', async () => {
  const root = folder();
  const store = open(root, { ...SMALL, durability: 'group' });
  const calls = ['tea', 'cocoa'].map((body) => store.appendDurable('orders', body));
  await store.close();
  assert.equal((await Promise.all(calls)).length, 2);
  const reopened = await openAsync(root);
  assert.equal(reopened.recovery().wasClean, true);
  assert.equal(reopened.bounds('orders').max, 2n);
  await reopened.close();
});

test('invalid options are rejected', async () => {
  const root = path.join(folder(), 'store');
  const rows = [
    [{ path: ['a'] }, TypeError],
    [{ directories: 'a' }, TypeError],
    [{ directories: [5] }, TypeError],
    [{ directories: [{ role: 'draining' }] }, TypeError],
    [{ directories: [{ path: 'a', thresholds: { full: 1 } }] }, TypeError],
    [{ directories: [{ path: 'a', role: 'drain' }] }, SpanlogError],
    [{ segmentSize: 100 }, SpanlogError],
    [{ segmentSize: 4096.5 }, SpanlogError],
    [{ segmentSize: 'many' }, SpanlogError],
    [{ segmentSize: NaN }, RangeError],
    [{ retention: -1 }, SpanlogError],
    [{ retention: 72 }, SpanlogError],
    [{ maxMaps: 2 ** 40 }, SpanlogError],
    [{ durability: 'never' }, SpanlogError],
    [{ durability: 'async=0ms,1' }, SpanlogError],
    [{ thresholds: { refuse: 1.01 } }, SpanlogError],
    [{ storeHost: 'here' }, SpanlogError],
    [{ readOnly: 'yes' }, SpanlogError],
    [{ readOnly: () => true }, TypeError],
    [5, TypeError],
  ];
  for (const [options, Class] of rows) {
    const text = JSON.stringify(options);
    assert.throws(() => open(root, options), invalid(Class), text);
    await assert.rejects(openAsync(root, options), invalid(Class), text);
  }
  assert.throws(() => open(5), invalid(TypeError));
  assert.equal(fs.existsSync(root), false);
});

test('directories can have their own thresholds', async () => {
  const home = folder();
  const [a, b, c] = ['a', 'b', 'c'].map((name) => path.join(home, name));
  const free = { cleanFreeBytes: 0, forceFreeBytes: 0, refuseFreeBytes: 0 };
  const thresholds = { clean: 0.5, force: 0.6, refuse: 0.7, ...free, hysteresis: 0.02 };
  const store = open(pathToFileURL(path.join(home, 'root')), {
    ...SMALL,
    directories: [a, { path: pathToFileURL(b), thresholds }],
    placement: 'free-space',
    durability: 'async=50ms,1MiB',
    deleteHours: 'never',
  });
  await store.addDirectory({ path: c, role: 'draining' });
  await store.setRole(c, 'read-write');
  await store.setUsage(a, { usedBytes: 95_000, availableBytes: 5_000 });
  const disks = store.disks();
  assert.deepEqual(disks.map((disk) => disk.path), [a, b, c]);
  assert.equal(disks[0].pressure, 'refuse');
  assert.equal(disks[0].usedRatio, 0.95);
  assert.deepEqual(disks[1].thresholds, thresholds);
  assert.equal(typeof disks[1].device, 'bigint');
  await store.removeDirectory(c);
  await assert.rejects(store.removeDirectory(c), invalid(SpanlogError));
  await assert.rejects(store.setRole(a, 'resting'), invalid(SpanlogError));
  assert.equal(store.inspect().directories.length, 2);
  assert.deepEqual(await store.clean(), []);
  assert.equal(store.planClean({ manual: true }).deleteCount, 0);
  await store.close();
});

test('dispose methods close the store', async () => {
  const root = folder();
  open(root, SMALL)[Symbol.dispose]();
  const store = open(root);
  await store[Symbol.asyncDispose]();
  await store[Symbol.asyncDispose]();
  store[Symbol.dispose]();
  open(root)[Symbol.dispose]();
});

test('errors have a code, a path, a limit and a stack trace', async () => {
  const root = folder();
  const store = open(root, SMALL);
  const locked = { name: 'SpanlogError', code: 'SPANLOG_LOCKED', path: path.join(root, 'lock') };
  assert.throws(() => open(root), locked);
  const large = Buffer.alloc(5 << 20);
  assert.throws(() => store.append('orders', large), { code: 'SPANLOG_TOO_LARGE', limit: 4194304n });
  await assert.rejects(destroy(path.join(root, 'none')), invalid(SpanlogError));
  try {
    store.get(7n);
  } catch (error) {
    assert.ok(error instanceof Error && error instanceof SpanlogError);
    assert.match(error.stack, /^SpanlogError: invalid: .*\n.*\n/);
    assert.match(error.stack, /store\.test\.js/);
  }
  await store.close();
});

test('messages can be found by tag, key, id and time', async () => {
  const store = open(folder(), SMALL);
  // The store's clock may lag by some milliseconds.
  const before = Date.now() - 1000;
  for (let number = 0; number < 60; number += 1) {
    const tags = ['drink', 'food', 'none'][number % 3];
    store.append('orders', `${number}`, { tags, keys: [`order-${number % 10}`] });
  }
  const bodies = (batch) => [...batch].map((message) => Number(message.text()));
  const drinks = store.read('orders', 0, 0, { tags: 'drink || water', maxMessages: 3 });
  assert.deepEqual(bodies(drinks), [0, 3, 6]);
  assert.equal(store.read('orders', 0, 0, { tags: 'water' }).status, 'no_match');
  assert.deepEqual(bodies(store.query('orders', 'order-7')), [57, 47, 37, 27, 17, 7]);
  assert.deepEqual(bodies(store.query('orders', 'order-7', { maxMessages: 2 })), [57, 47]);
  assert.equal(store.query('orders', 'order-7', { toMs: before - 1 }).length, 0);
  assert.equal(store.query('orders', 'food', { kind: 'tag' }).length, 20);
  const { uniqueId, position } = store.read('orders', 0, 31).at(0);
  assert.equal(store.findById('orders', uniqueId).at(0).position, position);
  assert.equal(store.offsetAt('orders', 0, { timeMs: before }), 0n);
  assert.equal(store.offsetAt('orders', 0, { timeMs: Date.now() + 9999 }), 60n);
  assert.equal(store.offsetAt('orders', 0, { timeMs: Date.now() + 9999, boundary: 'upper' }), 59n);
  assert.throws(() => store.query('orders', 'a', { kind: 'colour' }), invalid(SpanlogError));
  assert.throws(() => store.query('orders', 7), invalid(TypeError));
  assert.throws(() => store.offsetAt('orders', 0, { timeMs: new Date() }), invalid(TypeError));
  assert.throws(() => store.offsetAt('orders', 0, { timeMs: 0, boundary: 'middle' }), invalid(SpanlogError));
  await store.close();
});

test('verify reports progress and can be aborted', async () => {
  const root = folder();
  const store = open(root, SMALL);
  for (let number = 0; number < 500; number += 1) {
    store.append('orders', Buffer.alloc(1000));
  }
  const progress = [];
  const found = await store.verify({ onProgress: (step) => progress.push(step) });
  assert.equal(found.isSound, true);
  assert.equal(found.records, 500);
  assert.ok(progress.every(({ done, total }) => done <= total));
  await assert.rejects(store.verify({ signal: AbortSignal.abort() }), { name: 'AbortError' });
  await store.close();
  const closed = await verify(root, SMALL);
  assert.equal(closed.wasClosed, true);
  assert.deepEqual(closed.range, { start: 0n, end: found.range.end });
  await assert.rejects(verify(root, { none: 1 }), invalid(TypeError));
});

test('read and follow filter messages by a condition', async () => {
  const store = open(folder(), SMALL);
  for (let price = 0; price < 100; price += 1) {
    store.append('orders', 'tea', { properties: { price: String(price) } });
  }
  const where = 'price > 89 AND price <> 95';
  const found = store.read('orders', 0, 0, { where });
  const prices = Array.from(found, ({ properties }) => properties.price);
  assert.deepEqual(prices, ['90', '91', '92', '93', '94', '96', '97', '98', '99']);
  assert.equal(store.read('orders', 0, 0, { where: 'price > 100' }).status, 'no_match');
  for await (const { properties } of store.follow('orders', 0, 0, { where })) {
    assert.equal(properties.price, prices.shift());
    if (prices.length === 0) break;
  }
  const wrong = { code: 'SPANLOG_INVALID', offset: 7n };
  assert.throws(() => store.read('orders', 0, 0, { where: 'price >' }), wrong);
  assert.throws(() => store.read('orders', 0, 0, { where: 5 }), invalid(TypeError));
  await store.close();
});

test('batches and deliveries have map, filter and forEach', async () => {
  const store = open(folder(), SMALL);
  store.appendMany('orders', ['tea', 'milk']);
  const cursor = await store.cursor('orders', 'billing');
  for (const messages of [store.read('orders'), cursor.pollNow()]) {
    assert.deepEqual(messages.map((message, at) => message.text() + at), ['tea0', 'milk1']);
    assert.equal(messages.filter((message) => message.queueOffset > 0)[0].text(), 'milk');
    const seen = [];
    messages.forEach((message) => seen.push(message.text()));
    assert.deepEqual(seen, ['tea', 'milk']);
  }
  await store.close();
});
