'use strict';
// The broker in the test's process, where a test can delay or fail its flushes.

const assert = require('node:assert/strict');
const { once } = require('node:events');
const { test } = require('node:test');
const { promisify } = require('node:util');
const { createScanner } = require('aedes-persistence-spanlog/lib/connection');
const { Server } = require('aedes-persistence-spanlog/lib/server');
const { generate } = require('mqtt-packet');
const { Client, connect, createReader, publish } = require('./client');
const { HANG_TIMEOUT_MS } = require('./limits');
const { createPersistence, newRoot, range, setUsage, until } = require('./stores');

const ANSWERS = { 1: 'puback', 2: 'pubrec' };

async function start(t, options) {
  const persistence = createPersistence(newRoot(), { segmentSize: '4MiB' });
  const server = new Server(persistence, {
    host: '127.0.0.1', port: 0, maxPacket: 1 << 20, timeoutMs: HANG_TIMEOUT_MS, log() {},
    ...options,
  });
  const { port } = await server.start();
  t.after(() => server.broker.closed || server.stop());
  const queued = () =>
    persistence.outgoingStream({ id: 'reader' }).map(({ payload }) => Number(payload)).toArray();
  return { server, port, persistence, queued, other: await connect(port, 'other') };
}

/** Delays flushes until `release` is called. */
function holdFlushes(t, { store }) {
  const flush = store.flush.bind(store);
  let resume;
  const resumed = new Promise((resolve) => { resume = resolve; });
  const { mock } = t.mock.method(store, 'flush', () => resumed.then(flush));
  return { mock, started: () => until(() => mock.callCount() > 0), release: resume };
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

  test(`a shutdown answers QoS ${qos} that waits for its flush, and accepts no more`, async (t) => {
    const { server, port, persistence, queued } = await start(t);
    await createReader(port, qos);
    const [writer, flushes] = [await connect(port, 'writer'), holdFlushes(t, persistence)];
    writer.send(publish(1, qos));
    await flushes.started();
    const stopped = server.stop();
    writer.send(publish(2, qos));
    assert.deepEqual(await queued(), [1]);
    flushes.release();
    await writer.expect(ANSWERS[qos]);
    await writer.expect('close');
    await stopped;
  });
}

test('each step of QoS 2 and of subscribing is durable before its answer', async (t) => {
  const { port, persistence: { store }, other: writer } = await start(t);
  const reader = await connect(port, 'reader');
  const durable = async (answer) => {
    const packet = await answer;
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
  const { server: { broker }, port } = await start(t);
  await createReader(port, 1);
  broker.once('client', () => broker.publish(publish(1, 1)));
  const reader = await connect(port, 'reader');
  await reader.expect('publish');
  await reader.expectNothing();
});

test('a handler that calls the previous one can still deny a message', async (t) => {
  const { server: { broker }, port, queued, other } = await start(t);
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
  const { server: { broker }, port, queued, other } = await start(t);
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
  const { server: { broker }, port, queued, other } = await start(t);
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
  const { server: { broker }, port, persistence, queued } = await start(t);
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
    const { server: { broker }, port } = await start(t);
    await createReader(port, qos);
    await Promise.all(range(10).map((id) => promisify(broker.publish)(publish(id, qos))));
    broker.once('client', () => broker.publish(publish(10, qos)));
    const reader = await connect(port, 'reader');
    for (const id of range(11)) assert.equal(Number((await reader.expect('publish')).payload), id);
  });
}

test('a message that QoS 0 overtakes is delivered', async (t) => {
  const { server: { broker }, other } = await start(t);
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

/** Publishes 30 MB to a subscriber whose socket takes no data, whatever the kernel's buffers. */
async function flood({ server, port }) {
  const [reader, writer] = [await connect(port, 'reader'), await connect(port, 'writer')];
  await reader.subscribe('t', 0);
  const socket = server.broker.clients.reader.conn;
  socket.cork();
  writer.send(...Array(300).fill(publish(1, 0, { payload: Buffer.alloc(100_000) })));
  return { reader, writer, socket };
}

test('a slow subscriber pauses only its publishers, with bounded memory', async (t) => {
  const context = await start(t);
  const { reader, socket } = await flood(context);
  await until(() => socket.writableNeedDrain);
  for (const id of range(50)) await context.other.request(publish(id, 1, { topic: 'u' }), 'puback');
  const buffered = socket.writableLength;
  socket.uncork();
  assert.ok(buffered < 1 << 20, `${buffered} bytes`);
  await until(() => reader.received.length === 300);
});

test('a subscriber that does not read is disconnected', async (t) => {
  const { writer, socket } = await flood(await start(t, { timeoutMs: 20 }));
  await once(socket, 'error');
  await writer.request(publish(1, 1), 'puback');
});

test('a shutdown does not wait indefinitely for a delivery', async (t) => {
  const { server, other } = await start(t, { timeoutMs: 20 });
  server.broker.subscribe('t', () => {});
  other.send(publish(1, 0), { cmd: 'pingreq' });
  await other.expect('pingresp');
  await server.stop();
});

test('packet lengths are found at any chunk boundary', () => {
  const packets = [200, 0, 20_000, 5].map((bytes) =>
    generate(publish(1, 0, { payload: Buffer.alloc(bytes, 255) })));
  const bytes = Buffer.concat([generate({ cmd: 'pingreq' }), ...packets]);
  for (const size of [1, 2, 3, 7, bytes.length]) {
    const chunks = range(bytes.length).map((at) => bytes.subarray(at * size, (at + 1) * size));
    assert.equal(Math.max(...chunks.map(createScanner())), 20_003);
  }
});

test('retained messages stay on disk until their subscriber reads', async (t) => {
  const { server, port, other } = await start(t);
  await other.request(publish(1, 1, { retain: true, payload: Buffer.alloc(500_000) }), 'puback');
  const slow = await connect(port, 'slow', { clean: true });
  slow.socket.pause();
  const subscriptions = [{ topic: 't', qos: 0 }];
  slow.send(...range(200).map((at) => ({ cmd: 'subscribe', messageId: at + 1, subscriptions })));
  const { conn } = server.broker.clients.slow;
  await until(() => conn.writableNeedDrain);
  await other.expectNothing();
  const buffered = conn.writableLength;
  slow.socket.resume();
  await until(() => slow.received.length === 400);
  assert.ok(buffered < 5_000_000, `${buffered} bytes`);
});
