'use strict';
// Stores: appending, reading, waiting, cursors and administration.

const { isMap } = require('node:util/types');
const binding = require('../binding');
const { createBatch, createMessage } = require('./batch');
const { Batcher } = require('./batcher');
const { Cursor } = require('./cursor');
const { native, nativeAsync, toPublicError, wrongType } = require('./errors');
const { FIELDS, checkFields, checkOptions, fields } = require('./fields');
const { Receipt } = require('./json');
const {
  MAX_U32, MAX_U64, parseReport, toDuration, toInteger, toJson, toOffset, toSearchTime,
} = require('./numbers');
const { checkBoolean, checkString, optionsToJson, toDirectory, toPath } = require('./options');
const { Packer, toBody } = require('./packing');
const { checkName } = require('./topics');
const verification = require('./verification');
const { CloseOnce, Iteration, Waiters, yieldToEventLoop } = require('./waiting');

/** Converts a Map or an object to pairs of a key and bytes. `missing` replaces undefined. */
function toEntries(name, entries, missing) {
  if (typeof entries !== 'object' || entries === null || Array.isArray(entries)) {
    throw wrongType(`${name} must be a Map or an object`);
  }
  return Array.from(isMap(entries) ? entries : Object.entries(entries), ([key, given]) => {
    const value = given === undefined ? missing : given;
    return [checkName('key', key), value === null ? null : Buffer.from(toBody(value, 'value'))];
  });
}

/** Converts a receipt that the native module has passed as JSON. */
function toReceipt({ position, queueOffset, end, storeMs, isDuplicate }) {
  return new Receipt(position, queueOffset, end, storeMs, isDuplicate);
}

class Store {
  #native;
  #packer = new Packer();
  #numbers = new BigUint64Array(8);
  #block;
  #calls;
  #batcher;
  #waiters = new Waiters();
  #cursors = new Set();
  /** Resolves when the durable updates of the state have ended. */
  #stateFlushes;
  #closing = new CloseOnce();

  constructor(handle) {
    if (!(handle instanceof binding.NativeStore)) throw wrongType('use open(path) to open a store');
    this.#native = handle;
    this.#batcher = new Batcher(Packer, (...packed) => this.#native.appendDurable(...packed));
    this.#connect();
  }

  /** Gives the native module access to the packer's block, which may have been replaced. */
  #connect() {
    const { block } = this.#packer;
    if (block === this.#block) return;
    this.#calls = this.#native.calls(block.bytes, block.words, this.#numbers);
    this.#block = block;
  }

  append(topic, body, options) {
    this.#packer.begin();
    this.#packer.add('append', topic, body, options);
    return this.#append(1);
  }

  appendMany(topic, messages, options) {
    this.#packer.begin();
    return this.#append(this.#packer.addAll('appendMany', topic, messages, options));
  }

  /** Appends the packed messages and returns the receipt. */
  #append(count) {
    if (this.#packer.block !== this.#block) this.#connect();
    try {
      this.#calls.append(count);
    } catch (error) {
      throw toPublicError(error);
    }
    const numbers = this.#numbers;
    return new Receipt(numbers[0], numbers[1], numbers[2], Number(numbers[3]), numbers[4] === 1n);
  }

