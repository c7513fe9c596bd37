'use strict';
// Workers.

const assert = require('node:assert/strict');
const { once } = require('node:events');
const fs = require('node:fs');
const path = require('node:path');
const { test } = require('node:test');
const { setTimeout: sleep } = require('node:timers/promises');
const { PermanentError, Worker, open } = require('spanlog');
const { start } = require('./child');
const { SMALL, folder } = require('./folder');

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;

async function opened(t, options) {
  const store = open(folder(), { ...SMALL, testClock: true });
  t.after(() => store.close());
  const jobs = await store.cursor('jobs', 'workers', { visibilityMs: DAY_MS, ...options });
  const reasons = () => {
    return [...store.read('%DLQ%workers', 0, 0)].map((dead) => dead.properties.DLQ_REASON);
  };
  const work = (handler, settings) => {
    return new Worker(jobs, handler, { onError() {}, ...settings }).run({ untilIdle: true });
  };
  return { store, jobs, reasons, work };
}

/** Returns a promise with its function `resolve`. */
function gate() {
  let resolve;
  return Object.assign(new Promise((done) => { resolve = done; }), { resolve });
}

test('each job runs once, and the signal listeners are removed', async (t) => {
  const { jobs, work } = await opened(t);
  const listeners = process.listenerCount('SIGTERM');
  const numbers = [...Array(100).keys()];
  for (const number of numbers) jobs.put({ number });
  const done = [];
  await work(async (job) => done.push(await sleep(0, job.json().number)), { concurrency: 8 });
  assert.deepEqual(done.sort((a, b) => a - b), numbers);
  assert.deepEqual([jobs.lag().messages, process.listenerCount('SIGTERM')], [0, listeners]);
});

test('delays double up to the cap, and attempts are limited by default', async (t) => {
  const { store, jobs, reasons, work } = await opened(t);
  const fail = () => { throw new RangeError('no'); };
  jobs.put('fails');
  for (const days of [2, 4, 8, 16, ...Array(15).fill(20)]) {
    await work(fail, { backoffMs: 2 * DAY_MS, maxBackoffMs: 20 * DAY_MS });
    store.advanceClock({ timeMs: days / 2 * DAY_MS - HOUR_MS });
    assert.equal(jobs.pollNow().length, 0);
    store.advanceClock({ timeMs: days / 2 * DAY_MS + HOUR_MS });
  }
  assert.deepEqual(reasons(), []);
  await work(fail);
  assert.deepEqual([reasons(), jobs.lag().messages], [['RangeError: no'], 0]);
});

test('any thrown value becomes the reason', async (t) => {
  const { jobs, reasons, work } = await opened(t, { maxAttempts: 2 });
  const unprintable = Object.assign(new Error(), { toString: null, valueOf: null });
  const values = [undefined, 'text', { status: 5n }, Symbol('s'), unprintable, '\ud800'];
  for (const index of values.keys()) jobs.put([index]);
  await work((job) => { throw values[job.json()[0]]; }, { backoffMs: 0 });
  assert.deepEqual(reasons(), [
    'undefined', 'text', '{ status: 5n }', 'Symbol(s)',
    'an error that cannot be converted to a string', '\ufffd',
  ]);
});

test('a handler can fail permanently or choose the delay', async (t) => {
  const { jobs, reasons, work } = await opened(t);
  jobs.put('bad');
  jobs.put('later');
  await work((job) => {
    if (job.text() === 'bad') throw new PermanentError('no such user');
    jobs.nack(job, { delayMs: DAY_MS });
  });
  assert.deepEqual(reasons(), ['PermanentError: no such user']);
  assert.deepEqual([jobs.lag().messages, jobs.pollNow().length], [1, 0]);
});

test('a job that crashed its workers too often is not run', async (t) => {
  const { jobs, reasons, work } = await opened(t);
  jobs.put('poison');
  for (let count = 0; count < 20; count += 1) jobs.nack(await jobs.get());
  await work(assert.fail);
  assert.deepEqual(reasons(), ['PermanentError: the last attempt did not finish']);
});

test('invalid arguments are refused, and a generator is not acknowledged', async (t) => {
  const { jobs, reasons, work } = await opened(t, { maxAttempts: 1 });
  assert.throws(() => new Worker(Promise.resolve(jobs), () => {}), TypeError);
  assert.throws(() => new Worker(jobs, 'handler.js'), TypeError);
  assert.throws(() => new Worker(jobs, () => {}, { concurrency: 0 }), RangeError);
  assert.throws(() => new Worker(jobs, () => {}, { timeout: 5 }), /did you mean timeoutMs/);
  jobs.put('');
  await work(async function* handler() {});
  assert.match(reasons()[0], /^TypeError/);
});

test('a worker takes only what it can start, and stops gracefully', async (t) => {
  const { jobs } = await opened(t);
  const started = gate();
  const mayEnd = gate();
  const worker = new Worker(jobs, async (job) => {
    if (job.text() === 'b') started.resolve();
    await mayEnd;
  }, { concurrency: 2 }).start();
  assert.throws(() => worker.start(), { code: 'SPANLOG_INVALID' });
  for (const body of 'abc') jobs.put(body);
  await started;
  await sleep(5);
  const stopped = worker.stop();
  mayEnd.resolve();
  await stopped;
  const left = [...jobs.pollNow()].map((job) => [job.text(), job.attempt]);
  assert.deepEqual([left, jobs.lag().messages], [[['c', 1]], 1]);
});

