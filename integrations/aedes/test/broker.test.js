'use strict';
// The broker in the test's process, where a test can delay or fail its flushes.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { promisify } = require('node:util');
const { Client, connect, createReader, publish } = require('./client');
const { startBroker } = require('./server');
const { createPersistence, newRoot, range, setUsage, until } = require('./stores');

const ANSWERS = { 1: 'puback', 2: 'pubrec' };

async function start(t) {
  const persistence = createPersistence(newRoot(), { segmentSize: '4MiB' });
  const { broker, port, stop } = await startBroker(persistence);
  t.after(stop);
  const queued = () =>
    persistence.outgoingStream({ id: 'reader' }).map(({ payload }) => Number(payload)).toArray();
  return { broker, port, persistence, queued, other: await connect(port, 'other') };
}

/** Delays flushes until `release` is called. */
function holdFlushes(t, { store }) {
  const flush = store.flush.bind(store);
  let resume;
  const resumed = new Promise((resolve) => { resume = resolve; });
  const { mock } = t.mock.method(store, 'flush', () => resumed.then(flush));
  return { mock, release: resume };
}

for (const qos of [1, 2]) {
  test(`QoS ${qos} is acknowledged in order, after a shared flush`, async (t) => {
    const { port, persistence, queued, other } = await start(t);
    await createReader(port, qos);
    const [writer, flushes] = [await connect(port, 'writer'), holdFlushes(t, persistence)];
    writer.send(...range(50).map((number) => publish(number + 1, qos)));
    await until(async () => (await queued()).length === 50);
    await other.expectNothing();
    flushes.release();
    assert.deepEqual(writer.received, []);
    for (const id of range(50)) assert.equal((await writer.expect(ANSWERS[qos])).messageId, id + 1);
    assert.ok(flushes.mock.callCount() <= 2);
  });

  test(`QoS ${qos} is not acknowledged if the flush fails`, async (t) => {
    const { port, persistence, queued } = await start(t);
    await createReader(port, qos);
    t.mock.method(persistence.store, 'flush', async () => { throw new Error('injected'); });
    for (const dup of [false, true]) {
      await (await connect(port, 'writer')).request(publish(1, qos, { dup }), 'close');
    }
    assert.deepEqual(await queued(), qos === 1 ? [1, 1] : [1]);
  });

  test(`QoS ${qos} is queued when it is sent again after a full disk`, async (t) => {
    const { port, persistence, queued } = await start(t);
    await createReader(port, qos);
    await setUsage(persistence, 99);
    await (await connect(port, 'writer')).request(publish(1, qos), 'close');
    await setUsage(persistence, 10);
    await (await connect(port, 'writer')).request(publish(1, qos, { dup: true }), ANSWERS[qos]);
    assert.deepEqual(await queued(), [1]);
  });
}

test('each step of QoS 2 and of subscribing is durable before its answer', async (t) => {
  const { port, persistence: { store }, other: writer } = await start(t);
  const reader = await connect(port, 'reader');
  const updates = t.mock.method(store, 'updateState').mock;
  const flush = store.flush.bind(store);
  let flushedUpdates = 0;
  t.mock.method(store, 'flush', async () => {
    const count = updates.callCount();
    await flush();
    flushedUpdates = count;
  });
  const durable = async (answer) => {
    const packet = await answer;
    assert.equal(flushedUpdates, updates.callCount(), packet.cmd);
    assert.equal(store.watermarks().flushed, store.watermarks().appended, packet.cmd);
    return packet;
  };
  await durable(reader.subscribe('t', 2));
  writer.send(publish(1, 2), publish(1, 2, { dup: true }));
  const { messageId } = await durable(reader.expect('publish'));
  await writer.expect('pubrec');
  await writer.expect('pubrec');
  await durable(reader.request({ cmd: 'pubrec', messageId }, 'pubrel'));
  await durable(writer.request({ cmd: 'pubrel', messageId: 1 }, 'pubcomp'));
});

test('mixed QoS and overlapping subscriptions deliver each message once', async (t) => {
  const { port, queued, other } = await start(t);
  const reader = await connect(port, 'reader');
  for (const filter of ['t/#', 't/+/u']) await reader.subscribe(filter, 2);
  const fields = (id) => ({ topic: 't//u', retain: id % 3 > 0 && id % 2 > 0 });
  other.send(...range(60).map((id) => publish(id, id % 3, fields(id))));
  const found = [];
  while (found.length < 60) found.push(Number((await reader.expect('publish')).payload));
  assert.deepEqual(found.sort((a, b) => a - b), range(60));
  await reader.expectNothing();
  assert.deepEqual(await queued(), range(60).filter((id) => id % 3 > 0));
});

test('a message that arrives while its subscriber connects is sent once', async (t) => {
  const { broker, port } = await start(t);
  await createReader(port, 1);
  broker.once('client', () => broker.publish(publish(1, 1)));
  const reader = await connect(port, 'reader');
  await reader.expect('publish');
  await reader.expectNothing();
});

