'use strict';
// Workers: they call a handler for each job of a cursor.

const { signals } = require('node:os').constants;
const { clearInterval, clearTimeout, setInterval, setTimeout } = require('node:timers');
const { setTimeout: sleep } = require('node:timers/promises');
const { inspect, types } = require('node:util');
const { Cursor, attemptsByLease, createRenewer, missedError } = require('./cursor');
const { SpanlogError, wrongType } = require('./errors');
const { FIELDS, checkOptions } = require('./fields');
const { MAX_I32, MAX_U64, toDuration, toInteger } = require('./numbers');
const { yieldToEventLoop } = require('./waiting');

/** The limit for cursors without `maxAttempts`. With the default backoff, about 6 hours. */
const DEFAULT_MAX_ATTEMPTS = 20;

/** Even a long lease is renewed this often, so that its loss is noticed. */
const MAX_RENEWAL_INTERVAL_MS = 10_000;

/** The pause after an error of the store doubles from the first to the second value. */
const MIN_PAUSE_MS = 10;
const MAX_PAUSE_MS = 1000;

/** A terminal and a wrapper such as npm may both pass on the same signal within this time. */
const ECHO_MS = 100;

/** A reason includes this many causes of an error. They may form a cycle. */
const MAX_CAUSES = 4;

/** Thrown by a handler: the job becomes a dead letter without further attempts. */
class PermanentError extends Error {
  name = 'PermanentError';
}

const isEnded = (error) => ['SPANLOG_LEASE_LOST', 'SPANLOG_CLOSED'].includes(error?.code);
const nextPause = (pauseMs) => Math.min(Math.max(2 * pauseMs, MIN_PAUSE_MS), MAX_PAUSE_MS);
const timeoutError = (message) => Object.assign(new Error(message), { name: 'TimeoutError' });

/** Checks a timeout. Returns `undefined` for no limit. */
function toTimeout(ms, min) {
  return ms === Infinity ? undefined : toDuration('timeoutMs', ms, undefined, MAX_I32, min);
}

/** Describes any value that a handler can throw. */
function reasonOf(thrown, depth = 0) {
  try {
    const isError = types.isNativeError(thrown) || thrown instanceof Error;
    if (!isError) return typeof thrown === 'string' ? thrown : inspect(thrown);
    if (thrown.cause === undefined || depth === MAX_CAUSES) return `${thrown}`;
    return `${thrown}; caused by ${reasonOf(thrown.cause, depth + 1)}`;
  } catch {
    return 'an error that cannot be converted to a string';
  }
}

function printError(error, job) {
  const name = job && `job ${job.topic}/${job.queue}/${job.queueOffset}, attempt ${job.attempt}`;
  console.error('spanlog: %s:', name ?? 'worker', error);
}

/** Calls `stop` on the first signal, and ends the process on the second. Returns the undoing. */
function stopOnSignals(stop) {
  let firstMs;
  const listener = (name) => {
    firstMs ??= performance.now();
    if (performance.now() - firstMs > ECHO_MS) process.exit(128 + signals[name]);
    stop();
  };
  process.on('SIGINT', listener).on('SIGTERM', listener);
  return () => process.off('SIGINT', listener).off('SIGTERM', listener);
}

/** One run of a worker. */
class Dispatcher {
  #settings;
  #cursor;
  #untilIdle;
  #maxAttempts;
  #renewer;
  #leaseTimer;
  /** The calls of the handler whose outcomes are not saved yet. */
  #attempts = new Set();
  #isStopping = false;
  /** Ends the current wait of the loop. */
  #wake = () => {};
  #lastWarning;

  constructor(settings, untilIdle) {
    this.#settings = settings;
    this.#cursor = settings.cursor;
    this.#untilIdle = untilIdle;
  }

