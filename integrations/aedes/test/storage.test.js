'use strict';
// Reopening, reclaiming space, full disks and limits, without a broker.

const assert = require('node:assert/strict');
const { execFileSync, spawnSync } = require('node:child_process');
const { test } = require('node:test');
const { isDeepStrictEqual } = require('node:util');
const memory = require('aedes-persistence');
const spanlog = require('spanlog');
const { rounds } = require('./limits');
const { contents, operate } = require('./operations');
const {
  SEGMENT_SIZE, captureWarnings, newRoot, open, range, setUsage, until,
} = require('./stores');

const READER = { id: 'reader' };
const FULL = { code: 'SPANLOG_FULL' };
const message = (brokerCounter, bytes = 4000) =>
  ({ topic: 't', payload: Buffer.alloc(bytes, 1), qos: 1, brokerId: 'broker', brokerCounter });
const enqueue = (it, ...args) => it.outgoingEnqueue({ clientId: READER.id }, message(...args));
const queued = (it) => it.outgoingStream(READER).map((packet) => packet.brokerCounter).toArray();

function segments({ store }) {
  const { start, appended } = store.watermarks();
  return Number(appended - start) / SEGMENT_SIZE;
}

async function createModel() {
  const model = memory();
  await model.setup({ id: 'broker' });
  return model;
}

async function openFor(t, root, options) {
  const it = await open(root, options);
  t.after(() => it.destroy());
  return it;
}

/** Writes six segments of obsolete records. */
async function churn(it) {
  for (const number of range(100)) await it.storeRetained(message(number));
}

test('random operations and reopening match the memory persistence', async () => {
  for (const seed of range(rounds(1))) {
    const [root, model] = [newRoot(), await createModel()];
    let it = await open(root);
    for (const number of range(1500)) {
      await Promise.all([operate(it, seed, number), operate(model, seed, number)]);
      if (number % 150 === 149) it = await it.destroy().then(() => open(root));
      if (number % 75 === 74) assert.deepEqual(await contents(it), await contents(model));
    }
    await it.destroy();
  }
});

