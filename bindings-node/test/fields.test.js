'use strict';
// Unknown fields in options and messages are errors.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { after, test } = require('node:test');
const spanlog = require('spanlog');
const { FIELDS } = require('spanlog/lib/fields');
const { SMALL, folder } = require('./folder');

const { open, openQueue } = spanlog;
const root = folder();
const store = open(path.join(root, 'store'), SMALL);
const queue = openQueue(path.join(root, 'queue'));
after(() => Promise.all([store.close(), queue.close()]));

/** Returns the message of the TypeError with which a call throws or rejects. */
async function errorOf(call) {
  try {
    await call();
  } catch (error) {
    assert.ok(error instanceof TypeError, `${error}`);
    assert.equal(error.code, 'SPANLOG_INVALID');
    return error.message;
  }
  return 'no error';
}

test('appends reject unknown fields', async () => {
  const options = { tag: 'drink' };
  const calls = {
    append: () => store.append('orders', 'tea', options),
    appendMany: () => store.appendMany('orders', ['tea'], options),
    appendDurable: () => store.appendDurable('orders', 'tea', options),
    appendManyDurable: () => store.appendManyDurable('orders', ['tea'], options),
    prepare: () => store.prepare('orders', 'tea', options),
    NewMessage: () => new spanlog.NewMessage('tea', options),
  };
  for (const [name, call] of Object.entries(calls)) {
    assert.equal(await errorOf(call), `${name}: unknown field tag, did you mean tags?`);
  }
  assert.equal(store.watermarks().appended, 0n);
});

test('undefined and inherited fields are ignored', async () => {
  class Order {
    constructor() {
      Object.assign(this, { tags: 'drink', note: undefined });
    }
  }
  Order.prototype.price = () => 5;
  const { position } = store.append('orders', 'tea', new Order());
  assert.equal(store.get(position).text(), 'tea');
  assert.equal(store.planClean({ manuel: undefined }).deleteCount, 0);
  const noted = Object.assign(new Order(), { note: 1 });
  assert.equal(await errorOf(() => store.append('orders', 'tea', noted)), 'append: unknown field note');
});

test('all options reject unknown fields', async () => {
  const cursor = await store.cursor('orders', 'billing');
  const reader = queue.reader();
  const next = (generator) => generator.next();
  const none = path.join(root, 'none');
  const rows = [
    ['open', (it) => open(none, it)],
    ['openAsync', (it) => spanlog.openAsync(none, it)],
    ['destroy', (it) => spanlog.destroy(none, it)],
    ['verify', (it) => spanlog.verify(none, it)],
    ['openQueue', (it) => openQueue(none, it)],
    ['openQueueAsync', (it) => spanlog.openQueueAsync(none, it)],
    ['read', (it) => store.read('orders', 0, 0, it)],
    ['append', (it) => store.append('orders', 'tea', it)],
    ['messages', (it) => next(store.messages('orders', 0, 0, it))],
    ['offsetAt', (it) => store.offsetAt('orders', 0, it)],
    ['advanceClock', (it) => store.advanceClock(it)],
    ['extend', (it) => cursor.extend(undefined, it)],
    ['query', (it) => store.query('orders', 'order-7', it)],
    ['findById', (it) => store.findById('orders', 'A1', it)],
    ['wait', (it) => store.wait('orders', 0, 0, it)],
    ['waitAppended', (it) => store.waitAppended(0, it)],
    ['follow', (it) => next(store.follow('orders', 0, 0, it))],
    ['cursor', (it) => store.cursor('orders', 'other', it)],
    ['verify', (it) => store.verify(it)],
    ['planClean', (it) => store.planClean(it)],
    ['promote', (it) => store.promote(it)],
    ['setUsage', (it) => store.setUsage(none, it)],
    ['addDirectory', (it) => store.addDirectory({ path: none, ...it })],
    ['seek', (it) => cursor.seek(it)],
    ['put', (it) => cursor.put('tea', it)],
    ['get', (it) => cursor.get(it)],
    ['nack', (it) => cursor.nack(undefined, it)],
    ['poll', (it) => cursor.poll(it)],
    ['pollNow', (it) => cursor.pollNow(it)],
    ['messages', (it) => next(cursor.messages(it))],
    ['pop', (it) => reader.pop(it)],
    ['popMany', (it) => reader.popMany(it)],
    ['popManyNow', (it) => reader.popManyNow(it)],
    ['records', (it) => next(reader.records(it))],
  ];
  for (const [name, call] of rows) {
    assert.equal(await errorOf(() => call({ colour: 5 })), `${name}: unknown field colour`);
    if (name === 'addDirectory') continue;
    assert.match(await errorOf(() => call(null)), /must be an object, not null|expects 'start'/);
  }
  assert.equal(fs.existsSync(none), false);
});

test('errors suggest the field with a similar name', async () => {
  const none = path.join(root, 'none');
  const rows = [
    [{ segmentSiz: 4096 }, 'segmentSiz, did you mean segmentSize?'],
    [{ directory: ['a'] }, 'directory'],
    [{ readonly: true }, 'readonly, did you mean readOnly?'],
    [{ retain: 5 }, 'retain'],
    [{ maxNaps: 7 }, 'maxNaps, did you mean maxMaps?'],
    [{ segmentBytes: 4096 }, 'segmentBytes'],
    [{ thresholds: { cleen: 0.5 } }, 'thresholds.cleen, did you mean clean?'],
    [{ directories: ['a', { path: 'b', thresholds: { full: 1 } }] }, 'directories.thresholds.full'],
  ];
  for (const [options, expected] of rows) {
    assert.equal(await errorOf(() => open(none, options)), `open: unknown field ${expected}`);
  }
  assert.equal(fs.existsSync(none), false);
});

test('known fields match the type declarations', () => {
  const declared = fs.readFileSync(require.resolve('spanlog').replace(/\.js$/, '.d.ts'), 'utf8');
  const fieldsOf = (name) => {
    const begin = `^export interface ${name}(?: extends (\\w+))?`;
    const found = declared.match(new RegExp(`${begin} {([^]*?)^}`, 'm'));
    if (found === null) return [];
    const direct = [...found[2].matchAll(/^ {2}(\w+)\??:/gm)].map(([, field]) => field);
    return [...direct, ...(found[1] === undefined ? [] : fieldsOf(found[1]))];
  };
  const interfaces = Object.keys(FIELDS).filter((name) => fieldsOf(name).length > 0);
  assert.ok(interfaces.length >= 12, `${interfaces}`);
  for (const name of interfaces) {
    assert.deepEqual([...FIELDS[name].keys()].sort(), fieldsOf(name).sort(), name);
  }
});
