'use strict';
// Cursors as job queues: several workers, retries, delays and filters.

const assert = require('node:assert/strict');
const { test } = require('node:test');
const { setImmediate: turn, setTimeout: sleep } = require('node:timers/promises');
const { open } = require('spanlog');
const { SMALL, folder } = require('./folder');
const { HANG_TIMEOUT_MS } = require('./limits');

/** Options of cursors that never deliver a message again by themselves. */
const PATIENT = { visibilityMs: HANG_TIMEOUT_MS };

/** Opens a new store and the cursor `workers` of its topic `jobs`. */
async function opened(options = PATIENT) {
  const store = open(folder(), SMALL);
  return { store, jobs: await store.cursor('jobs', 'workers', options) };
}

const summary = (message) => [message.text(), message.attempt];

test('put appends to the topic of the cursor', async () => {
  const { store, jobs } = await opened();
  assert.equal(jobs.put('wash').queueOffset, 0n);
  jobs.put(Buffer.from('dry'), { queue: 3, tags: 'loud', properties: { room: '7' } });
  const [first, second] = [await jobs.get(), await jobs.get()];
  assert.deepEqual([first.topic, first.queue, first.text()], ['jobs', 0, 'wash']);
  const { queue, tags, properties } = second;
  assert.deepEqual([queue, tags, properties.room, second.text()], [3, 'loud', '7', 'dry']);
  assert.throws(() => jobs.put('fold', { topic: 'other' }), /put: unknown field topic/);
  for (const body of [{ job: 'fold' }, [1, 'two']]) {
    jobs.put(body);
    assert.deepEqual((await jobs.get()).json(), body);
  }
  assert.throws(() => jobs.put('fold', { queue: -1 }), RangeError);
  await store.close();
});

test('jobs are counted, listed, purged and sent back', async () => {
  const { store, jobs } = await opened();
  for (const body of ['dies', 'runs', 'waits']) jobs.put(body);
  await jobs.deadLetter(await jobs.get());
  const running = await jobs.get();
  assert.deepEqual({ ...jobs.counts() }, { ready: 1, running: 1, delayed: 0, dead: 1 });
  const listed = [...jobs.jobs(), ...jobs.jobs('dead', { maxMessages: 1 })];
  assert.deepEqual(listed.map((job) => job.text), ['waits', 'dies']);
  await assert.rejects(jobs.purge('running'), { code: 'SPANLOG_INVALID' });
  assert.equal(await jobs.purge(), 1);
  assert.deepEqual([await jobs.redrive({ maxMessages: 0 }), await jobs.redrive()], [0, 1]);
  jobs.ack(running);
  assert.deepEqual(summary(await jobs.get()), ['dies', 1]);
  await store.close();
});

test('get waits for a message until aborted, timed out or closed', async () => {
  const { store, jobs } = await opened();
  assert.equal(await jobs.get({ timeoutMs: 0 }), undefined);
  assert.equal(await jobs.get({ timeoutMs: 5 }), undefined);
  const job = jobs.get();
  await turn();
  jobs.put('wash');
  assert.equal((await job).text(), 'wash');
  const timeout = jobs.get({ signal: AbortSignal.timeout(5) });
  await assert.rejects(timeout, { name: 'TimeoutError' });
  await assert.rejects(jobs.get({ timeout: 5 }), /get: unknown field timeout, did you mean timeoutMs/);
  const pending = assert.rejects(jobs.get(), { code: 'SPANLOG_CLOSED' });
  const loop = jobs.messages().next();
  await jobs.close();
  await pending;
  assert.equal((await loop).done, true);
  await store.close();
});

test('several workers share the jobs', async () => {
  const { store, jobs } = await opened();
  const [count, done, counts] = [40, [], [0, 0, 0, 0]];
  for (let number = 0; number < count; number += 1) jobs.put(`${number}`);
  const stop = new AbortController();
  const worker = async (_, index) => {
    for await (const job of jobs.messages({ signal: stop.signal })) {
      await sleep(1);
      counts[index] += 1;
      done.push(Number(job.text()));
      jobs.ack(job);
      if (done.length === count) stop.abort();
    }
  };
  const workers = counts.map(worker);
  for (const one of workers) await assert.rejects(one, { name: 'AbortError' });
  assert.deepEqual([...done].sort((a, b) => a - b), Array.from({ length: count }, (_, at) => at));
  assert.ok(counts.every((count) => count > 1), `${counts}`);
  assert.equal(jobs.lag().messages, 0);
  await store.close();
});

test('a fraction rounds a duration up, as in a random backoff, and a delivery time too', async () => {
  const store = open(folder(), { ...SMALL, testClock: true });
  const times = { visibilityMs: HANG_TIMEOUT_MS + 0.25, holdAgeMs: 86_400_000.25 };
  const jobs = await store.cursor('jobs', 'workers', times);
  assert.equal(jobs.report().visibilityMs, HANG_TIMEOUT_MS + 1);
  assert.equal(jobs.report().holdAgeMs, 86_400_001);
  const dueMs = Date.now() + 3_600_000;
  jobs.put('wash', { deliverAtMs: dueMs + 0.25 });
  assert.equal(store.delayed('jobs')[0].timeMs, dueMs + 1);
  store.advanceClock({ timeMs: 3_601_000.5 });
  const job = await jobs.get({ timeoutMs: HANG_TIMEOUT_MS + 0.5 });
  jobs.nack(job, { delayMs: 3_600_000.25 });
  assert.equal(jobs.pollNow().length, 0);
  assert.deepEqual(store.transactions({ minAgeMs: 0.5 }), []);
  assert.throws(() => jobs.put('dry', { delayMs: -0.5 }), RangeError);
  await store.close();
});

