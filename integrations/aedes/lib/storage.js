'use strict';
// The store: packets in one queue of its log, and entries in its table.

const { setImmediate: nextTurn } = require('node:timers/promises');
const spanlog = require('spanlog');
const { failure, warn } = require('./errors');

/** A body is a line of JSON, followed by the payload. */
const TOPIC = 'packets';
const DEFAULT_OPTIONS = {
  segmentSize: '16MiB',
  queueFileSize: '1MB',
  prefault: '1MiB',
  keyIndex: false,
};
/** Only `trim` deletes segments, and only this process appends. */
const FIXED_OPTIONS = {
  retention: '365000d',
  deleteHours: 'never',
  forcedClean: false,
  shared: false,
  maxBody: '1GiB',
  onDamage: 'skip',
};

function encode({ payload = Buffer.alloc(0), ...packet }) {
  const isText = typeof payload === 'string' || undefined;
  const line = Buffer.from(`${JSON.stringify({ packet, isText })}\n`);
  return Buffer.concat([line, isText ? Buffer.from(payload) : payload]);
}

function decode(body) {
  const start = body.indexOf('\n') + 1;
  const { packet, isText } = JSON.parse(body.toString('utf8', 0, start));
  const payload = body.subarray(start);
  return Object.assign(packet, { payload: isText ? payload.toString() : payload });
}

class Storage {
  /** True if no disk was below the threshold `force` at the last measurement. */
  isFull = false;
  #nextMeasurement = 0;
  #updates = 0;
  /** The latest flush, and the number of updates that it covers: infinite until it starts. */
  #flush = { done: Promise.resolve(), updates: 0 };

  static async open(root, options) {
    const all = { ...DEFAULT_OPTIONS, ...options, ...FIXED_OPTIONS };
    return new Storage(await spanlog.openAsync(root, all));
  }

  constructor(store) {
    const { segmentSize, watermarks } = store.inspect();
    const { salvagedRecords, salvagedPath } = store.recovery();
    this.store = store;
    this.segmentSize = segmentSize;
    this.start = Number(watermarks.start);
    this.end = Number(watermarks.appended);
    /** The end of the queue when the store was opened. */
    this.recoveredOffset = Number(store.bounds(TOPIC)?.max ?? 0);
    if (salvagedRecords === 0) return;
    const message = `${salvagedRecords} records after a torn write were moved to ${salvagedPath}`;
    warn('recover the end of the log', failure('corrupt', message));
  }

  /** Refuses new data before the store does, so that wills and moved packets still fit. */
  admit() {
    if (this.isFull || this.end >= this.#nextMeasurement) {
      const hasSpace = (disk) => disk.takesSegments && ['none', 'clean'].includes(disk.pressure);
      this.isFull = !this.store.disks().some(hasSpace);
      this.#nextMeasurement = this.end + this.segmentSize / 16;
    }
    if (this.isFull) throw failure('full', 'disk usage is above the threshold "force"');
  }

  /** Returns the queue offset, and the growth of the log, which includes the table's changes. */
  append(packet) {
    const body = encode(packet);
    const limit = this.segmentSize / 2;
    if (body.length > limit) {
      throw failure('too_large', `the record has ${body.length} bytes, expected at most ${limit}`);
    }
    try {
      const { queueOffset, end } = this.store.append(TOPIC, body);
      const bytes = Number(end) - this.end;
      this.end += bytes;
      return { offset: Number(queueOffset), bytes };
    } catch (error) {
      this.isFull ||= error.code === 'SPANLOG_FULL';
      throw error;
    }
  }

  /** Returns a packet and its position. Throws `SPANLOG_CORRUPT` if the packet is lost. */
  read(offset) {
    const message = this.store.read(TOPIC, 0, offset, { maxMessages: 1 }).at(0);
    if (Number(message?.queueOffset) !== offset) {
      throw failure('corrupt', `the record at queue offset ${offset} is missing`);
    }
    return { packet: decode(message.body), position: Number(message.position) };
  }

  /**
   * Sets or removes entries atomically. Requires: the last one changes.
   *
   * aedes reorders messages if the persistence waits. `updateState` makes its changes at once but
   * rejects later, so this reads the outcome back, and completes the error before aedes sees it.
   */
  update(changes) {
    let error;
    this.store.updateState(new Map(changes)).catch(({ code, message }) =>
      Object.assign(error ?? {}, { code, message }));
    const [name, text] = changes.at(-1);
    if ((this.store.state(name)?.toString() ?? null) !== text) {
      error = failure('io', 'the table was not updated');
      throw error;
    }
    this.#updates++;
  }

  /** Makes all earlier changes durable. Calls share flushes, and settle in order. */
  flush() {
    if (this.#flush.updates < this.#updates) {
      const flush = { updates: Infinity };
      flush.done = this.#flushAfter(this.#flush.done, flush);
      this.#flush = flush;
    }
    return this.#flush.done;
  }

  async #flushAfter(previous, flush) {
    await previous.catch(() => {});
    await nextTurn();
    flush.updates = this.#updates;
    try {
      await this.store.flush();
    } catch (error) {
      // The store decides whether a later flush can succeed.
      flush.updates = 0;
      throw error;
    }
  }

  /** Deletes the first segment, once the records that replace its packets are durable. */
  async trim() {
    await this.flush();
    await this.store.trim(this.start + this.segmentSize);
    this.start += this.segmentSize;
  }

  async close() {
    await this.#flush.done.catch(() => {});
    await this.store.close();
  }
}

module.exports = { Storage };
