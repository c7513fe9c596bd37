'use strict';
// Record queues and their readers.

const { inspect } = require('node:util');
const binding = require('../binding');
const { allocateBlock } = require('./batch');
const { Batcher } = require('./batcher');
const { native, nativeAsync, toPublicError, wrongType } = require('./errors');
const { FIELDS, checkOptions } = require('./fields');
const { pickFields } = require('./json');
const { MAX_U32, parseReport, toInteger, toJson, toOffset } = require('./numbers');
const { checkString, optionsToJson, toPath } = require('./options');
const { RecordPacker } = require('./packing');
const { CloseOnce, ITEMS_PER_TURN, Iteration, Waiters, yieldToEventLoop } = require('./waiting');

/** Number of 64-bit values per row. `src/queue.rs` describes them. */
const COLUMNS = 4;

// Each record has this function as its own property, for the same reason as messages.
function recordToJSON() {
  return pickFields(this, ['number', 'position', 'end', 'body']);
}

/** A record in the block of memory with which it was popped. */
class QueueRecord {
  #block;
  #row;

  constructor(block, row) {
    if (block?.longs === undefined) throw wrongType('use QueueReader.pop to get records');
    this.#block = block;
    this.#row = row;
    this.toJSON = recordToJSON;
  }

  get number() {
    return this.#block.longs[this.#row];
  }

  get end() {
    return this.#block.longs[this.#row + 1];
  }

  get position() {
    return this.#block.longs[this.#row + 3];
  }

