'use strict';
// Record queues: pushing, popping, acknowledging, readers, full queues, threads and crashes.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { once } = require('node:events');
const { after, test } = require('node:test');
const { setImmediate: turn } = require('node:timers/promises');
const { Worker } = require('node:worker_threads');
const { QueueRecord, attachQueue, open, openQueue, openQueueAsync } = require('spanlog');
const { start } = require('./child');
const { folder } = require('./folder');
const { HANG_TIMEOUT_MS } = require('./limits');

const TINY = { segmentSize: 4096, capacity: 16384 };

const queues = [];
after(() => Promise.all(queues.map((queue) => queue.close())));

/** Closes a queue after the tests. */
function closeAfterTests(queue) {
  queues.push(queue);
  return queue;
}

const texts = (records) => records.map((record) => record.text());

test('unacknowledged records are popped again after reopening', async () => {
  const root = folder();
  const queue = openQueue(root);
  const ends = [queue.push('tea'), queue.pushMany(['milk', Buffer.from('sugar'), new Uint8Array(3)])];
  const reader = queue.reader();
  assert.equal(reader.name, 'default');
  const first = reader.popNow();
  assert.ok(first instanceof QueueRecord);
  assert.deepEqual([first.text(), first.number, first.end], ['tea', 0n, ends[0]]);
  reader.ackUpTo(first);
  assert.deepEqual(texts(reader.popManyNow({ maxRecords: 2 })), ['milk', 'sugar']);
  assert.deepEqual(texts(await reader.popMany()), ['\0\0\0']);
  assert.equal(reader.popNow(), undefined);
  assert.equal(await reader.pop({ timeoutMs: 5 }), undefined);
  assert.deepEqual(await reader.popMany({ timeoutMs: 0 }), []);
  const { records, readers, end, dropped } = queue.stat();
  assert.deepEqual([records, readers[0].name, readers[0].records, end, dropped],
    [3, 'default', 3, ends[1], 0]);
  await queue.close();
  const reopened = closeAfterTests(await openQueueAsync(new URL(`file://${root}`)));
  assert.deepEqual([reopened.recovery().wasClean, reopened.root], [true, root]);
  const other = reopened.reader();
  assert.equal(other.peek().text(), 'milk');
  assert.equal(other.stat().unreadRecords, 3);
  assert.equal(other.popManyNow().length, 3);
  other.rewind();
  assert.equal(other.popManyNow({ maxBytes: 5 }).length, 1);
  assert.equal(other.popManyNow().length, 2);
  other.ackUpTo(ends[1]);
  assert.equal(reopened.stat().records, 0);
  assert.throws(() => other.ackUpTo(ends[1] + 1n), { code: 'SPANLOG_INVALID' });
  assert.throws(() => other.ackUpTo({ end: ends[1] }), TypeError);
  assert.throws(() => reopened.push(5), TypeError);
  assert.throws(() => reopened.pushMany('tea'), TypeError);
  assert.throws(() => other.popManyNow({ maxRecords: 0 }), RangeError);
});

test('bodies of all sizes are returned unchanged', async () => {
  const queue = closeAfterTests(openQueue(folder(), { segmentSize: 4096, maxRecord: 1 << 20 }));
  const reader = queue.reader();
  const bodies = [0, 1, 3, 4, 100, 4095, 4096, 70_000, 1 << 20].map((size) => Buffer.alloc(size, `${size}`));
  for (const body of bodies) queue.push(body);
  queue.pushMany(bodies);
  await queue.pushAsync('text');
  const found = reader.popManyNow({ maxRecords: 100, maxBytes: 1 << 30 });
  assert.equal(found.length, 2 * bodies.length + 1);
  [...bodies, ...bodies].forEach((body, at) => assert.ok(found[at].body.equals(body), `${at}`));
  assert.equal(found.at(-1).number, 18n);
  assert.throws(() => queue.push(Buffer.alloc((1 << 20) + 1)), { code: 'SPANLOG_TOO_LARGE' });
  assert.equal((await queue.verify()).records, 2 * bodies.length + 1);
});

