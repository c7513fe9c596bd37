'use strict';
// The messages of a read. Their bytes are in one block of memory, from which each message decodes
// its fields when they are accessed. `src/batch.rs` describes the layout of the rows.

const { inspect } = require('node:util');
const binding = require('../binding');
const { SpanlogError, native, wrongType } = require('./errors');
const { addToJson, pickFields } = require('./json');
const { parseReport } = require('./numbers');

/** Number of 64-bit values per row. */
const COLUMNS = 12;

/** The system flag for bodies that are stored compressed. */
const COMPRESSED = 1;

/** The statuses, in the order of `src/batch.rs`. */
const STATUSES = [
  'found', 'no_queue', 'empty', 'too_small', 'at_end', 'too_large', 'removed', 'no_match',
];

/** The fields of a message in JSON. */
const JSON_FIELDS = [
  'topic', 'queue', 'queueOffset', 'position', 'attempt', 'body', 'tags', 'keys', 'uniqueId',
  'properties', 'flag', 'sysFlag', 'bornMs', 'storeMs', 'bornHost', 'storeHost', 'reconsumeTimes',
  'preparedPosition', 'lease',
];

// Each message has this function as its own property, so that structuredClone and postMessage throw
// an error that quotes it. Otherwise they would return an object without fields, because they do
// not copy getters.
function messageToJSON() {
  // A message cannot be cloned or posted: send its fields instead.
  return pickFields(this, JSON_FIELDS);
}

function messagesToJSON() {
  return [...this];
}

/** A message, decoded from the block of its batch when its fields are accessed. */
class Message {
  #block;
  #row;
  #details;
  #decompressed;

  constructor(block, row) {
    if (block?.longs === undefined) throw wrongType('use Store.read to get messages');
    this.#block = block;
    this.#row = row;
    this.toJSON = messageToJSON;
  }

  get queueOffset() {
    return this.#block.longs[this.#row];
  }

  get position() {
    return this.#block.longs[this.#row + 1];
  }

