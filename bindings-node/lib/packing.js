'use strict';
// Encodes messages in one block of memory, which `src/scratch.rs` decodes. Passing the fields of a
// message as separate arguments takes longer than appending it.

const { isArrayBuffer, isUint8Array } = require('node:util').types;
const { MAX_I32, MAX_U32, MIN_I32, toDuration, toInteger, toOffset, toTime } = require('./numbers');
const { outOfRange, wrongType } = require('./errors');
const { FIELDS, checkAppendOptions, checkOptions } = require('./fields');

/** Number of 32-bit words of a message before the lengths of its keys and properties. */
const HEAD_WORDS = 21;

/** Blocks up to this size are reused. Larger ones are replaced after the call. */
const MAX_REUSED_BYTES = 4 << 20;
const INITIAL_BYTES = 64 << 10;

/** Strings up to this length are encoded in JavaScript, because calling utf8Write takes longer. */
const SHORT_TEXT = 24;

/** Length that stands for the topic and tags at the start of the block. */
const SAME = 2 ** 32 - 1;

const WORD = 2 ** 32;
const NONE = [];
const NO_OPTIONS = {};

/** A block of memory, viewed as bytes and as 32-bit words. */
class Block {
  constructor(size) {
    const memory = new ArrayBuffer(size);
    this.bytes = Buffer.from(memory);
    this.words = new Uint32Array(memory);
  }
}

function typeName(value) {
  return value === null ? 'null' : typeof value;
}

function checkString(name, value) {
  if (typeof value !== 'string') {
    throw wrongType(`${name} must be a string, not ${typeName(value)}`);
  }
  return value;
}

/** JSON would turn most other objects, such as a Map or a promise, into `{}`. */
function isPlainObject(value) {
  if (typeof value !== 'object' || value === null) return false;
  const prototype = Object.getPrototypeOf(value);
  // Each context has its own Object.prototype.
  return prototype === null || Object.getPrototypeOf(prototype) === null;
}

function toJsonBody(body, name) {
  try {
    return checkString('its JSON', JSON.stringify(body));
  } catch (error) {
    throw wrongType(`${name} cannot be converted to JSON: ${error?.message}`);
  }
}

/** Returns a body as a string or Uint8Array. */
function toBody(body, name = 'body') {
  if (typeof body === 'string' || isUint8Array(body)) return body;
  if (ArrayBuffer.isView(body)) {
    return new Uint8Array(body.buffer, body.byteOffset, body.byteLength);
  }
  if (isArrayBuffer(body)) return new Uint8Array(body);
  if (Array.isArray(body) || isPlainObject(body)) return toJsonBody(body, name);
  const expected = 'bytes, a string, a plain object or an array';
  throw wrongType(`${name} must be ${expected}, not ${typeName(body)}`);
}

function keysOf(message) {
  const { keys } = message;
  if (keys === undefined) return NONE;
  if (!Array.isArray(keys)) throw wrongType('keys must be an array of strings');
  return keys;
}

/** Returns the properties of a message as an array of alternating names and values. */
function propertiesOf(message) {
  const { properties } = message;
  if (properties === undefined) return NONE;
  if (typeof properties !== 'object' || properties === null || Array.isArray(properties)) {
    throw wrongType('properties must be an object of strings');
  }
  const pairs = [];
  for (const name in properties) {
    if (Object.hasOwn(properties, name)) pairs.push(name, properties[name]);
  }
  return pairs;
}

/** Returns the total length of strings, in UTF-16 code units. */
function totalLength(name, texts) {
  let length = 0;
  for (let i = 0; i < texts.length; i += 1) length += checkString(name, texts[i]).length;
  return length;
}

/** Returns an upper bound for the encoded length: a UTF-16 code unit takes at most 3 bytes. */
function maxBytes(body) {
  return typeof body === 'string' ? 3 * body.length : body.length;
}

/** Calls `add` for each item of the argument `name`, and returns their number. */
function addEach(name, items, add) {
  if (typeof items?.[Symbol.iterator] !== 'function' || typeof items === 'string') {
    throw wrongType(`${name} must be an array or another iterable`);
  }
  let count = 0;
  for (const item of items) {
    add(item);
    count += 1;
  }
  return count;
}