test('pop waits for records until aborted or closed', async () => {
  const queue = openQueue(folder());
  const reader = queue.reader();
  for (let number = 0; number < 300; number += 1) {
    const pop = reader.pop();
    if (number % 3 === 0) await turn();
    queue.push(`${number}`);
    const record = await pop;
    assert.equal(record.text(), `${number}`);
    reader.ackUpTo(record);
  }
  const controller = new AbortController();
  const reason = new Error('enough');
  const aborted = reader.pop({ signal: controller.signal });
  controller.abort(reason);
  await assert.rejects(aborted, reason);
  const [record] = queue.push('again') && reader.popManyNow();
  const pop = reader.pop();
  reader.rewind();
  assert.equal((await pop).end, record.end);
  const removed = queue.reader('removed');
  removed.popManyNow();
  const rejected = assert.rejects(removed.pop(), { code: 'SPANLOG_CLOSED' });
  queue.removeReader('removed');
  await rejected;
  for (const close of ['close', Symbol.dispose]) {
    const other = openQueue(folder());
    const pops = [other.reader().pop(), other.reader('a').popMany()];
    const loop = other.reader().records().next();
    const ends = pops.map((it) => assert.rejects(it, { code: 'SPANLOG_CLOSED' }));
    await other[close]();
    await Promise.all(ends);
    assert.equal((await loop).done, true);
  }
  await queue.close();
});

test('iteration pops existing and new records', async () => {
  const queue = closeAfterTests(openQueue(folder()));
  for (let number = 0; number < 100; number += 1) queue.push(`${number}`);
  const found = [];
  const reader = queue.reader();
  const consume = async () => {
    for await (const record of reader) {
      found.push(Number(record.text()));
      reader.ackUpTo(record);
      if (found.length === 200) break;
    }
  };
  const consumer = consume();
  for (let number = 100; number < 200; number += 1) {
    queue.push(`${number}`);
    if (number % 10 === 0) await turn();
  }
  await consumer;
  assert.deepEqual(found, Array.from({ length: 200 }, (_, at) => at));
  assert.equal(queue.stat().records, 0);
});

test('records are kept until every reader has acknowledged them', async () => {
  const queue = closeAfterTests(openQueue(folder()));
  const [one, two] = [queue.reader('one'), queue.reader('two')];
  queue.push('tea');
  one.ackUpTo(one.popNow());
  assert.equal(two.popNow().text(), 'tea');
  assert.equal(queue.stat().records, 1);
  queue.removeReader('two');
  assert.throws(() => two.popNow(), { code: 'SPANLOG_CLOSED' });
  assert.equal(queue.stat().readers.length, 1);
  for (const name of ['', 'a b', 'x'.repeat(25)]) {
    assert.throws(() => queue.reader(name), { code: 'SPANLOG_INVALID' });
  }
  assert.throws(() => queue.reader(5), TypeError);
});

const fill = (queue, times) => {
  for (let i = 0; i < times; i += 1) queue.push(Buffer.alloc(1000));
};

test('a full queue refuses, drops or blocks', async () => {
  const refusing = closeAfterTests(openQueue(folder(), TINY));
  const kept = refusing.reader();
  assert.throws(() => fill(refusing, 100), { code: 'SPANLOG_FULL' });
  const before = refusing.stat().records;
  assert.throws(() => refusing.pushMany(Array(8).fill(Buffer.alloc(1000))), { code: 'SPANLOG_FULL' });
  assert.equal(refusing.stat().records, before);
  kept.ackUpTo(kept.popManyNow().at(-1));
  fill(refusing, 3);

  const dropping = closeAfterTests(openQueue(folder(), { ...TINY, onFull: 'drop-oldest' }));
  const reader = dropping.reader();
  fill(dropping, 100);
  assert.ok(dropping.stat().dropped > 0);
  await assert.rejects(reader.pop(), { code: 'SPANLOG_GONE' });
  assert.equal((await reader.pop()).body.length, 1000);

  const blocking = openQueue(folder(), { ...TINY, onFull: `block=${HANG_TIMEOUT_MS}ms` });
  const slow = blocking.reader();
  const pushes = Array.from({ length: 100 }, (_, number) => blocking.pushAsync(`${number} ${' '.repeat(1000)}`));
  for (let number = 0; number < 100; number += 1) {
    const record = await slow.pop();
    assert.equal(parseInt(record.text(), 10), number);
    slow.ackUpTo(record);
  }
  const ends = await Promise.all(pushes);
  assert.deepEqual(ends, [...ends].sort((a, b) => Number(a - b)));
  await blocking.close();
  const impatient = closeAfterTests(openQueue(folder(), { ...TINY, onFull: 'block=5ms' }));
  impatient.reader();
  const outcomes = await Promise.allSettled(Array.from({ length: 30 }, () => impatient.pushAsync(Buffer.alloc(1000))));
  const failed = outcomes.filter(({ status }) => status === 'rejected');
  assert.ok(failed.length > 0 && failed.every(({ reason }) => reason.code === 'SPANLOG_FULL'));
  await assert.rejects(impatient.pushManyAsync([Buffer.alloc(20_000)]), { code: 'SPANLOG_TOO_LARGE' });
});

