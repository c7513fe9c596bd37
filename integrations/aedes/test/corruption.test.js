'use strict';
// Corrupt and missing records, with and without a repair.

const assert = require('node:assert/strict');
const { execFileSync } = require('node:child_process');
const fs = require('node:fs');
const { test } = require('node:test');
const spanlog = require('spanlog');
const { connect } = require('./client');
const { startBroker } = require('./server');
const {
  SEGMENT_SIZE, captureWarnings, createPersistence, newRoot, open, range, until,
} = require('./stores');

const READER = { id: 'reader' };
const SEGMENT = `commitlog/${'0'.repeat(20)}`;
const JOBS = range(5).map((number) => `job-${number}`);
const packet = (text, brokerCounter, topic = 't') =>
  ({ topic, payload: Buffer.from(text), qos: 2, brokerId: 'broker', brokerCounter });
const texts = (stream) => stream.map(({ payload, cmd }) => String(payload ?? cmd)).toArray();

/** Creates a store with each kind of packet, and a queue whose first message was sent. */
async function createStore() {
  const root = newRoot();
  const it = await open(root);
  await it.addSubscriptions(READER, [{ topic: 't', qos: 2 }]);
  for (const text of ['lamp-on', 'door-open']) await it.storeRetained(packet(text, 0, text[0]));
  await it.putWill({ id: 'writer' }, packet('last-words', 0));
  await it.incomingStorePacket({ id: 'writer' }, { ...packet('unreleased', 0), messageId: 9 });
  for (const [index, text] of JOBS.entries()) {
    await it.outgoingEnqueue({ clientId: READER.id }, packet(text, index + 1));
  }
  await it.outgoingUpdate(READER, { ...packet(JOBS[0], 1), messageId: 7 });
  await it.destroy();
  return root;
}

/** Flips a bit in the first occurrence of `text`. */
function corrupt(file, text) {
  const bytes = fs.readFileSync(file);
  assert.ok(bytes.includes(text));
  bytes[bytes.indexOf(text)] ^= 1;
  fs.writeFileSync(file, bytes);
}

function repair(root) {
  const args = ['repair', '--root', root, '--apply'];
  execFileSync(process.env.SPANLOG_COMMAND, args, { stdio: 'pipe' });
}

async function contents(it) {
  return [
    ...await texts(it.outgoingStream(READER)),
    ...await texts(it.createRetainedStream('#')),
    ...await texts(it.streamWill()),
    (await it.incomingGetPacket({ id: 'writer' }, { messageId: 9 })).messageId,
    (await it.subscriptionsByTopic('t')).length,
  ];
}

const ALL = [...JOBS, 'lamp-on', 'door-open', 'last-words', 9, 1];
const without = (lost) => ALL.filter((text) => text !== lost);
/** The file and text to corrupt, the expected contents, and the number of warnings. */
const CASES = {
  'a queued message': [SEGMENT, 'job-2', without('job-2'), 1],
  'the last record': [SEGMENT, 'job-4', without('job-4'), 1],
  'a sent message': [SEGMENT, 'job-0', ['pubrel', ...without('job-0')], 1],
  'a retained message': [SEGMENT, 'lamp-on', without('lamp-on'), 1],
  'a will': [SEGMENT, 'last-words', without('last-words'), 1],
  'a message before its PUBREL': [SEGMENT, 'unreleased', ALL, 1],
  "a record of the table's changes": [SEGMENT, 'subscriptions', ALL, 0],
  "the table's file": ['.spanlog/journal', 'subscriptions', ALL, 0],
};

for (const [name, [file, text, expected, count]] of Object.entries(CASES)) {
  for (const isRepaired of [false, true]) {
    const title = `corruption of ${name} costs nothing else${isRepaired ? ' after a repair' : ''}`;
    test(title, async (t) => {
      const root = await createStore();
      const warnings = captureWarnings(t);
      corrupt(`${root}/${file}`, text);
      if (isRepaired) repair(root);
      for (const opening of ['first', 'second']) {
        const it = await open(root);
        const found = await contents(it).finally(() => it.destroy());
        assert.deepEqual([found, warnings().length], [expected, count], opening);
      }
    });
  }
}

test('a client receives the rest of its queue', async (t) => {
  const root = await createStore();
  captureWarnings(t);
  corrupt(`${root}/${SEGMENT}`, 'job-2');
  const { port, stop } = await startBroker(createPersistence(root));
  t.after(stop);
  const reader = await connect(port, READER.id);
  for (const text of JOBS.toSpliced(2, 1)) {
    assert.equal(String((await reader.expect('publish')).payload), text);
  }
  await reader.expectNothing();
});

test('a corrupt message does not keep its segment', async (t) => {
  const root = await createStore();
  const warnings = captureWarnings(t);
  corrupt(`${root}/${SEGMENT}`, 'job-2');
  const it = await open(root);
  t.after(() => it.destroy());
  for (const text of Array(40).fill('x'.repeat(4000))) await it.putWill(READER, packet(text, 0));
  await it.delWill(READER);
  await until(() => it.store.watermarks().start >= SEGMENT_SIZE);
  assert.deepEqual([await contents(it), warnings().length], [without('job-2'), 1]);
});

test('records that recovery truncates after a crash are reported', async (t) => {
  const root = await createStore();
  const crashed = newRoot();
  const warnings = captureWarnings(t);
  // Without background threads, no checkpoint covers the new records.
  const running = await open(root, { background: false });
  const end = Number(running.store.watermarks().appended);
  for (const text of ['torn', 'later']) await running.storeRetained(packet(text, 0, 'z'));
  fs.cpSync(root, crashed, { recursive: true });
  await running.destroy();
  // As if a power failure had lost the head of the first record.
  const file = `${crashed}/${SEGMENT}`;
  fs.writeFileSync(file, fs.readFileSync(file).fill(0, end, end + 8));
  const it = await open(crashed);
  t.after(() => it.destroy());
  assert.deepEqual(await contents(it), ALL);
  assert.match(warnings().join(), /records after a torn write were moved/);
});

test('a new message does not take the place of a truncated one', async (t) => {
  const root = await createStore();
  const warnings = captureWarnings(t);
  const store = spanlog.open(root);
  const [name, value] = [...store.scanState()].at(-1);
  const [key, state, offset, bytes] = JSON.parse(value);
  await store.setState(name, JSON.stringify([key, state, offset + 1, bytes]));
  await store.close();
  const it = await open(root);
  t.after(() => it.destroy());
  await it.outgoingEnqueue({ clientId: 'other' }, packet('secret', 6));
  assert.deepEqual([await contents(it), warnings().length], [without('job-4'), 1]);
});

test('a read error does not discard a message', async (t) => {
  const it = await open(await createStore());
  t.after(() => it.destroy());
  const error = new spanlog.SpanlogError({ kind: 'io', message: 'injected' });
  t.mock.method(it.store, 'read', () => { throw error; }, { times: 1 });
  await assert.rejects(contents(it), error);
  assert.deepEqual(await contents(it), ALL);
});

test('entries whose client id was lost do not prevent a start', async (t) => {
  const root = await createStore();
  const warnings = captureWarnings(t);
  const store = spanlog.open(root);
  const [name] = [...store.scanState()].find(([, value]) => value.includes('"wills"'));
  await store.setState(name, null);
  await store.close();
  const it = await open(root);
  t.after(() => it.destroy());
  assert.deepEqual([await contents(it), warnings().length], [without('last-words'), 1]);
});
