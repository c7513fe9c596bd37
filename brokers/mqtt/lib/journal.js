'use strict';
// The log of changes: one queue of a store. A body is a line of JSON, followed by the payload.

const { setImmediate: nextTurn } = require('node:timers/promises');
const spanlog = require('spanlog');
const { failure } = require('./errors');

const TOPIC = 'mqtt';
/** The flag of each record. */
const FORMAT_VERSION = 1;
/** Key of the state: the range of queue offsets without which a replay is incomplete. */
const REQUIRED = 'mqtt/required';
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
};

function encode({ packet, ...change }) {
  if (packet === undefined) return Buffer.from(`${JSON.stringify(change)}\n`);
  const { payload = Buffer.alloc(0), ...fields } = packet;
  const isText = typeof payload === 'string' || undefined;
  const line = Buffer.from(`${JSON.stringify({ packet: fields, isText, ...change })}\n`);
  return Buffer.concat([line, isText ? Buffer.from(payload) : payload]);
}

function decode({ body, flag }) {
  if (flag !== FORMAT_VERSION) {
    throw failure('version', `unsupported MQTT record format ${flag}, expected ${FORMAT_VERSION}`);
  }
  const start = body.indexOf('\n') + 1;
  const change = JSON.parse(body.toString('utf8', 0, start));
  const payload = body.subarray(start);
  if (change.packet) change.packet.payload = change.isText ? payload.toString() : payload;
  return change;
}

class Journal {
  /** Position and queue offset after the last record. */
  end;
  /** True if no disk was below the threshold `force` at the last measurement. */
  isFull = false;
  #nextMeasurement = 0;
  /** The latest flush, and the queue offset that it covers: infinite until it starts. */
  #flush = { done: Promise.resolve(), offset: 0 };

  static async open(root, options) {
    const all = { ...DEFAULT_OPTIONS, ...options, ...FIXED_OPTIONS };
    return new Journal(await spanlog.openAsync(root, all));
  }

  constructor(store) {
    const { segmentSize, watermarks } = store.inspect();
    const offset = Number(store.bounds(TOPIC)?.max ?? 0);
    this.store = store;
    this.segmentSize = segmentSize;
    this.end = { position: Number(watermarks.appended), offset };
  }

  /** Calls `apply` with each change since the last trim, and with its location. */
  replay(apply) {
    let [offset, end] = JSON.parse(this.store.state(REQUIRED) ?? '[0, 0]');
    while (offset < Math.max(end, this.end.offset)) {
      const first = offset;
      for (const message of this.store.read(TOPIC, 0, offset)) {
        if (Number(message.queueOffset) !== offset) break;
        const position = Number(message.position);
        apply(decode(message), { position, offset: offset++, bytes: message.record.length });
      }
      if (offset === first) throw failure('gone', `the MQTT record at offset ${offset} is missing`);
    }
  }

  /** Appends a change and returns its location. `isNew` is true if the change adds data. */
  append(change, isNew) {
    const body = encode(change);
    if (this.end.position >= this.#nextMeasurement || (isNew && this.isFull)) this.#measure();
    if (isNew) this.#admit(body.length);
    const receipt = this.#appendBody(body);
    const [position, offset] = [Number(receipt.position), Number(receipt.queueOffset)];
    this.end = { position: Number(receipt.end), offset: offset + 1 };
    return { position, offset, bytes: this.end.position - position };
  }

  #appendBody(body) {
    try {
      return this.store.append({ topic: TOPIC, flag: FORMAT_VERSION, body });
    } catch (error) {
      this.isFull ||= error.code === 'SPANLOG_FULL';
      throw error;
    }
  }

  #measure() {
    const hasSpace = (disk) => disk.takesSegments && ['none', 'clean'].includes(disk.pressure);
    this.isFull = !this.store.disks().some(hasSpace);
    this.#nextMeasurement = this.end.position + this.segmentSize / 16;
  }

  /** Refuses new data before the store does, so that acknowledgements and snapshots still fit. */
  #admit(bytes) {
    const limit = this.segmentSize / 2;
    if (bytes > limit) {
      throw failure('too_large', `the record has ${bytes} bytes, expected at most ${limit}`);
    }
    if (this.isFull) throw failure('full', 'disk usage is above the threshold "force"');
  }

  readPacket({ position }) {
    return decode(this.store.get(position)).packet;
  }

  /** Makes all earlier changes durable. Calls share flushes, and settle in order. */
  flush() {
    if (this.#flush.offset < this.end.offset) {
      const flush = { offset: Infinity };
      flush.done = this.#flushAfter(this.#flush.done, flush);
      this.#flush = flush;
    }
    return this.#flush.done;
  }

  async #flushAfter(previous, flush) {
    await previous.catch(() => {});
    await nextTurn();
    flush.offset = this.end.offset;
    try {
      await this.store.flush();
    } catch (error) {
      // The store decides whether a later flush can succeed.
      flush.offset = 0;
      throw error;
    }
  }

  /** Deletes the records before a location, once those that replace them are durable. */
  async trim({ position, offset }) {
    const required = JSON.stringify([offset, this.end.offset]);
    await this.flush();
    await this.store.setState(REQUIRED, required, { durable: true });
    await this.store.trim(position);
  }

  async close() {
    await this.#flush.done.catch(() => {});
    await this.store.close();
  }
}

module.exports = { Journal };
