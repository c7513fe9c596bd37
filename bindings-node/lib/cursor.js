'use strict';
// Named consumers of a topic.

const binding = require('../binding');
const { Message, createDelivery } = require('./batch');
const { SpanlogError, closed, native, nativeAsync, wrongType } = require('./errors');
const { FIELDS, checkFields, checkOptions } = require('./fields');
const {
  MAX_U32, MAX_U64, parseReport, toDuration, toInteger, toJson, toOffset, toSearchTime,
} = require('./numbers');
const { CloseOnce, ITEMS_PER_TURN, Iteration, yieldToEventLoop } = require('./waiting');

/** Checks the target of a seek and converts it for the native module. */
function toSeek(call, to) {
  if (typeof to === 'string') return { to };
  if (typeof to !== 'object' || to === null) {
    throw wrongType(`${call} expects 'start', 'end', { queue, offset } or { timeMs }`);
  }
  checkFields(call, to, FIELDS.Seek);
  if (to.timeMs !== undefined) return { timeMs: toSearchTime('timeMs', to.timeMs) };
  return {
    queue: toInteger('queue', to.queue, 0, MAX_U32), offset: toOffset('offset', to.offset),
  };
}

/** Creates the error for messages that retention deleted before they were acknowledged. */
function missedError({ queue, offsets }) {
  const message = `gone: unacknowledged messages of queue ${queue} were deleted or lost, `
    + 'or are unreadable for now';
  return new SpanlogError({ kind: 'gone', message, limit: offsets.end, range: offsets });
}

/** Returns the lease of a delivered message. `call` is the name of the public function. */
function leaseOf(call, message) {
  if (typeof message === 'string') return message;
  if (!(message instanceof Message)) throw wrongType(`${call} expects a message or its lease`);
  const { lease } = message;
  if (lease !== undefined) return lease;
  const text = 'invalid: the message was not delivered by a cursor';
  throw new SpanlogError({ kind: 'invalid', message: text });
}

/** Checks the reason for a dead letter, and replaces lone surrogates, which JSON would escape. */
function toReason(reason) {
  if (reason === undefined) return undefined;
  if (typeof reason !== 'string') throw wrongType(`reason must be a string, not ${typeof reason}`);
  return Buffer.from(reason).toString();
}

/** The running attempts of this thread's workers, by lease. */
const attemptsByLease = new Map();

/** Counts the calls that end a lease, so that its worker does not take them for a loss. */
function countSettlement(lease, change = 1) {
  const attempt = attemptsByLease.size > 0 && attemptsByLease.get(lease);
  if (attempt) attempt.settlements += change;
}

/** `createRenewer(cursor, times)` starts a thread that renews leases: see `src/renewer.rs`. */
let createRenewer;