test('an upper bound with a fraction excludes the next millisecond', async () => {
  const store = open(folder(), { ...SMALL, testClock: true });
  store.append('jobs', 'early', { keys: ['k'] });
  store.advanceClock({ timeMs: 1000 });
  const { storeMs } = store.append('jobs', 'late', { keys: ['k'] });
  const timeMs = storeMs - 0.25;
  assert.equal(store.offsetAt('jobs', 0, { timeMs, boundary: 'upper' }), 0n);
  const found = store.query('jobs', 'k', { fromMs: 0.5, toMs: timeMs });
  assert.deepEqual([...found].map((message) => message.text()), ['early']);
  assert.equal(store.query('jobs', 'k', { fromMs: -Infinity, toMs: Infinity }).length, 2);
  assert.equal(store.offsetAt('jobs', 0, { timeMs: Infinity }), 2n);
  for (const bound of ['fromMs', 'toMs']) {
    assert.throws(() => store.query('jobs', 'k', { [bound]: timeMs / 1000 }), /like seconds/);
  }
  assert.throws(() => store.query('jobs', 'k', { fromMs: new Date() }), TypeError);
  await store.close();
});

test('returned messages are delivered again after their delay', async () => {
  const { store, jobs } = await opened();
  jobs.put('wash');
  const first = await jobs.get();
  const next = jobs.get();
  await turn();
  jobs.nack(first);
  const second = await next;
  assert.deepEqual(summary(second), ['wash', 2]);
  const returnedMs = Date.now();
  jobs.nack(second, { delayMs: 50 });
  assert.equal(jobs.pollNow().length, 0);
  const third = await jobs.get();
  assert.deepEqual(summary(third), ['wash', 3]);
  assert.ok(Date.now() - returnedMs >= 45, 'delivered too early');
  jobs.ack(third);
  assert.throws(() => jobs.nack(third), { code: 'SPANLOG_LEASE_LOST' });
  assert.throws(() => jobs.nack('wash'), { code: 'SPANLOG_INVALID' });
  assert.throws(() => jobs.nack(7), /nack expects a message or its lease/);
  assert.throws(() => jobs.nack(third, { delayMs: -1 }), RangeError);
  await store.close();
});

test('a lease stands for its job, and can be endless', async () => {
  const { store, jobs } = await opened({ visibilityMs: Infinity });
  jobs.put('wash');
  const { lease } = JSON.parse(JSON.stringify(await jobs.get()));
  assert.equal(jobs.nextDueMs, undefined);
  jobs.extend(lease, { timeMs: Infinity });
  assert.equal(jobs.nextDueMs, undefined);
  await jobs.deadLetter(lease, { reason: 'half of a pair: \ud83d' });
  const { properties, lease: none } = store.read('%DLQ%workers', 0, 0).at(0);
  assert.deepEqual([properties.DLQ_REASON, none], ['half of a pair: \ufffd', undefined]);
  await store.close();
});

test('extend postpones the next delivery', async () => {
  const { store, jobs } = await opened({ visibilityMs: 50 });
  jobs.put('wash');
  const job = await jobs.get();
  jobs.extend(job, { timeMs: HANG_TIMEOUT_MS });
  assert.equal(await jobs.get({ timeoutMs: 100 }), undefined);
  jobs.extend(job, { timeMs: 1 });
  assert.deepEqual(summary(await jobs.get()), ['wash', 2]);
  assert.throws(() => jobs.extend(job), { code: 'SPANLOG_INVALID' });
  assert.throws(() => jobs.extend(job, { timeMs: '5' }), TypeError);
  await store.close();
});

test('cursors deliver only messages that match their filters', async () => {
  const { store, jobs } = await opened({ tags: 'mail || print', where: 'price > 5' });
  for (const [tags, price] of [['mail', 3], ['mail', 7], ['other', 8], ['print', 9]]) {
    jobs.put(`${tags} ${price}`, { tags, properties: { price: `${price}` } });
  }
  assert.deepEqual(Array.from(jobs.pollNow(), (job) => job.text()), ['mail 7', 'print 9']);
  for (const options of [{ where: 'price >' }, { tags: '||' }, { tags: 5 }, { maxAttempts: 0 }]) {
    await assert.rejects(store.cursor('jobs', 'other', options), { code: 'SPANLOG_INVALID' });
  }
  await store.close();
});

test('closing a handle returns its messages to the other handles', async () => {
  const { store, jobs } = await opened();
  const other = await store.cursor('jobs', 'workers', PATIENT);
  jobs.put('wash');
  assert.deepEqual(summary(await jobs.get()), ['wash', 1]);
  const next = other.get();
  await turn();
  await jobs.close();
  assert.deepEqual(summary(await next), ['wash', 2]);
  await store.close();
});

test('put accepts an id and a time to live', async () => {
  const { store, jobs } = await opened();
  const first = jobs.put('one', { id: 'a', ttlMs: 2 ** 40, bornHost: '10.0.0.1:1', keys: ['k'] });
  assert.deepEqual({ ...jobs.put('other', { id: 'a' }) }, { ...first, isDuplicate: true });
  assert.throws(() => jobs.put('', { ttlMs: 0 }), RangeError);
  assert.throws(() => jobs.put('', { id: 17 }), TypeError);
  const job = await jobs.get();
  assert.deepEqual([job.text(), job.uniqueId, job.keys], ['one', 'a', ['k']]);
  await store.close();
});
