'use strict';
// A clock that advances only while the process is idle. Many tests of aedes allow 1 or 10 ms for a
// result. With this clock, the order of events does not depend on the processor or the disk.

const promises = require('node:timers/promises');

const timers = new Set();
const operations = [];
const driver = setInterval(step, 1).unref();
let now = Date.now();

class Timer {
  isReferenced = true;

  constructor(repeats, callback, ms, ...args) {
    Object.assign(this, { repeats, run: () => callback(...args), ms: Math.max(ms || 1, 1) });
    this.refresh();
  }

  refresh() {
    this.due = now + this.ms;
    timers.add(this);
    driver.ref();
    return this;
  }

  unref() {
    this.isReferenced = false;
    return this;
  }
}

/** Completes one operation, or runs one timer, or advances the clock. */
function step() {
  if (/Immediate|Req|ConnectWrap/.test(process.getActiveResourcesInfo().join())) return;
  const timer = [...timers].find(({ due }) => due <= now);
  if (operations.length > 0) {
    if (operations[0].complete) operations.shift().complete();
  } else if (timer) {
    timers.delete(timer);
    if (timer.repeats) timer.refresh();
    timer.run();
  } else {
    now += 1;
    if (![...timers].some(({ isReferenced }) => isReferenced)) driver.unref();
  }
}

/** Stops the clock during each call of an asynchronous method, which completes when idle. */
function stopClockDuring(object, name) {
  const method = object[name];
  object[name] = function call(...args) {
    const [operation, result] = [{}, method.apply(this, args)];
    operations.push(operation);
    driver.ref();
    return new Promise((resolve) => {
      Promise.allSettled([result]).then(() => { operation.complete = () => resolve(result); });
    });
  };
}

Date.now = () => now;
globalThis.setTimeout = (...args) => new Timer(false, ...args);
globalThis.setInterval = (...args) => new Timer(true, ...args);
globalThis.clearTimeout = (timer) => timers.delete(timer);
globalThis.clearInterval = globalThis.clearTimeout;
promises.setTimeout = (ms, value) => new Promise((resolve) => new Timer(false, resolve, ms, value));

module.exports = { stopClockDuring };