/** An item of `appendMany` that has fields of its own. */
class NewMessage {
  constructor(body, fields) {
    this.body = toBody(body);
    this.fields = checkOptions('NewMessage', fields, FIELDS.MessageFields);
  }
}

/** Base class for packers. Subclasses define `add` and `addAll`, which encode items. */
class Writer {
  constructor() {
    this.block = new Block(INITIAL_BYTES);
    this.begin();
  }

  /** Starts again at the beginning of the block. */
  begin() {
    this.at = 0;
    if (this.block.bytes.length > MAX_REUSED_BYTES) this.block = new Block(INITIAL_BYTES);
  }

  /** Reserves space for `size` more bytes. */
  reserve(size) {
    const needed = this.at + size;
    if (needed <= this.block.bytes.length) return;
    if (needed > MAX_U32) throw outOfRange('the messages take more than 4 GiB');
    const block = new Block(Math.min(2 ** Math.ceil(Math.log2(needed)), MAX_U32 - 3));
    block.bytes.set(this.block.bytes.subarray(0, this.at));
    this.block = block;
  }

  /** Writes a string at `at` and returns its length in bytes. */
  text(text, at) {
    const { bytes } = this.block;
    const { length } = text;
    if (length > SHORT_TEXT) return bytes.utf8Write(text, at);
    for (let i = 0; i < length; i += 1) {
      const unit = text.charCodeAt(i);
      if (unit > 0x7f) return bytes.utf8Write(text, at);
      bytes[at + i] = unit;
    }
    return length;
  }

  /** Writes a body at `at` and returns its length in bytes. */
  body(body, at) {
    if (typeof body === 'string') return this.text(body, at);
    this.block.bytes.set(body, at);
    return body.length;
  }

  /** Ends an item at `at`. The next one starts at a multiple of 4. */
  end(at) {
    this.at = ((at + 3) & ~3) >>> 0;
  }
}

/** Encodes records of a queue. */
class RecordPacker extends Writer {
  addAll(bodies) {
    return addEach('bodies', bodies, (body) => this.add(body));
  }

  add(record) {
    const body = toBody(record);
    this.reserve(maxBytes(body) + 8);
    const length = this.body(body, this.at + 4);
    this.block.words[this.at / 4] = length;
    this.end(this.at + 4 + length);
  }
}

/**
 * Encodes messages of a store. The block starts with the topic and tags of the first message. They
 * are kept for the next call, because most messages have the same ones as the message before.
 */
class Packer extends Writer {
  begin() {
    const { block } = this;
    super.begin();
    if (this.block !== block) this.topic = undefined;
  }

  /** Adds a message. `call` is the name of the public function, for errors. */
  add(call, topic, body, options = NO_OPTIONS) {
    checkAppendOptions(call, options);
    this.#write(topic, toBody(body), options);
  }

  /** Adds bodies and instances of `NewMessage`, and returns their number. */
  addAll(call, topic, messages, options) {
    const checked = checkOptions(call, options, FIELDS.AppendManyOptions);
    const { queue } = checked;
    return addEach('messages', messages, (item) => {
      if (item instanceof NewMessage) this.#write(topic, item.body, { ...item.fields, queue });
      else this.#write(topic, toBody(item), checked);
    });
  }

  #write(topic, body, message) {
    const { tags, bornHost, id } = message;
    const keys = keysOf(message);
    const properties = propertiesOf(message);
    let units = checkString('topic', topic).length;
    if (tags !== undefined) units += checkString('tags', tags).length;
    if (bornHost !== undefined) units += checkString('bornHost', bornHost).length;
    if (id !== undefined) units += checkString('id', id).length;
    units += totalLength('each of keys', keys) + totalLength('each of properties', properties);
    const lists = HEAD_WORDS + keys.length + properties.length;
    if (this.at === 0) this.#writeTopicAndTags(topic, tags);
    this.reserve(4 * lists + 3 * units + maxBytes(body) + 4);