  get bornMs() {
    return Number(this.#block.longs[this.#row + 2]);
  }

  get storeMs() {
    return Number(this.#block.longs[this.#row + 3]);
  }

  get queue() {
    return this.#block.words[2 * this.#row + 8];
  }

  get attempt() {
    return this.#block.words[2 * this.#row + 22];
  }

  get lease() {
    const { poll } = this.#block;
    return poll === undefined ? undefined : `${poll}:${this.queue}:${this.queueOffset}`;
  }

  get sysFlag() {
    return this.#block.words[2 * this.#row + 23] | 0;
  }

  get flag() {
    return this.#block.words[2 * this.#row + 9] | 0;
  }

  #bytes(column) {
    const { bytes, words } = this.#block;
    const start = words[2 * (this.#row + column)];
    return bytes.subarray(start, start + words[2 * (this.#row + column) + 1]);
  }

  #text(column) {
    const { bytes, words } = this.#block;
    const start = words[2 * (this.#row + column)];
    return bytes.utf8Slice(start, start + words[2 * (this.#row + column) + 1]);
  }

  #has(column) {
    return this.#block.longs[this.#row + column] !== 0n;
  }

  get record() {
    return this.#bytes(5);
  }

  get body() {
    if ((this.sysFlag & COMPRESSED) === 0) return this.storedBody;
    this.#decompressed ??= native(() => binding.body(this.record));
    return this.#decompressed;
  }

  get storedBody() {
    return this.#bytes(6);
  }

  get topic() {
    return this.#text(7);
  }

  get tags() {
    return this.#has(8) ? this.#text(8) : undefined;
  }

  get keys() {
    return this.#has(9) ? this.#text(9).split(' ').filter(Boolean) : [];
  }

  get uniqueId() {
    return this.#has(10) ? this.#text(10) : undefined;
  }

  /** The fields that are not in the row. */
  get #others() {
    this.#details ??= parseReport(binding.details(this.record));
    return this.#details;
  }

  get properties() {
    return Object.assign(Object.create(null), Object.fromEntries(this.#others.properties));
  }

  get reconsumeTimes() {
    return this.#others.reconsumeTimes;
  }

  get preparedPosition() {
    return this.#others.preparedPosition;
  }

  get bornHost() {
    return this.#others.bornHost;
  }

  get storeHost() {
    return this.#others.storeHost;
  }

  text() {
    return (this.sysFlag & COMPRESSED) === 0 ? this.#text(6) : this.body.toString();
  }

  json() {
    return JSON.parse(this.text());
  }

  [inspect.custom]() {
    const { topic, queue, queueOffset, position, tags, keys } = this;
    let body;
    try {
      ({ body } = this);
    } catch (error) {
      body = error;
    }
    return { topic, queue, queueOffset, position, tags, keys, body };
  }
}

/** A sequence of messages in one block. */
class Messages {
  #block;

  constructor(block, length) {
    if (length === undefined) throw wrongType('use Store.read to get messages');
    this.#block = block;
    Object.defineProperty(this, 'length', { value: length, enumerable: true });
    this.toJSON = messagesToJSON;
  }

  at(index) {
    const from = index < 0 ? index + this.length : index;
    if (!(Number.isInteger(from) && from >= 0 && from < this.length)) return undefined;
    return new Message(this.#block, from * COLUMNS);
  }

  map(callback) {
    return Array.from(this, callback);
  }

  filter(callback) {
    return [...this].filter(callback);
  }

  forEach(callback) {
    [...this].forEach(callback);
  }

  *[Symbol.iterator]() {
    for (let row = 0; row < this.length * COLUMNS; row += COLUMNS) {
      yield new Message(this.#block, row);
    }
  }

  [inspect.custom]() {
    const { toJSON, ...fields } = this;
    return { ...fields, messages: [...this] };
  }
}

/** The messages of one read or lookup. */
class Batch extends Messages {
  constructor({ status, next, bounds, error }, block, length) {
    super(block, length);
    this.status = status;
    this.next = next;
    this.bounds = bounds;
    if (error) this.error = error;
  }
}

/** The messages of one poll. */
class Delivery extends Messages {
  constructor({ missed, failures }, block, length) {
    super(block, length);
    this.missed = missed;
    this.failures = failures;
  }
}

/** Allocates a block of memory for `count` rows of `columns` values each, and `size` bytes. */
function allocateBlock(columns, count, size) {
  const rowBytes = 8 * columns * count;
  const memory = Buffer.allocUnsafeSlow(rowBytes + size).buffer;
  return {
    longs: new BigUint64Array(memory, 0, columns * count),
    words: new Uint32Array(memory, 0, 2 * columns * count),
    bytes: Buffer.from(memory, rowBytes, size),
    poll: undefined,
  };
}

/** Lets the native module write the messages that `source` holds to a new block. */
function takeMessages({ count, bytes: size }, source) {
  if (count === 0) return { count, errors: [], block: undefined };
  const block = allocateBlock(COLUMNS, count, size);
  const corrupt = source.fill(block.longs, block.bytes) ?? null;
  if (corrupt === null) return { count, errors: [], block };
  const { count: valid, errors } = JSON.parse(corrupt);
  return { count: valid, errors, block };
}

/** Creates the batch for a read or lookup. `numbers` describe it: see `src/batch.rs`. */
function createBatch(numbers, source) {
  const fields = {
    count: Number(numbers[0]),
    bytes: Number(numbers[1]),
    status: STATUSES[numbers[2]],
    next: numbers[3],
    bounds: addToJson({ min: numbers[4], max: numbers[5] }),
  };
  const { count, errors: [error], block } = takeMessages(fields, source);
  if (error) {
    const next = block.longs[COLUMNS * (count - 1)] + 1n;
    Object.assign(fields, { error: new SpanlogError(error), next });
  }
  return new Batch(fields, block, count);
}

/** Creates the message for a lookup by position. */
function createMessage(numbers, source) {
  return new Message(takeMessages({ count: 1, bytes: Number(numbers[1]) }, source).block, 0);
}

/** Creates the delivery for a poll. Corrupt messages become failures of their queues. */
function createDelivery(result, source) {
  const fields = parseReport(result);
  const { count, errors, block } = takeMessages(fields, source);
  // The leases of a poll differ only in their last two parts, the queue and the offset.
  if (block) block.poll = fields.lease.split(':', 2).join(':');
  const toFailure = ({ queue, ...error }) => ({ queue, error: new SpanlogError(error) });
  const failures = [...fields.failures, ...errors].map(toFailure);
  if (count === 0 && fields.missed.length === 0 && failures.length > 0) throw failures[0].error;
  return new Delivery({ missed: fields.missed, failures }, block, count);
}

module.exports = {
  Batch, Delivery, Message, allocateBlock, createBatch, createDelivery, createMessage,
};
