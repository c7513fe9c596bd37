'use strict';
// Promises for messages and records that do not exist yet. The native module reports which waits to
// check again. This file handles conditions, timeouts, signals, and whether a wait keeps the
// process running.

// In jsdom and in Electron's renderers, the global timers are a browser's and have no `unref`.
const { clearInterval, clearTimeout, setInterval, setTimeout } = require('node:timers');
const { setImmediate: nextTurn } = require('node:timers/promises');
const binding = require('../binding');
const { closed, endIfClosed, native, wrongType } = require('./errors');
const { toDuration } = require('./numbers');

const MAX_TIMEOUT_MS = 2 ** 31 - 1;
/** Ids of waits are 32-bit numbers. */
const MAX_IDS = 2 ** 32;

/** Checks the options of a wait. */
function checkWaitOptions({ timeoutMs, signal, persistent = true } = {}) {
  if (signal !== undefined && typeof signal?.throwIfAborted !== 'function') {
    throw wrongType('signal must be an AbortSignal');
  }
  const limit = timeoutMs === Infinity ? undefined : timeoutMs;
  return {
    timeoutMs: toDuration('timeoutMs', limit, undefined, MAX_TIMEOUT_MS), signal, persistent,
  };
}

/** The running waits of a handle. */
class Waiters {
  #notifier;
  #running = new Map();
  #lastId = 0;
  #persistentCount = 0;
  #keepAliveTimer;

  /**
   * Waits for a condition. Resolves to true once `isMet` returns true, and to false if the timeout
   * elapsed.
   *
   * `watch(notifier, id)` requests one notification for the next change; the condition is then
   * checked again. It is also checked at the time that `dueMs` returns, if there is one.
   */
  async waitUntil({ watch, isMet, dueMs }, options) {
    const checked = checkWaitOptions(options);
    checked.signal?.throwIfAborted();
    if (isMet()) return true;
    if (checked.timeoutMs === 0) return false;
    const onNotify = (ids) => {
      for (const id of ids) this.#running.get(id)?.check();
    };
    this.#notifier ??= native(() => new binding.NativeNotifier(onNotify));
    return new Promise((resolve, reject) => {
      this.#add({ watch, isMet, dueMs }, checked, resolve, reject);
    });
  }

  #add({ watch, isMet, dueMs }, { timeoutMs, signal, persistent }, resolve, reject) {
    this.#lastId = (this.#lastId + 1) % MAX_IDS;
    const id = this.#lastId;
    let timeout;
    let dueTimer;
    const end = (settle, value) => {
      if (!this.#running.delete(id)) return;
      clearTimeout(timeout);
      clearTimeout(dueTimer);
      signal?.removeEventListener('abort', onAbort);
      this.#notifier.remove(id);
      if (persistent) this.#release();
      settle(value);
    };
    const onAbort = () => end(reject, signal.reason);
    const check = () => {
      try {
        // Watches before it checks, so that no change in between is missed. Replaces the previous
        // watch.
        this.#notifier.remove(id);
        native(() => watch(this.#notifier, id));
        if (isMet()) return end(resolve, true);
        clearTimeout(dueTimer);
        const due = dueMs?.();
        if (due === undefined) return undefined;
        dueTimer = setTimeout(check, Math.min(Math.max(due - Date.now(), 1), MAX_TIMEOUT_MS));
        return persistent ? undefined : dueTimer.unref();
      } catch (error) {
        return end(reject, error);
      }
    };
    this.#running.set(id, { check, fail: (error) => end(reject, error) });
    if (persistent) this.#keepAlive();
    signal?.addEventListener('abort', onAbort, { once: true });
    if (timeoutMs !== undefined) {
      timeout = setTimeout(() => end(resolve, false), timeoutMs);
      if (!persistent) timeout.unref();
    }
    check();
  }

  /** Checks all conditions again. */
  recheck() {
    for (const wait of [...this.#running.values()]) wait.check();
  }

  /** Rejects all waits, because the handle is being closed. */
  close(what) {
    for (const wait of [...this.#running.values()]) wait.fail(closed(what));
    this.#notifier?.close();
    this.#notifier = undefined;
  }

  /** Keeps the process running with a timer while there are persistent waits. */
  #keepAlive() {
    this.#persistentCount += 1;
    this.#keepAliveTimer ??= setInterval(() => {}, MAX_TIMEOUT_MS);
  }

  #release() {
    this.#persistentCount -= 1;
    if (this.#persistentCount > 0) return;
    clearInterval(this.#keepAliveTimer);
    this.#keepAliveTimer = undefined;
  }
}

/** Closes once. The first call returns the errors; further calls only wait until it is done. */
class CloseOnce {
  #running;

  run(close) {
    if (this.#running !== undefined) return this.#running.catch(() => {});
    this.#running = close();
    return this.#running;
  }
}

/**
 * The end of an asynchronous iterator. A generator queues `return` and `throw` after a pending
 * `next`, so a stream that is destroyed would wait for one more message, and take it.
 */
class Iteration {
  #controller = new AbortController();
  #signal;
  #isStopped = false;
  #onAbort = () => this.#controller.abort(this.#signal.reason);

  /** Returns the generator `create(iteration)`, whose `return` and `throw` first end its wait. */
  static of(create) {
    const iteration = new Iteration();
    const generator = create(iteration);
    for (const name of ['return', 'throw']) {
      const inherited = generator[name];
      generator[name] = (value) => {
        iteration.#isStopped = true;
        iteration.#controller.abort();
        return inherited.call(generator, value);
      };
    }
    return generator;
  }

  /** Returns the signal for the generator's waits, which follows the caller's `signal`. */
  begin(signal) {
    checkWaitOptions({ signal });
    signal?.throwIfAborted();
    signal?.addEventListener('abort', this.#onAbort);
    this.#signal = signal;
    return this.#controller.signal;
  }

  /** Throws the error, unless it means that the iterator was stopped or its handle closed. */
  rethrow(error) {
    if (this.#isStopped && error === this.#controller.signal.reason) return;
    endIfClosed(error);
  }

  end() {
    this.#signal?.removeEventListener('abort', this.#onAbort);
  }
}

/** Number of items after which an iteration over single items yields to the event loop. */
const ITEMS_PER_TURN = 256;

/**
 * Lets the event loop run. An iteration over existing items has to call this regularly: promises
 * alone do not let timers and I/O run.
 */
const yieldToEventLoop = () => nextTurn();

module.exports = { CloseOnce, ITEMS_PER_TURN, Iteration, Waiters, yieldToEventLoop };