  async appendDurable(topic, body, options) {
    return toReceipt(await this.#batcher.add('appendDurable', topic, body, options));
  }

  async appendManyDurable(topic, messages, options) {
    return toReceipt(await this.#batcher.addAll('appendManyDurable', topic, messages, options));
  }

  async prepare(topic, body, options) {
    this.#packer.begin();
    this.#packer.add('prepare', topic, body, options);
    const { block: { bytes, words }, at } = this.#packer;
    const packed = [bytes.subarray(0, at), words.subarray(0, at / 4)];
    return JSON.parse(await nativeAsync(() => this.#native.prepare(...packed)));
  }

  async commit(id) {
    return this.#callAsync('commit', { id });
  }

  async rollback(id) {
    return this.#callAsync('rollback', { id });
  }

  /** Looks up messages. `create` creates the result: a batch or a message. */
  #find(method, args, create) {
    const json = toJson(args);
    try {
      this.#calls.find(method, json);
      return create(this.#numbers, this.#calls);
    } catch (error) {
      throw toPublicError(error);
    }
  }

  #call(method, args = {}) {
    const json = toJson(args);
    return parseReport(native(() => this.#native.call(method, json)));
  }

  /** The caller must be `async`, so that invalid arguments reject instead of throwing. */
  async #callAsync(method, args = {}) {
    const json = toJson(args);
    return parseReport(await nativeAsync(() => this.#native.callAsync(method, json)));
  }

  read(topic, queue, offset, options = {}) {
    const { tags, where, maxMessages, maxBytes, verify = true } =
      checkOptions('read', options, FIELDS.ReadOptions);
    checkString('topic', topic);
    if (tags !== undefined) checkString('tags', tags);
    if (where !== undefined) checkString('where', where);
    checkBoolean('verify', verify);
    const number = toInteger('queue', queue, 0, MAX_U32);
    const numbers = this.#numbers;
    numbers[0] = offset === undefined ? 0n : toOffset('offset', offset);
    numbers[1] = BigInt(toInteger('maxMessages', maxMessages, 256, MAX_U32));
    numbers[2] = BigInt(toInteger('maxBytes', maxBytes, 1 << 20));
    numbers[3] = verify ? 1n : 0n;
    numbers[4] = offset === undefined ? 0n : 1n;
    try {
      this.#calls.read(topic, number, tags, where);
      return createBatch(numbers, this.#calls);
    } catch (error) {
      throw toPublicError(error);
    }
  }

  *messages(topic, queue, offset = 0, options = {}) {
    const checked = checkOptions('messages', options, FIELDS.ReadOptions);
    for (let next = toOffset('offset', offset); ;) {
      const batch = this.read(topic, queue, next, checked);
      yield* batch;
      if (batch.next <= next) return;
      next = batch.next;
    }
  }

  get(position) {
    return this.#find('get', { position: toOffset('position', position) }, createMessage);
  }

  query(topic, key, options) {
    checkString('topic', topic);
    checkString('key', key);
    const args = { ...checkOptions('query', options, FIELDS.QueryOptions), topic, key };
    args.fromMs = toSearchTime('fromMs', args.fromMs);
    args.toMs = toSearchTime('toMs', args.toMs);
    return this.#find('query', args, createBatch);
  }

  findById(topic, id, options) {
    const { verify } = checkOptions('findById', options, FIELDS.FindByIdOptions);
    return this.#find('findById', { topic, id: checkString('id', id), verify }, createBatch);
  }

  offsetAt(topic, queue, options) {
    const checked = checkOptions('offsetAt', options, FIELDS.OffsetAtOptions);
    const number = toInteger('queue', queue, 0, MAX_U32);
    const timeMs = toSearchTime('timeMs', checked.timeMs);
    return this.#call('offsetAt', { ...checked, timeMs, topic, queue: number }).offset;
  }

  bounds(topic, queue = 0) {
    return this.#call('bounds', { topic, queue: toInteger('queue', queue, 0, MAX_U32) });
  }

  async setState(key, value, options) {
    checkOptions('setState', options, FIELDS.StateOptions);
    await this.updateState(new Map([[key, value]]), options);
  }

  async compareAndSetState(key, expected, value, options) {
    checkOptions('compareAndSetState', options, FIELDS.StateOptions);
    const condition = new Map([[key, expected]]);
    return this.updateState(new Map([[key, value]]), { ...options, expected: condition });
  }

  async updateState(changes, options) {
    const { expected = {}, ttlMs, durable = false } =
      checkOptions('updateState', options, FIELDS.UpdateStateOptions);
    checkBoolean('durable', durable);
    const ttl = ttlMs === Infinity ? undefined : toDuration('ttlMs', ttlMs);
    const update = [toEntries('changes', changes), toEntries('expected', expected, null), ttl];
    // Not in the thread pool, which could reorder changes and appends.
    const isApplied = native(() => this.#native.updateState(...update));
    if (isApplied && durable) {
      const flushed = this.flush();
      this.#stateFlushes = Promise.allSettled([this.#stateFlushes, flushed]).then(() => {});
      await flushed;
    }
    return isApplied;
  }

  state(key) {
    checkName('key', key);
    return native(() => this.#native.state(key)) ?? undefined;
  }

  scanState(prefix = '', options = {}) {
    const { after, maxEntries } = checkOptions('scanState', options, FIELDS.ScanStateOptions);
    checkName('prefix', prefix);
    if (after !== undefined) checkName('after', after);
    const limit = toInteger('maxEntries', maxEntries, MAX_U32, MAX_U32);
    return new Map(native(() => this.#native.scanState(prefix, after, limit)));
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

  async wait(topic, queue, offset = 0, options = {}) {
    checkString('topic', topic);
    const number = toInteger('queue', queue, 0, MAX_U32);
    const args = { topic, queue: number, from: toOffset('offset', offset) };
    const checked = checkOptions('wait', options, FIELDS.WaitOptions);
    return this.#waitUntil(args, [topic, number], checked);
  }

  async waitAppended(position, options) {
    const checked = checkOptions('waitAppended', options, FIELDS.WaitOptions);
    return this.#waitUntil({ from: toOffset('position', position) }, [], checked);
  }

  /** `watched` is the topic and queue to watch, or empty for the whole log. */
  #waitUntil(args, watched, options) {
    const watch = (notifier, id) => this.#native.watch(notifier, id, ...watched);
    const isMet = () => this.#call('isReadable', args);
    return this.#waiters.waitUntil({ watch, isMet }, options);
  }

  follow(topic, queue, offset = 0, options = {}) {
    return Iteration.of((iteration) => this.#follow(iteration, topic, queue, offset, options));
  }

  async *#follow(iteration, topic, queue, offset, options) {
    const { signal: given, persistent, ...limits } =
      checkOptions('follow', options, FIELDS.FollowOptions);
    let next = toOffset('offset', offset);
    const signal = iteration.begin(given);
    try {
      for (;;) {
        signal.throwIfAborted();
        const batch = this.read(topic, queue, next, limits);
        for (const message of batch) {
          yield message;
          signal.throwIfAborted();
        }
        if (batch.next > next) {
          next = batch.next;
          await yieldToEventLoop();
        } else {
          await this.wait(topic, queue, next, { signal, persistent });
        }
      }
    } catch (error) {
      iteration.rethrow(error);
    } finally {
      iteration.end();
    }
  }

  async cursor(topic, name, options) {
    checkString('topic', topic);
    checkString('name', name);
    const checked = { ...checkOptions('cursor', options, FIELDS.CursorOptions) };
    for (const time of ['visibilityMs', 'holdAgeMs']) {
      checked[time] = checked[time] === Infinity ? MAX_U64 : toDuration(time, checked[time]);
    }
    const json = toJson(checked);
    const handle = await nativeAsync(() => this.#native.cursor(topic, name, json));
    const append = (body, given) => this.append(topic, body, given);
    const onClose = (cursor) => this.#cursors.delete(cursor);
    const cursor = new Cursor(handle, { name, topic, waiters: this.#waiters, append, onClose });
    try {
      this.#call('root');
    } catch (error) {
      // The store was closed while the cursor was being opened.
      cursor[Symbol.dispose]();
      throw error;
    }
    this.#cursors.add(cursor);
    return cursor;
  }

  async verify(options) {
    const checked = checkOptions('verify', options, FIELDS.VerifyOptions);
    return verification.run(() => this.#native.verification(), checked);
  }

  refresh() {
    return this.#call('refresh');
  }

  run(task) {
    return this.#call('run', { task });
  }

  options() {
    return JSON.parse(native(() => this.#native.call('options', '{}')));
  }

  async configure(options) {
    const json = storeOptions('configure', options);
    return parseReport(await nativeAsync(() => this.#native.callAsync('configure', json)));
  }

  async addDirectory(directory) {
    checkFields('addDirectory', directory, FIELDS.Directory);
    return this.#callAsync('addDirectory', { directory: toDirectory(directory) });
  }

  async setUsage(path, usage) {
    const checked = checkOptions('setUsage', usage, FIELDS.Usage);
    return this.#callAsync('setUsage', { ...checked, path: toPath('path', path) });
  }

  // Generated from the operations (methods):

  async flush() {
    await this.#callAsync('flush');
  }

  async waitIndexed() {
    await this.#callAsync('waitIndexed');
  }

  delayed(topic, options) {
    const { maxMessages } = checkOptions('delayed', options, fields('maxMessages'));
    return this.#call('delayed', { topic, maxMessages });
  }

  async cancel(topic, key) {
    return this.#callAsync('cancel', { topic, key });
  }

  transactions(options) {
    const { minAgeMs, maxMessages } =
      checkOptions('transactions', options, fields('minAgeMs maxMessages'));
    return this.#call('transactions', {
      minAgeMs: minAgeMs === undefined ? null : toDuration('minAgeMs', minAgeMs),
      maxMessages,
    });
  }

  advanceClock(options) {
    const { timeMs } = checkOptions('advanceClock', options, fields('timeMs'));
    this.#call('advanceClock', { timeMs: toDuration('timeMs', timeMs) });
  }

  cursors() {
    return this.#call('cursors');
  }

  async deleteCursor(topic, name) {
    await this.#callAsync('deleteCursor', { topic, name });
  }

  jobCounts(topic, name) {
    return this.#call('jobCounts', { topic, name });
  }

  jobs(topic, name, state, options) {
    const { maxMessages } = checkOptions('jobs', options, fields('maxMessages'));
    return this.#call('jobs', { topic, name, state, maxMessages });
  }

  async purge(topic, name, state) {
    return this.#callAsync('purge', { topic, name, state });
  }

  async redrive(topic, name, options) {
    const { maxMessages } = checkOptions('redrive', options, fields('maxMessages'));
    return this.#callAsync('redrive', { topic, name, maxMessages });
  }

  watermarks() {
    return this.#call('watermarks');
  }

  disks() {
    return this.#call('disks');
  }

  segments() {
    return this.#call('segments');
  }

  topics() {
    return this.#call('topics');
  }

  queues() {
    return this.#call('queues');
  }

  losses() {
    return this.#call('losses');
  }

  inspect() {
    return this.#call('inspect');
  }

  metrics() {
    return this.#call('metrics');
  }

  async clean(options) {
    const { retentionMs } = checkOptions('clean', options, fields('retentionMs'));
    return this.#callAsync('clean', {
      retentionMs: retentionMs === undefined ? null : toDuration('retentionMs', retentionMs),
    });
  }

  planClean(options) {
    const { manual } = checkOptions('planClean', options, fields('manual'));
    return this.#call('planClean', { manual });
  }

  deletedSegments() {
    return this.#call('deletedSegments');
  }

  async setRole(path, role) {
    await this.#callAsync('setRole', { path: toPath('path', path), role });
  }

  async removeDirectory(path) {
    await this.#callAsync('removeDirectory', { path: toPath('path', path) });
  }

  async restore(backup) {
    return this.#callAsync('restore', { backup: toPath('backup', backup) });
  }

  async removeAndRestore(path, backup) {
    return this.#callAsync('removeAndRestore', {
      path: toPath('path', path),
      backup: toPath('backup', backup),
    });
  }

  async backup(path) {
    return this.#callAsync('backup', { path: toPath('path', path) });
  }

  async drain(path) {
    await this.#callAsync('drain', { path: toPath('path', path) });
  }

  planRebalance() {
    return this.#call('planRebalance');
  }

  async rebalance() {
    await this.#callAsync('rebalance');
  }

  moves() {
    return this.#call('moves');
  }

  async scrub() {
    return this.#callAsync('scrub');
  }

  scrubProgress() {
    return this.#call('scrubProgress');
  }

  async trim(before) {
    return BigInt(await this.#callAsync('trim', { before: toOffset('before', before) }));
  }

  async deleteTopic(topic, options) {
    const { force } = checkOptions('deleteTopic', options, fields('force'));
    await this.#callAsync('deleteTopic', { topic, force });
  }

  async setTopicLimits(topic, options) {
    const { retentionMs, quota } =
      checkOptions('setTopicLimits', options, fields('retentionMs quota'));
    await this.#callAsync('setTopicLimits', {
      topic,
      retentionMs: retentionMs === undefined ? null : toDuration('retentionMs', retentionMs),
      quota,
    });
  }

  async topicUsage(topic, options) {
    const { maxTopics } = checkOptions('topicUsage', options, fields('maxTopics'));
    return this.#callAsync('topicUsage', { topic, maxTopics });
  }

  async promote(options) {
    const { force } = checkOptions('promote', options, fields('force'));
    await this.#callAsync('promote', { force });
  }

  replication() {
    return this.#call('replication');
  }

  // End of the generated lines.

  close() {
    return this.#closing.run(async () => {
      this.#waiters.close('store');
      const cursors = await Promise.allSettled([...this.#cursors].map((cursor) => cursor.close()));
      await this.#batcher.settled();
      await this.#stateFlushes;
      await nativeAsync(() => this.#native.close());
      const failed = cursors.find(({ status }) => status === 'rejected');
      if (failed !== undefined) throw failed.reason;
    });
  }

  [Symbol.dispose]() {
    this.#waiters.close('store');
    try {
      for (const cursor of [...this.#cursors]) cursor[Symbol.dispose]();
    } finally {
      native(() => this.#native.closeNow());
    }
  }

  [Symbol.asyncDispose]() {
    return this.close();
  }
}

/** Checks the options of a store and converts them to JSON. */
function storeOptions(call, options) {
  return optionsToJson(checkOptions(call, options, FIELDS.Options));
}

function open(root, options) {
  return native(() => new Store(binding.open(toPath('root', root), storeOptions('open', options))));
}

function openAsync(root, options) {
  return nativeAsync(async () => {
    const json = storeOptions('openAsync', options);
    return new Store(await binding.openAsync(toPath('root', root), json));
  });
}

function attach(token) {
  if (typeof token !== 'number') throw wrongType('token must be a number');
  return native(() => new Store(binding.attach(token)));
}

function destroy(root, options) {
  return nativeAsync(() => binding.destroy(toPath('root', root), storeOptions('destroy', options)));
}

async function verify(root, options) {
  const { signal, onProgress, ...others } =
    checkOptions('verify', options, FIELDS.VerifyStoreOptions);
  const start = () => binding.verification(toPath('root', root), optionsToJson(others));
  return verification.run(start, { signal, onProgress });
}

module.exports = { Store, attach, destroy, open, openAsync, verify };