for (const [method, count] of [['append', 3], ['updateState', 40], ['trim', 5]]) {
  test(`a kill at ${method} ${count} while reclaiming space loses nothing`, async (t) => {
    for (const seed of range(rounds(1))) {
      const [root, model] = [newRoot(), await createModel()];
      const args = [require.resolve('./operations'), root, seed, method, count];
      const { signal, stdout, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' });
      assert.equal(signal, 'SIGKILL', stderr);
      for (const number of range(Number(stdout))) await operate(model, seed, number);
      const found = await contents(await openFor(t, root));
      // One operation was in progress.
      if (isDeepStrictEqual(found, await contents(model))) continue;
      await operate(model, seed, Number(stdout));
      assert.deepEqual(found, await contents(model));
    }
  });
}

test('an old message does not keep old segments, and a copy contains it', async (t) => {
  const [root, backup] = [newRoot(), newRoot()];
  const it = await open(root);
  await enqueue(it, 1);
  await churn(it);
  await until(() => segments(it) < 3);
  await it.destroy();
  execFileSync(process.env.SPANLOG_COMMAND, ['copy', '--root', root, backup]);
  for (const path of [root, backup]) assert.deepEqual(await queued(await openFor(t, path)), [1]);
});

test('a failure to reclaim space is reported, and the attempt is repeated', async (t) => {
  const it = await openFor(t);
  const warnings = captureWarnings(t);
  const failing = t.mock.method(it.store, 'flush', async () => { throw new Error('injected'); });
  await enqueue(it, 1);
  await churn(it);
  await until(() => warnings().includes('failed to reclaim disk space: injected'));
  assert.equal(it.store.watermarks().start, 0n);
  failing.mock.restore();
  await until(() => it.storeRetained(message(0, 1)).then(() => it.store.watermarks().start > 0n));
  assert.deepEqual(await queued(it), [1]);
});

test('a store with an unknown format is refused', async () => {
  const writers = [
    (store) => store.setState('mqtt2/a', '[]'),
    (store) => store.append('mqtt', '{}'),
  ];
  for (const write of writers) {
    const root = newRoot();
    const store = spanlog.open(root, { segmentSize: SEGMENT_SIZE, queueFileSize: '100kB' });
    await write(store);
    await store.close();
    await assert.rejects(open(root), { code: 'SPANLOG_VERSION' });
  }
});

async function deliver(it, number) {
  await it.outgoingUpdate(READER, { ...message(number), messageId: 65535 });
  await it.outgoingUpdate(READER, { cmd: 'pubrel', messageId: 65535 });
  await it.outgoingClearMessageId(READER, { messageId: 65535 });
}

for (const percent of [87, 99]) {
  test(`a disk at ${percent} % refuses messages, and deliveries free space`, async (t) => {
    const it = await openFor(t);
    captureWarnings(t);
    for (const number of range(40)) await enqueue(it, number + 1, 6000);
    await setUsage(it, percent);
    await assert.rejects(enqueue(it, 41), FULL);
    await assert.rejects(it.addSubscriptions(READER, [{ topic: 't', qos: 1 }]), FULL);
    await it.putWill(READER, message(0));
    for (const number of range(39)) await deliver(it, number + 1);
    await until(() => segments(it) < 2);
    await setUsage(it, 10);
    await enqueue(it, 42);
    assert.deepEqual(await queued(it), [40, 42]);
  });
}

const tableBytes = ({ store }) =>
  [...store.scanState()].reduce((sum, [key, value]) => sum + key.length + value.length, 0);

test('a full table refuses messages, and deliveries free it', async (t) => {
  const it = await openFor(t);
  const warnings = captureWarnings(t);
  for (const number of [1, 2]) await enqueue(it, number);
  // Really filling the table would write more than a gigabyte.
  const update = it.store.updateState.bind(it.store);
  t.mock.method(it.store, 'updateState', async (changes) => {
    const grows = ([key, value]) => value?.length > (it.store.state(key)?.length ?? 0);
    if (![...changes].some(grows)) return update(changes);
    throw new spanlog.SpanlogError({ kind: 'too_large', message: 'x' });
  });
  await assert.rejects(enqueue(it, 3), { code: 'SPANLOG_TOO_LARGE' });
  await it.putWill(READER, message(0));
  assert.deepEqual([await queued(it), warnings()], [[1, 2], ['failed to store a will: x']]);
  for (const number of [1, 2]) await deliver(it, number);
  assert.equal(tableBytes(it), 0);
});

test('ids and topics can have 65,535 bytes, and a queue stores its id once', async (t) => {
  const root = newRoot();
  const options = { segmentSize: '1MiB' };
  const [id, topic] = ['i', 't'].map((letter) => letter.repeat(65_535));
  const first = await open(root, options);
  for (const number of range(100)) await first.outgoingEnqueue({ clientId: id }, message(number));
  assert.ok(tableBytes(first) < 80_000);
  await first.addSubscriptions({ id }, [{ topic, qos: 1 }]);
  await first.storeRetained({ ...message(1), topic });
  await first.destroy();
  const it = await openFor(t, root, options);
  assert.equal((await it.outgoingStream({ id }).toArray()).length, 100);
  assert.equal((await it.subscriptionsByTopic(topic))[0].clientId, id);
  assert.equal((await it.createRetainedStream('#').toArray())[0].topic, topic);
});

test('queued payloads are not in memory', async (t) => {
  const it = await openFor(t, newRoot(), { segmentSize: '16MiB' });
  for (const number of range(256)) await enqueue(it, number + 1, 256 << 10);
  await until(() => {
    globalThis.gc();
    const { heapUsed, arrayBuffers } = process.memoryUsage();
    return heapUsed + arrayBuffers < 48 << 20;
  });
  assert.equal((await queued(it)).length, 256);
});

test('a full queue refuses messages or drops the oldest', async (t) => {
  const refusing = await openFor(t, newRoot(), { maxQueued: 2, onFull: 'refuse' });
  const dropping = await openFor(t, newRoot(), { maxQueued: 2 });
  captureWarnings(t);
  for (const number of [1, 2]) await enqueue(refusing, number);
  for (const number of [1, 2, 3]) await enqueue(dropping, number);
  await dropping.outgoingUpdate(READER, { ...message(1), messageId: 1 });
  await assert.rejects(enqueue(refusing, 3), FULL);
  await assert.rejects(enqueue(dropping, 4, SEGMENT_SIZE / 2), { code: 'SPANLOG_TOO_LARGE' });
  assert.deepEqual([await queued(refusing), await queued(dropping)], [[1, 2], [2, 3]]);
});

test('a full queue keeps the messages that were sent', async (t) => {
  const it = await openFor(t, newRoot(), { maxQueued: 2 });
  captureWarnings(t);
  for (const number of [1, 2]) await enqueue(it, number);
  await it.outgoingUpdate(READER, { ...message(1), messageId: 1 });
  await enqueue(it, 3);
  await it.outgoingUpdate(READER, { ...message(3), messageId: 3 });
  await enqueue(it, 4);
  assert.deepEqual(await queued(it), [1, 3]);
});

test('invalid limits are refused', async () => {
  for (const options of [{ onFull: 'block' }, { maxQueued: 0 }, { sessionExpiryMs: '1d' }]) {
    await assert.rejects(open(newRoot(), options), { code: 'SPANLOG_INVALID' });
  }
});

test('messages with the same counter or message id stay distinct', async (t) => {
  const it = await openFor(t);
  for (const number of [1, 1, 2]) await enqueue(it, number);
  const packets = await it.outgoingStream(READER).toArray();
  for (const one of packets) await it.outgoingUpdate(READER, Object.assign(one, { messageId: 1 }));
  assert.deepEqual(packets.map(({ messageId }) => messageId), [1, 2, 3]);
});

test('an invalid filter is not stored', async (t) => {
  const it = await openFor(t);
  for (const topic of ['a/'.repeat(200), '', '#/a', 'a#', 'a/+b']) {
    await assert.rejects(it.addSubscriptions(READER, [{ topic, qos: 1 }]));
  }
  assert.equal(it.store.scanState().size, 0);
});