test('a handler that calls the previous one can still deny a message', async (t) => {
  const { broker, port, queued, other } = await start(t);
  await createReader(port, 1);
  const previous = broker.authorizePublish;
  broker.authorizePublish = (client, packet, done) =>
    previous(client, packet, () => done(packet.messageId === 2 ? new Error('denied') : null));
  await other.request(publish(1, 1), 'puback');
  await other.request(publish(2, 1), 'close');
  assert.deepEqual(await queued(), [1]);
});

test('a broker with a fixed id does not reuse the counters of queued messages', async () => {
  const [{ Aedes }, root] = [await import('aedes'), newRoot()];
  for (const count of [1, 2]) {
    const persistence = createPersistence(root);
    const broker = await Aedes.createBroker({ id: 'fixed', persistence });
    await persistence.addSubscriptions({ id: 'reader' }, [{ topic: 't', qos: 1 }]);
    await promisify(broker.publish)(publish(count, 1));
    const packets = await persistence.outgoingStream({ id: 'reader' }).toArray();
    await new Promise((resolve) => broker.close(resolve));
    await persistence.destroy();
    assert.equal(new Set(packets.map(({ brokerCounter }) => brokerCounter)).size, count);
  }
});

test('a packet after CONNECT is not executed before the authentication', async (t) => {
  const { broker, port, queued, other } = await start(t);
  await createReader(port, 1);
  const intruder = new Client(port);
  broker.authenticate = (client, user, password, done) => done(null, false);
  broker.preConnect = (client, packet, done) => {
    client.conn.once('readable', () => done(null, true));
    intruder.send(publish(1, 1));
  };
  intruder.send({ cmd: 'connect', clientId: 'intruder' });
  await intruder.closed;
  await other.expectNothing();
  assert.deepEqual(await queued(), []);
});

test('a refused client cannot make a message of QoS 2 arrive twice', async (t) => {
  const { broker, port, queued, other } = await start(t);
  await createReader(port, 2);
  await other.request(publish(1, 2), 'pubrec');
  broker.authenticate = (client, user, password, done) => done(null, false);
  const intruder = new Client(port);
  intruder.send({ cmd: 'connect', clientId: 'other', clean: true });
  await intruder.closed;
  await other.request(publish(1, 2, { dup: true }), 'pubrec');
  assert.deepEqual(await queued(), [1]);
});

test('a will with an invalid topic or QoS is refused', async (t) => {
  const { port } = await start(t);
  for (const will of [{ topic: 't/#', payload: 'x' }, { topic: 't', payload: 'x', qos: 3 }]) {
    await new Client(port).request({ cmd: 'connect', clientId: 'writer', will }, 'close');
  }
});

test('a takeover keeps the new will, and a message for overlapping subscriptions', async (t) => {
  const { broker, port, persistence, queued } = await start(t);
  const will = (payload) => ({ will: { topic: 'will', payload } });
  const old = await connect(port, 'reader', will('old'));
  for (const filter of ['t', 't/#']) await old.subscribe(filter, 1);
  broker.authorizeSubscribe = (client, subscription, done) => {
    done(null, subscription);
    if (subscription.topic === 't/#') broker.publish(publish(1, 1));
  };
  const reader = await connect(port, 'reader', will('new'));
  await reader.expect('publish');
  await reader.expectNothing();
  assert.deepEqual(await queued(), [1]);
  assert.equal(String((await persistence.getWill({ id: 'reader' })).payload), 'new');
});

for (const qos of [1, 2]) {
  test(`a new message of QoS ${qos} does not overtake the queue`, async (t) => {
    const { broker, port } = await start(t);
    await createReader(port, qos);
    await Promise.all(range(10).map((id) => promisify(broker.publish)(publish(id, qos))));
    broker.once('client', () => broker.publish(publish(10, qos)));
    const reader = await connect(port, 'reader');
    for (const id of range(11)) assert.equal(Number((await reader.expect('publish')).payload), id);
  });
}

test('a message that QoS 0 overtakes is delivered', async (t) => {
  const { broker, other } = await start(t);
  await other.subscribe('t', 1);
  await Promise.all([1, 0].map((qos) => promisify(broker.publish)(publish(1, qos))));
  other.send({ cmd: 'pingreq' });
  for (const cmd of ['publish', 'publish', 'pingresp']) await other.expect(cmd);
});

test('a message that is sent with QoS 0 leaves the queue', async (t) => {
  const { port, queued, other } = await start(t);
  const reader = await connect(port, 'reader');
  await reader.subscribe('#', 1);
  await reader.subscribe('t', 0);
  await other.request(publish(1, 1), 'puback');
  assert.equal((await reader.expect('publish')).qos, 0);
  await reader.expectNothing();
  assert.deepEqual(await queued(), []);
});

test('the filters of a SUBSCRIBE are stored in one pass', async (t) => {
  const { persistence, other } = await start(t);
  const { mock } = t.mock.method(persistence, 'flush');
  const subscriptions = range(50).map((number) => ({ topic: String(number), qos: 1 }));
  await other.request({ cmd: 'subscribe', messageId: 1, subscriptions }, 'suback');
  assert.equal(mock.callCount(), 1);
});
