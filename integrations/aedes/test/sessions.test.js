'use strict';
// Sessions whose clients do not come back.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { Client, connect, createReader, publish } = require('./client');
const { startBroker } = require('./server');
const { captureWarnings, createPersistence, newRoot, range, until } = require('./stores');

const MINUTE = 60_000;
const EXPIRY = { sessionExpiryMs: 60 * MINUTE };

async function start(t, root, options) {
  const persistence = createPersistence(root, options);
  const { broker, port, stop } = await startBroker(persistence);
  t.after(stop);
  const queued = () =>
    persistence.outgoingStream({ id: 'reader' }).map(({ payload }) => Number(payload)).toArray();
  const offline = () => until(() => broker.connectedClients === 0);
  return { broker, port, stop, persistence, queued, offline };
}

/** Returns a function that lets minutes pass. */
function mockClock(t) {
  t.mock.timers.enable({ apis: ['setInterval', 'Date'] });
  return (minutes) => range(minutes).forEach(() => t.mock.timers.tick(MINUTE));
}

for (const qos of [1, 2]) {
  test(`a full queue of QoS ${qos} affects no other client, even after a restart`, async (t) => {
    const root = newRoot();
    const warnings = captureWarnings(t);
    for (const first of [1, 11]) {
      const { port, stop, queued } = await start(t, root, { maxQueued: 5 });
      if (first === 1) await createReader(port, qos);
      const live = await connect(port, 'live', { clean: true });
      const writer = await connect(port, 'writer', { clean: true });
      await live.subscribe('t', 1);
      const numbers = range(10).map((index) => first + index);
      for (const number of numbers) {
        await writer.request(publish(number, qos), qos === 1 ? 'puback' : 'pubrec');
        assert.equal(Number((await live.expect('publish')).payload), number);
      }
      assert.deepEqual(await queued(), numbers.slice(5));
      await stop();
    }
    assert.equal(warnings().filter((text) => text.includes('"reader" is full')).length, 2);
  });
}

test('a connected client that never acknowledges does not affect publishers', async (t) => {
  captureWarnings(t);
  const { port, queued } = await start(t, newRoot(), { maxQueued: 2 });
  const reader = await connect(port, 'reader');
  const writer = await connect(port, 'writer');
  await reader.subscribe('t', 1);
  for (const number of [1, 2, 3, 4]) {
    await writer.request(publish(number, 1), 'puback');
    assert.equal(Number((await reader.expect('publish')).payload), number);
  }
  assert.deepEqual(await queued(), [1, 2]);
});

test('a session expires with all its entries, and a restart does not extend it', async (t) => {
  const pass = mockClock(t);
  const root = newRoot();
  const first = await start(t, root, EXPIRY);
  const reader = await connect(first.port, 'reader');
  await reader.subscribe('t', 1);
  reader.send(publish(1, 2));
  await until(() => reader.received.length === 2);
  await reader.end();
  await first.offline();
  pass(40);
  await first.stop();
  const { persistence, queued } = await start(t, root, EXPIRY);
  pass(20);
  assert.deepEqual(await queued(), [1]);
  pass(1);
  assert.deepEqual([await queued(), await persistence.subscriptionsByTopic('t')], [[], []]);
  assert.equal(persistence.store.scanState().size, 0);
});

test('only an accepted connection extends a session', async (t) => {
  const pass = mockClock(t);
  const { broker, port, persistence, offline } = await start(t, newRoot(), EXPIRY);
  const sessions = async () => (await persistence.countOffline()).clientsCount;
  await createReader(port, 1);
  await offline();
  pass(50);
  await (await connect(port, 'reader')).end();
  await offline();
  pass(50);
  assert.equal(await sessions(), 1);
  broker.authenticate = (client, user, password, done) => done(null, false);
  await new Client(port).request({ cmd: 'connect', clientId: 'reader', clean: false }, 'connack');
  pass(11);
  assert.equal(await sessions(), 0);
});

test('a session does not expire while its client is connected, or by default', async (t) => {
  const pass = mockClock(t);
  const expiring = await start(t, newRoot(), EXPIRY);
  const plain = await start(t, newRoot());
  await (await connect(expiring.port, 'reader')).subscribe('t', 1);
  await createReader(plain.port, 1);
  await plain.offline();
  pass(200);
  for (const { persistence } of [expiring, plain]) {
    assert.equal((await persistence.subscriptionsByTopic('t')).length, 1);
  }
});