class Cursor {
  static {
    createRenewer = (cursor, times) => {
      return native(() => new binding.NativeRenewer(cursor.#native, toJson(times)));
    };
  }

  #native;
  #name;
  #topic;
  #waiters;
  #append;
  #onClose;
  #closing = new CloseOnce();
  /** Errors of earlier polls that `get` or an iteration has yet to throw. */
  #errors = [];
  #getCount = 0;

  /** `append(body, options)` appends a message to the topic. */
  constructor(handle, { name, topic, waiters, append, onClose } = {}) {
    if (waiters === undefined) throw wrongType('use Store.cursor to open a cursor');
    this.#native = handle;
    this.#name = name;
    this.#topic = topic;
    this.#waiters = waiters;
    this.#append = append;
    this.#onClose = onClose;
  }

  get name() {
    return this.#name;
  }

  get topic() {
    return this.#topic;
  }

  put(body, options) {
    return this.#append(body, checkOptions('put', options, FIELDS.AppendOptions));
  }

  pollNow(options) {
    const args = toJson(checkOptions('pollNow', options, FIELDS.BatchOptions));
    return native(() => createDelivery(this.#native.poll(args), this.#native));
  }

  async poll(options) {
    const { timeoutMs, signal, persistent, ...limits } =
      checkOptions('poll', options, FIELDS.PollOptions);
    let delivery;
    const isMet = () => {
      delivery = this.pollNow(limits);
      return delivery.length > 0 || delivery.missed.length > 0;
    };
    const watch = (notifier, id) => this.#native.watch(notifier, id);
    const condition = { watch, isMet, dueMs: () => this.nextDueMs };
    await this.#waiters.waitUntil(condition, { timeoutMs, signal, persistent });
    return delivery;
  }

  /** Returns the next message, or `undefined` if the timeout elapsed. */
  async #next(options) {
    this.#getCount += 1;
    if (this.#getCount % ITEMS_PER_TURN === 0) await yieldToEventLoop();
    if (this.#errors.length === 0) {
      // Polls one message at a time. If the caller stopped with more, other callers would get the
      // rest only after the visibility time.
      const delivery = await this.poll({ ...options, maxMessages: 1 });
      this.#errors.push(...delivery.missed.map(missedError));
      this.#errors.push(...delivery.failures.map(({ error }) => error));
      if (delivery.length > 0 || this.#errors.length === 0) return delivery.at(0);
    }
    throw this.#errors.shift();
  }

  async get(options) {
    return this.#next(checkOptions('get', options, FIELDS.WaitOptions));
  }

  messages(options) {
    return Iteration.of((iteration) => this.#iterate(iteration, options));
  }

  async *#iterate(iteration, options) {
    const checked = checkOptions('messages', options, FIELDS.CursorMessagesOptions);
    const waiting = { ...checked, signal: iteration.begin(checked.signal) };
    try {
      for (;;) yield this.#next(waiting);
    } catch (error) {
      iteration.rethrow(error);
    } finally {
      iteration.end();
    }
  }

  [Symbol.asyncIterator]() {
    return this.messages();
  }

  ack(message) {
    const lease = leaseOf('ack', message);
    native(() => this.#native.ack(lease));
    countSettlement(lease);
  }

  ackUpTo(queue, end) {
    const number = toInteger('queue', queue, 0, MAX_U32);
    this.#call('ackUpTo', { queue: number, end: toOffset('end', end) });
  }

  nack(message, options) {
    const { delayMs, reason } = checkOptions('nack', options, FIELDS.NackOptions);
    const lease = leaseOf('nack', message);
    this.#call('nack', {
      lease,
      delayMs: toDuration('delayMs', delayMs, 0),
      reason: toReason(reason),
    });
    countSettlement(lease);
  }

  release(message) {
    const lease = leaseOf('release', message);
    this.#call('release', { lease });
    countSettlement(lease);
  }

  extend(message, options) {
    const { timeMs } = checkOptions('extend', options, FIELDS.ExtendOptions);
    const time = timeMs === Infinity ? MAX_U64 : toDuration('timeMs', timeMs);
    this.#call('extend', { lease: leaseOf('extend', message), timeMs: time });
  }

  async deadLetter(message, options) {
    const { reason } = checkOptions('deadLetter', options, FIELDS.DeadLetterOptions);
    const lease = leaseOf('deadLetter', message);
    const json = toJson({ lease, reason: toReason(reason) });
    // The lease ends in another thread, before this function continues.
    countSettlement(lease);
    try {
      await nativeAsync(() => this.#native.deadLetter(json));
    } catch (error) {
      countSettlement(lease, -1);
      throw error;
    }
  }

  async flush() {
    await nativeAsync(() => this.#native.flush());
  }

  #call(method, args = {}) {
    const json = toJson(args);
    return parseReport(native(() => this.#native.call(method, json)));
  }

  seek(to) {
    this.#call('seek', toSeek('seek', to));
    this.#errors = [];
  }

  lag() {
    return this.#call('lag');
  }

  counts() {
    return this.#call('counts');
  }

  jobs(state = 'ready', options = {}) {
    return this.#call('jobs', { ...checkOptions('jobs', options, FIELDS.JobsOptions), state });
  }

  async purge(state = 'ready') {
    const json = toJson({ state });
    return parseReport(await nativeAsync(() => this.#native.purge(json)));
  }

  async redrive(options) {
    const json = toJson(checkOptions('redrive', options, FIELDS.JobsOptions));
    return parseReport(await nativeAsync(() => this.#native.redrive(json)));
  }

  report() {
    return this.#call('report');
  }

  get nextDueMs() {
    return this.#call('nextDueMs');
  }

  /** Ends running polls: each checks again and finds the cursor closed. */
  #endPolls() {
    this.#append = () => { throw closed('cursor'); };
    this.#errors = [];
    this.#waiters.recheck();
  }

  close() {
    return this.#closing.run(async () => {
      const closing = nativeAsync(() => this.#native.close());
      this.#endPolls();
      // Closing the store waits for the cursor until `onClose` is called.
      await closing.finally(() => this.#onClose(this));
    });
  }

  [Symbol.dispose]() {
    try {
      native(() => this.#native.closeNow());
    } finally {
      this.#onClose(this);
      this.#endPolls();
    }
  }

  [Symbol.asyncDispose]() {
    return this.close();
  }
}

module.exports = { Cursor, attemptsByLease, createRenewer, missedError };