  /** Takes jobs until it is stopped, and waits for those that are running. Never rejects. */
  async run() {
    let pauseMs = 0;
    // Promises alone would let no timers, signals and I/O run.
    for (await yieldToEventLoop(); !this.#isStopping; await yieldToEventLoop()) {
      try {
        await (this.#attempts.size < this.#settings.concurrency ? this.#take() : this.#change());
        pauseMs = 0;
      } catch (error) {
        if (error?.code === 'SPANLOG_CLOSED') break;
        this.#warn(error);
        pauseMs = nextPause(pauseMs);
        await sleep(pauseMs);
      }
    }
    this.#isStopping = true;
    while (this.#attempts.size > 0) await this.#change();
    clearInterval(this.#leaseTimer);
    this.#renewer?.close();
  }

  stop() {
    this.#isStopping = true;
    this.#wake();
  }

  abandonAll() {
    const error = timeoutError('not finished when the worker stopped');
    for (const attempt of this.#attempts) attempt.abandon(error);
  }

  /** Waits until an attempt has ended or the worker is stopped. */
  #change() {
    return new Promise((resolve) => { this.#wake = resolve; });
  }

  #prepare() {
    const { visibilityMs, maxAttempts } = this.#cursor.report();
    const intervalMs = Math.min(Math.ceil(visibilityMs / 3), MAX_RENEWAL_INTERVAL_MS);
    const toMs = (ms) => (Number.isSafeInteger(ms) ? ms : MAX_U64);
    const times = { visibilityMs: toMs(visibilityMs), timeoutMs: toMs(this.#settings.timeoutMs) };
    this.#maxAttempts = maxAttempts ?? DEFAULT_MAX_ATTEMPTS;
    this.#renewer = createRenewer(this.#cursor, { ...times, intervalMs });
    this.#leaseTimer = setInterval(() => this.#abortLost(), intervalMs);
  }

  #abortLost() {
    for (const { job, controller, settlements } of this.#attempts) {
      if (settlements > 0 || this.#renewer.has(job.lease)) continue;
      const message = 'lease_lost: the job no longer belongs to this worker';
      controller.abort(new SpanlogError({ kind: 'lease_lost', message }));
    }
  }

  /** Waits for a job and starts it. */
  async #take() {
    if (this.#renewer === undefined) this.#prepare();
    const isLast = this.#untilIdle && this.#attempts.size === 0;
    const controller = new AbortController();
    const { signal } = controller;
    this.#wake = () => (this.#isStopping || this.#untilIdle) && controller.abort();
    let delivery;
    try {
      delivery = await this.#cursor.poll({ maxMessages: 1, signal, ...isLast && { timeoutMs: 0 } });
    } catch (error) {
      if (signal.aborted) return;
      throw error;
    }
    const job = delivery.at(0);
    if (job === undefined) this.#isStopping ||= isLast && delivery.missed.length === 0;
    else if (this.#isStopping) this.#cursor.release(job);
    else this.#attempt(job);
    for (const { error } of delivery.failures) this.#warn(error);
    for (const missed of delivery.missed) this.#warn(missedError(missed));
  }

  async #attempt(job) {
    const { timeoutMs } = this.#settings;
    const attempt = { job, controller: new AbortController(), settlements: 0 };
    const abandoned = new Promise((_, reject) => {
      attempt.abandon = (error) => {
        reject(error);
        attempt.controller.abort(error);
      };
    });
    const onTimeout = () => attempt.abandon(timeoutError(`not finished in ${timeoutMs} ms`));
    const timer = timeoutMs && setTimeout(onTimeout, timeoutMs);
    this.#attempts.add(attempt);
    attemptsByLease.set(job.lease, attempt);
    const call = this.#call(attempt);
    const failure = await Promise.race([abandoned, call])
      .then(() => undefined, (error) => ({ error }));
    clearTimeout(timer);
    if (failure) this.#report(failure.error, job);
    // An abandoned handler may still fail, and not only because of its signal.
    call.catch((error) => {
      const isKnown = Object.is(error, failure.error) || error?.name === 'AbortError';
      if (!isKnown) this.#report(error, job);
    });
    await this.#settleWithRetries(job, failure);
    this.#renewer.remove(job.lease);
    attemptsByLease.delete(job.lease);
    this.#attempts.delete(attempt);
    this.#wake();
  }

  async #call({ job, controller }) {
    const { handler } = this.#settings;
    this.#renewer.add(job.lease);
    if (job.attempt > this.#maxAttempts) {
      throw new PermanentError('the last attempt did not finish');
    }
    if (types.isGeneratorObject(await handler(job, controller.signal))) {
      throw new TypeError('the handler is a generator: it must do its work when it is called');
    }
  }

  /** The job keeps its slot and its lease meanwhile, so that it does not run again. */
  async #settleWithRetries(job, failure) {
    for (let pauseMs = MIN_PAUSE_MS; ; pauseMs = nextPause(pauseMs)) {
      try {
        await (failure ? this.#fail(job, failure.error) : this.#cursor.ack(job));
        return;
      } catch (error) {
        if (isEnded(error)) return;
        this.#warn(error);
        if (this.#isStopping) return;
      }
      await sleep(pauseMs);
    }
  }

  async #fail(job, thrown) {
    const reason = reasonOf(thrown);
    if (thrown instanceof PermanentError || job.attempt >= this.#maxAttempts) {
      try {
        await this.#cursor.deadLetter(job, { reason });
        return;
      } catch (error) {
        if (isEnded(error)) throw error;
        // The job waits in the store, because the others may be what frees the disk.
        this.#warn(error);
      }
    }
    const { backoffMs, maxBackoffMs } = this.#settings;
    const longestMs = Math.min(backoffMs * 2 ** Math.min(job.attempt - 1, 64), maxBackoffMs);
    // Jitter spreads jobs that failed together.
    this.#cursor.nack(job, { delayMs: longestMs * (1 + Math.random()) / 2, reason });
  }

  /** Reports an error of the store, but one that persists only once a minute. */
  #warn(error) {
    const warning = `${Math.floor(performance.now() / 60_000)} ${error}`;
    if (warning !== this.#lastWarning) this.#report(error);
    this.#lastWarning = warning;
  }

  async #report(error, job) {
    const { onError } = this.#settings;
    try {
      await onError(error, job);
    } catch (thrown) {
      process.emitWarning('onError of a worker threw an exception', { detail: reasonOf(thrown) });
    }
  }
}

class Worker {
  #settings;
  #dispatcher;
  #ended;

  constructor(cursor, handler, options) {
    const { concurrency, backoffMs, maxBackoffMs, timeoutMs, onError = printError } =
      checkOptions('Worker', options, FIELDS.WorkerOptions);
    if (!(cursor instanceof Cursor)) throw wrongType('Worker expects a cursor: await store.cursor');
    if (typeof handler !== 'function') throw wrongType('handler must be a function');
    if (typeof onError !== 'function') throw wrongType('onError must be a function');
    this.#settings = {
      cursor,
      handler,
      onError,
      concurrency: toInteger('concurrency', concurrency, 1, MAX_I32, 1),
      backoffMs: toDuration('backoffMs', backoffMs, 1000),
      maxBackoffMs: toDuration('maxBackoffMs', maxBackoffMs, 3_600_000),
      timeoutMs: toTimeout(timeoutMs, 1),
    };
  }

  #start(untilIdle) {
    if (this.#dispatcher !== undefined) {
      const message = 'invalid: the worker is already running';
      throw new SpanlogError({ kind: 'invalid', message });
    }
    this.#dispatcher = new Dispatcher(this.#settings, untilIdle);
    this.#ended = this.#dispatcher.run().finally(() => { this.#dispatcher = undefined; });
  }

  async run(options) {
    this.#start(checkOptions('run', options, FIELDS.RunOptions).untilIdle);
    await this.#ended.finally(stopOnSignals(() => this.#dispatcher?.stop()));
  }

  start() {
    this.#start(false);
    return this;
  }

  async stop(options) {
    const checked = checkOptions('stop', options, FIELDS.StopOptions);
    const timeoutMs = toTimeout(checked.timeoutMs, 0);
    const dispatcher = this.#dispatcher;
    if (dispatcher === undefined) return;
    dispatcher.stop();
    const abandon = () => dispatcher.abandonAll();
    const timer = timeoutMs === undefined ? undefined : setTimeout(abandon, timeoutMs);
    await this.#ended;
    clearTimeout(timer);
  }

  [Symbol.asyncDispose]() {
    return this.stop();
  }
}

module.exports = { PermanentError, Worker };