test('a lease is renewed while the event loop is blocked', async (t) => {
  const { jobs, work } = await opened(t, { visibilityMs: 150 });
  jobs.put('');
  await work(() => {
    const firstMs = jobs.nextDueMs;
    const cell = new Int32Array(new SharedArrayBuffer(4));
    while (jobs.nextDueMs < firstMs + 200) Atomics.wait(cell, 0, 0, 10);
  });
  assert.equal(jobs.lag().messages, 0);
});

test('a lost lease aborts the signal', async (t) => {
  const { store, jobs, work } = await opened(t, { visibilityMs: 150 });
  let code;
  jobs.put('');
  await work(async (_, signal) => {
    let stolen;
    while ((stolen = jobs.pollNow().at(0)) === undefined) store.advanceClock({ timeMs: DAY_MS });
    jobs.ack(stolen);
    await once(signal, 'abort');
    ({ code } = signal.reason);
  });
  assert.equal(code, 'SPANLOG_LEASE_LOST');
});

test('a handler that settles its job is not aborted, and its error is reported', async (t) => {
  for (const call of ['ack', 'nack', 'release', 'deadLetter']) {
    const { jobs } = await opened(t, { visibilityMs: 30 });
    const reported = [];
    jobs.put('');
    const worker = new Worker(jobs, async (job, signal) => {
      worker.stop();
      await jobs[call](job);
      // Time for several renewals. Without them, the test would pass too.
      await sleep(50, undefined, { signal });
      throw call;
    }, { timeoutMs: Infinity, onError: (error) => reported.push(error) });
    await worker.run();
    assert.deepEqual(reported, [call]);
  }
});

test('the reason includes the cause of an error', async (t) => {
  const { jobs, reasons, work } = await opened(t, { maxAttempts: 1 });
  jobs.put('');
  await work(() => { throw new TypeError('fetch failed', { cause: new Error('refused') }); });
  assert.deepEqual(reasons(), ['TypeError: fetch failed; caused by Error: refused']);
});

test('handlers that hang time out, also when the worker stops', async (t) => {
  const { jobs, reasons, work } = await opened(t, { maxAttempts: 1 });
  const signals = [];
  let started = gate();
  const hang = (_, signal) => new Promise(() => started.resolve(signals.push(signal)));
  jobs.put('');
  await work(hang, { timeoutMs: 20 });
  jobs.put('');
  started = gate();
  const worker = new Worker(jobs, hang, { onError() {} }).start();
  await started;
  await worker.stop({ timeoutMs: 0 });
  assert.deepEqual(signals.map((signal) => signal.aborted), [true, true]);
  assert.deepEqual(reasons(), [
    'TimeoutError: not finished in 20 ms', 'TimeoutError: not finished when the worker stopped',
  ]);
});

test('a worker outlasts a corrupt job, and ends when the store is closed', async () => {
  const root = folder();
  let store = open(root, SMALL);
  for (const body of ['first', 'second', 'third']) store.append('jobs', body);
  await store.close();
  const segment = path.join(root, 'commitlog/00000000000000000000');
  const content = fs.readFileSync(segment, 'latin1');
  fs.writeFileSync(segment, content.replace('second', 'sec0nd'), 'latin1');
  store = open(root);
  const seen = [];
  await new Worker(await store.cursor('jobs', 'workers'), async (job) => {
    seen.push(job.text());
    if (job.text() === 'third') await store.close();
  }, { onError: (error) => seen.push(error.code) }).run();
  assert.deepEqual(seen, ['first', 'SPANLOG_CORRUPT', 'third']);
});

/** A worker whose handler ends after SIGTERM. */
const PROGRAM = `
  const stopping = require('node:events').once(process, 'SIGTERM');
  spanlog.open(root, { shared: true })
    .cursor('jobs', 'workers', { visibilityMs: ${DAY_MS} })
    .then((jobs) => new spanlog.Worker(jobs, (job) => (console.log(job.text()), stopping)).run());
`;

test('signals stop a worker and lose no job', async (t) => {
  const root = folder();
  const store = open(root, { ...SMALL, shared: true });
  t.after(() => store.close());
  store.append('jobs', 'first');
  async function end(signal, isRepeated) {
    const child = start(PROGRAM, root);
    assert.equal(`${await once(child.stdout, 'data')}`, 'first\n');
    child.kill(signal);
    const timer = isRepeated ? setInterval(() => child.kill(signal), 50) : undefined;
    return once(child, 'close').finally(() => clearInterval(timer));
  }
  assert.deepEqual(await end('SIGKILL'), [null, 'SIGKILL']);
  assert.deepEqual(await end('SIGINT', true), [130, null]);
  assert.deepEqual(await end('SIGTERM'), [0, null]);
  assert.equal(store.cursors()[0].lag.messages, 0);
});