    const { words } = this.block;
    const head = this.at / 4;
    this.#numbers(head, message);
    let at = this.at + 4 * lists;
    if (topic === this.topic && tags === this.tags) {
      words[head + 9] = SAME;
      words[head + 10] = SAME;
    } else {
      at = this.#topicAndTags(head + 9, topic, tags, at);
    }
    if (bornHost !== undefined) at += words[head + 11] = this.text(bornHost, at);
    if (id !== undefined) {
      const length = this.text(id, at);
      words[head + 20] = length + 1;
      at += length;
    }
    if (keys.length + properties.length > 0) {
      words[head + 12] = keys.length;
      words[head + 13] = properties.length / 2;
      at = this.#list(head + HEAD_WORDS, keys, at);
      at = this.#list(head + HEAD_WORDS + keys.length, properties, at);
    }
    at += words[head + 8] = this.body(body, at);
    this.end(at);
  }

  /** Writes topic and tags at the start of the block, unless they are still there. */
  #writeTopicAndTags(topic, tags) {
    if (topic !== this.topic || tags !== this.tags) {
      this.reserve(12 + 3 * (topic.length + (tags ?? '').length));
      this.end(this.#topicAndTags(0, topic, tags, 8));
      this.start = this.at;
      this.topic = topic;
      this.tags = tags;
    }
    this.at = this.start;
  }

  /** Writes the numeric fields of a message. */
  #numbers(head, message) {
    const { words } = this.block;
    const { queue, flag, sysFlag, reconsumeTimes, bornMs, preparedPosition } = message;
    for (let word = head; word < head + HEAD_WORDS; word += 1) words[word] = 0;
    if (queue !== undefined) words[head] = toInteger('queue', queue, 0, MAX_U32);
    if (flag !== undefined) words[head + 1] = toInteger('flag', flag, 0, MAX_I32, MIN_I32);
    if (sysFlag !== undefined) {
      words[head + 2] = toInteger('sysFlag', sysFlag, 0, MAX_I32, MIN_I32);
    }
    if (reconsumeTimes !== undefined) {
      words[head + 3] = toInteger('reconsumeTimes', reconsumeTimes, 0, MAX_I32, MIN_I32);
    }
    const { delayMs, deliverAtMs, ttlMs } = message;
    if (bornMs !== undefined) this.#wide(head + 4, toTime('bornMs', bornMs));
    if (delayMs !== undefined) this.#wide(head + 14, toDuration('delayMs', delayMs));
    if (deliverAtMs !== undefined) {
      this.#wide(head + 16, toTime('deliverAtMs', deliverAtMs, Math.ceil));
    }
    if (ttlMs !== undefined && ttlMs !== Infinity) {
      this.#wide(head + 18, toDuration('ttlMs', ttlMs, 0, Number.MAX_SAFE_INTEGER, 1));
    }
    if (preparedPosition !== undefined) {
      const position = toOffset('preparedPosition', preparedPosition);
      words[head + 6] = Number(position & 0xffff_ffffn);
      words[head + 7] = Number(position >> 32n);
    }
  }

  /** Writes a number of milliseconds as two words. */
  #wide(word, ms) {
    const { words } = this.block;
    words[word] = ms;
    words[word + 1] = ms / WORD;
  }

  /** Writes both strings from `start` on and their lengths at `word`. Returns the end. */
  #topicAndTags(word, topic, tags, start) {
    const { words } = this.block;
    const topicLength = this.text(topic, start);
    const tagsLength = tags === undefined ? 0 : this.text(tags, start + topicLength);
    words[word] = topicLength;
    // The length of the tags plus 1, or 0 if there are none.
    words[word + 1] = tags === undefined ? 0 : tagsLength + 1;
    return start + topicLength + tagsLength;
  }

  /** Writes strings from `start` on and their lengths from `word` on. Returns the end. */
  #list(word, texts, start) {
    const { words } = this.block;
    let at = start;
    for (let i = 0; i < texts.length; i += 1) at += words[word + i] = this.text(texts[i], at);
    return at;
  }
}

module.exports = { NewMessage, Packer, RecordPacker, toBody };