test('invalid options are rejected', () => {
  const wrong = [
    { onFull: 'wait' }, { onFull: {} }, { durability: 'interval' }, { capacity: 1 },
    { segmentSize: 5000 }, { directories: 'a' }, { thresholds: { clean: 2 } },
  ];
  for (const options of wrong) {
    assert.throws(() => openQueue(folder(), options), { code: 'SPANLOG_INVALID' }, JSON.stringify(options));
  }
  const root = folder();
  assert.throws(() => openQueue(root, { create: false }), { name: 'SpanlogError' });
  open(root)[Symbol.dispose]();
  assert.throws(() => openQueue(root), { code: 'SPANLOG_INVALID' });
});

test('all durability options store pushed records', async () => {
  const several = ['none', 'async', 'group', 'each', 'async=5ms,3'];
  for (const durability of several) {
    const [root, more] = [folder(), folder()];
    const queue = openQueue(root, { durability, directories: [more, path.join(root, 'own')], background: false });
    await Promise.all([queue.pushAsync('tea'), queue.pushAsync('milk'), queue.pushManyAsync(['a', 'b'])]);
    assert.ok(['again', 'soon', 'idle'].includes(queue.run()) || queue.run() >= 0);
    await queue.flush();
    const { flushed, end } = queue.stat();
    assert.equal(flushed, end);
    assert.deepEqual(texts(queue.reader().popManyNow()), ['tea', 'milk', 'a', 'b']);
    const { isSound, records, findings } = await queue.verify();
    assert.deepEqual([isSound, records, findings], [true, 4, []]);
    await queue.close();
  }
});

test('corrupt records are reported and can be skipped', async () => {
  const root = folder();
  const queue = openQueue(root);
  queue.pushMany(['the first', 'the second', 'the third']);
  await queue.close();
  const segments = path.join(root, 'segments');
  const file = path.join(segments, fs.readdirSync(segments).find((name) => /\d/.test(name)));
  const bytes = fs.readFileSync(file);
  bytes.write('THE', bytes.indexOf('the second'));
  fs.writeFileSync(file, bytes);
  const reopened = closeAfterTests(openQueue(root));
  const { isSound, records, findings } = await reopened.verify();
  assert.deepEqual([isSound, records, findings.length, findings[0].path], [false, 2, 1, file]);
  const reader = reopened.reader();
  assert.deepEqual(texts(reader.popManyNow()), ['the first']);
  await assert.rejects(reader.pop(), { code: 'SPANLOG_CORRUPT', path: file });
  assert.deepEqual(reader.skipDamaged(), findings[0].range);
  assert.equal(reader.skipDamaged(), undefined);
  assert.deepEqual(texts(await reader.popMany()), ['the third']);
});

test('one thread pushes and another one pops', async () => {
  const queue = openQueue(folder());
  const workerData = { package: require.resolve('spanlog'), token: queue.token };
  const worker = new Worker(`
    const { workerData } = require('node:worker_threads');
    const { attachQueue } = require(workerData.package);
    (async () => {
      const queue = attachQueue(workerData.token);
      for (let number = 0; number < 2000; number += 1) {
        queue.push(String(number));
        if (number % 100 === 0) await new Promise(setImmediate);
      }
      queue.reader('other').pop({ persistent: false });
    })();
  `, { eval: true, workerData });
  const exit = once(worker, 'exit');
  const reader = queue.reader();
  for (let number = 0; number < 2000; number += 1) {
    const record = await reader.pop();
    assert.equal(record.text(), `${number}`);
    reader.ackUpTo(record);
  }
  assert.deepEqual(await exit, [0]);
  const other = attachQueue(queue.token);
  await queue.close();
  assert.equal(other.push('last') > 0n, true);
  other[Symbol.dispose]();
  assert.throws(() => attachQueue(-1), { code: 'SPANLOG_CLOSED' });
  assert.throws(() => attachQueue('1'), TypeError);
});

test('pushed records and acknowledgements survive SIGKILL', async () => {
  const root = folder();
  const child = start(`
    const queue = spanlog.openQueue(root);
    const fs = require('node:fs');
    const reader = queue.reader();
    for (let number = 0; ; number += 1) {
      queue.push('number ' + number);
      if (number === 100) reader.ackUpTo(reader.popManyNow({ maxRecords: 50 }).at(-1));
      fs.writeSync(1, number + '\\n');
    }
  `, root);
  let output = '';
  child.stdout.on('data', (text) => {
    output += text;
    if (output.length > 5000) child.kill('SIGKILL');
  });
  await once(child, 'exit');
  const last = Number(output.slice(0, output.lastIndexOf('\n')).split('\n').at(-1));
  const queue = closeAfterTests(openQueue(root));
  assert.equal(queue.recovery().wasClean, false);
  const found = texts(queue.reader().popManyNow({ maxRecords: 1e6 }));
  assert.equal(found[0], 'number 50');
  assert.ok(found.length + 49 >= last, `${found.length} after ${last}`);
});