  get body() {
    const { bytes, words } = this.#block;
    const start = words[2 * this.#row + 4];
    return bytes.subarray(start, start + words[2 * this.#row + 5]);
  }

  text() {
    return this.body.toString();
  }

  json() {
    return JSON.parse(this.text());
  }

  [inspect.custom]() {
    const { number, position, end, body } = this;
    return { number, position, end, body };
  }
}

class QueueReader {
  #native;
  #name;
  #waiters;

  constructor(handle, name, waiters) {
    if (waiters === undefined) throw wrongType('use Queue.reader to get a reader');
    this.#native = handle;
    this.#name = name;
    this.#waiters = waiters;
  }

  get name() {
    return this.#name;
  }

  /** Calls `pop` and returns the records that the native module popped. */
  #records(pop) {
    try {
      const { count, bytes } = pop();
      const records = [];
      if (count === 0) return records;
      const block = allocateBlock(COLUMNS, count, bytes);
      this.#native.fill(block.longs, block.bytes);
      for (let row = 0; row < COLUMNS * count; row += COLUMNS) {
        records.push(new QueueRecord(block, row));
      }
      return records;
    } catch (error) {
      throw toPublicError(error);
    }
  }

  popManyNow(options) {
    const { maxRecords, maxBytes } = checkOptions('popManyNow', options, FIELDS.PopLimits);
    const records = toInteger('maxRecords', maxRecords, 256, MAX_U32, 1);
    const bytes = toInteger('maxBytes', maxBytes, 1 << 20, MAX_U32);
    return this.#records(() => this.#native.pop(records, bytes));
  }

  popNow() {
    return this.#records(() => this.#native.pop(1, 0))[0];
  }

  async popMany(options) {
    const { timeoutMs, signal, persistent, ...limits } =
      checkOptions('popMany', options, FIELDS.PopManyOptions);
    let records;
    const isMet = () => {
      records = this.popManyNow(limits);
      return records.length > 0;
    };
    const watch = (notifier, id) => this.#native.watch(notifier, id);
    await this.#waiters.waitUntil({ watch, isMet }, { timeoutMs, signal, persistent });
    return records;
  }

  async pop(options) {
    const checked = checkOptions('pop', options, FIELDS.WaitOptions);
    return (await this.popMany({ ...checked, maxRecords: 1 }))[0];
  }

  peek() {
    return this.#records(() => this.#native.peek())[0];
  }

  ackUpTo(record) {
    const end = record instanceof QueueRecord ? record.end : toOffset('record', record);
    native(() => this.#native.ackUpTo(end));
  }

  #call(method) {
    return parseReport(native(() => this.#native.call(method)));
  }

  rewind() {
    this.#call('rewind');
    this.#waiters.recheck();
  }

  stat() {
    return this.#call('stat');
  }

  skipDamaged() {
    return this.#call('skipDamaged');
  }

  records(options) {
    return Iteration.of((iteration) => this.#iterate(iteration, options));
  }

  async *#iterate(iteration, options) {
    const { signal: given, persistent } = checkOptions('records', options, FIELDS.IterationOptions);
    const signal = iteration.begin(given);
    try {
      for (let count = 1; ; count += 1) {
        if (count % ITEMS_PER_TURN === 0) await yieldToEventLoop();
        signal.throwIfAborted();
        yield this.popNow() ?? await this.pop({ signal, persistent });
      }
    } catch (error) {
      iteration.rethrow(error);
    } finally {
      iteration.end();
    }
  }

  [Symbol.asyncIterator]() {
    return this.records();
  }
}

class Queue {
  #native;
  #packer = new RecordPacker();
  #numbers = new BigUint64Array(1);
  #block;
  #pushPacked;
  #batcher;
  #waiters = new Waiters();
  #closing = new CloseOnce();

  constructor(handle) {
    if (!(handle instanceof binding.NativeQueue)) {
      throw wrongType('use openQueue(path) to open a queue');
    }
    this.#native = handle;
    const push = (...packed) => this.#native.pushAsync(...packed);
    this.#batcher = new Batcher(RecordPacker, push);
    this.#connect();
  }

  /** Gives the native module access to the packer's block, which may have been replaced. */
  #connect() {
    const { block } = this.#packer;
    this.#pushPacked = this.#native.pusher(block.bytes, block.words, this.#numbers);
    this.#block = block;
  }

  push(body) {
    this.#packer.begin();
    this.#packer.add(body);
    return this.#push(1);
  }

  pushMany(bodies) {
    this.#packer.begin();
    return this.#push(this.#packer.addAll(bodies));
  }

  /** Pushes the packed records and returns the position of their end. */
  #push(count) {
    if (this.#packer.block !== this.#block) this.#connect();
    try {
      this.#pushPacked(count);
    } catch (error) {
      throw toPublicError(error);
    }
    return this.#numbers[0];
  }

  async pushAsync(body) {
    return (await this.#batcher.add(body)).end;
  }

  async pushManyAsync(bodies) {
    return (await this.#batcher.addAll(bodies)).end;
  }

  reader(name = 'default') {
    checkString('name', name);
    return new QueueReader(native(() => this.#native.reader(name)), name, this.#waiters);
  }

  #call(method, args = {}) {
    const json = toJson(args);
    return parseReport(native(() => this.#native.call(method, json)));
  }

  async #callAsync(method, json = '{}') {
    return parseReport(await nativeAsync(() => this.#native.callAsync(method, json)));
  }

  options() {
    return JSON.parse(native(() => this.#native.call('options', '{}')));
  }

  async configure(options) {
    return this.#callAsync('configure', queueOptions('configure', options));
  }

  removeReader(name) {
    this.#call('removeReader', { name: checkString('name', name) });
    this.#waiters.recheck();
  }

  flush() {
    return this.#callAsync('flush');
  }

  stat() {
    return this.#call('stat');
  }

  verify() {
    return this.#callAsync('verify');
  }

  run() {
    return this.#call('run');
  }

  metricsText() {
    return this.#call('metricsText');
  }

  async waitSpace(options) {
    const watch = (notifier, id) => this.#native.watchSpace(notifier, id);
    const checked = checkOptions('waitSpace', options, FIELDS.WaitOptions);
    return this.#waiters.waitUntil({ watch, isMet: () => this.#call('hasSpace') }, checked);
  }

  recovery() {
    return this.#call('recovery');
  }

  get root() {
    return this.#call('root');
  }

  get token() {
    return native(() => this.#native.token());
  }

  close() {
    return this.#closing.run(async () => {
      this.#waiters.close('queue');
      await this.#batcher.settled();
      await nativeAsync(() => this.#native.close());
    });
  }

  [Symbol.dispose]() {
    this.#waiters.close('queue');
    native(() => this.#native.closeNow());
  }

  [Symbol.asyncDispose]() {
    return this.close();
  }
}

/** Checks the options of a queue and converts them to JSON. */
function queueOptions(call, options) {
  return optionsToJson(checkOptions(call, options, FIELDS.QueueOptions));
}

function openQueue(root, options) {
  const json = () => queueOptions('openQueue', options);
  return native(() => new Queue(binding.openQueue(toPath('root', root), json())));
}

function openQueueAsync(root, options) {
  return nativeAsync(async () => {
    const json = queueOptions('openQueueAsync', options);
    return new Queue(await binding.openQueueAsync(toPath('root', root), json));
  });
}

function attachQueue(token) {
  if (typeof token !== 'number') throw wrongType('token must be a number');
  return native(() => new Queue(binding.attachQueue(token)));
}

module.exports = { Queue, QueueReader, QueueRecord, attachQueue, openQueue, openQueueAsync };
