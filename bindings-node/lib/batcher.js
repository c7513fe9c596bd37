'use strict';
// Appends and pushes in the background, in the order of the calls. Calls that are made while a
// batch is being written form the next batch and share a flush.

const { nativeAsync, SpanlogError } = require('./errors');
const { parseReport } = require('./numbers');

class Batcher {
  #Packer;
  #packer;
  #write;
  #queued = [];
  #running;

  /**
   * `Packer` encodes the messages. `write(bytes, words, count, atomic)` is a function of the native
   * module.
   */
  constructor(Packer, write) {
    this.#Packer = Packer;
    this.#packer = new Packer();
    this.#write = write;
  }

  /** Adds a message to the next batch. It takes the arguments of the packer's `add`. */
  add(...message) {
    if (this.#queued.length === 0) this.#packer.begin();
    this.#packer.add(...message);
    return new Promise((resolve, reject) => {
      this.#queued.push({ resolve, reject });
      // Starts in a microtask, so that all calls of the current function share a batch.
      this.#running ??= Promise.resolve().then(() => this.#run());
    });
  }

  /** Writes messages atomically, after those of earlier calls. See the packer's `addAll`. */
  async addAll(...messages) {
    const packer = new this.#Packer();
    const count = packer.addAll(...messages);
    await this.settled();
    const { bytes, words } = packer.block;
    return parseReport(await nativeAsync(() => this.#write(bytes, words, count, true)));
  }

  /** Waits until all messages added so far are written or have failed. */
  async settled() {
    while (this.#running !== undefined) await this.#running;
  }

  async #run() {
    while (this.#queued.length > 0) {
      const batch = this.#queued;
      const { bytes, words } = this.#packer.block;
      this.#queued = [];
      const { length } = batch;
      try {
        // The native module copies the block before it returns the promise.
        const write = () => this.#write(bytes, words, length, false);
        const results = parseReport(await nativeAsync(write));
        batch.forEach((call, index) => settle(call, results[index]));
      } catch (error) {
        for (const call of batch) call.reject(error);
      }
    }
    this.#running = undefined;
  }
}

function settle(call, result) {
  if (result.error === undefined) call.resolve(result);
  else call.reject(new SpanlogError(result.error));
}

module.exports = { Batcher };
