'use strict';
// Runs the scenarios that all languages share. Their README.md describes the format.

const assert = require('node:assert/strict');
const fs = require('node:fs');
const path = require('node:path');
const { after, test } = require('node:test');
const spanlog = require('spanlog');
const { folder } = require('./folder');
const { SCENARIOS, SIGNATURES, camel } = require('./table');

const isObject = (value) => typeof value === 'object' && value !== null && !Array.isArray(value);

/** Converts an integer. Those above 2^53 are strings. */
const toInteger = (value) => (typeof value === 'string' ? BigInt(value) : value);

/** Fields that contain integers, even if they are strings. */
const INTEGERS = new Set(['from', 'position', 'max_messages', 'max_bytes', 'born_ms']);

/** Converts a body, given as a string, as `{ hex }`, or as `{ bytes, fill }`. */
function toBytes(body) {
  if (typeof body === 'string') return Buffer.from(body);
  if (body.hex !== undefined) return Buffer.from(body.hex, 'hex');
  return Buffer.alloc(body.bytes, body.fill);
}

/** Converts the names of fields to camel case. The package itself rejects invalid fields. */
function camelFields(object) {
  if (!isObject(object)) return object;
  return Object.fromEntries(Object.entries(object).map(([name, value]) => {
    if (name === 'properties' || name === 'keys') return [name, value];
    return [camel(name), INTEGERS.has(name) ? Number(value) : camelFields(value)];
  }));
}

/** Operations that do not need an open store. */
const NEED_NO_STORE = new Set(['open', 'destroy', 'verify']);

class World {
  constructor() {
    this.path = folder();
    this.stores = new Map();
    this.cursors = new Map();
    this.delivered = [];
    this.queues = new Map();
  }

  at(name) {
    return path.join(this.path, name);
  }

  relative(name) {
    return name.startsWith(this.path) ? path.relative(this.path, name) : name;
  }

  directory(directory) {
    if (typeof directory === 'string') return this.at(directory);
    return { ...camelFields(directory), path: this.at(directory.path) };
  }

  options({ directories, ...others } = {}) {
    const options = { background: false, ...camelFields(others) };
    if (directories) options.directories = directories.map((one) => this.directory(one));
    return options;
  }

  async step(step) {
    const { op, store: name = 'main', expect, error: expectedError } = step;
    if (FILES[op]) return FILES[op](this.at(step.path), step);
    assert.ok(OPERATIONS[op], `unknown operation ${op}`);
    const needsStore = !NEED_NO_STORE.has(op) && !op.startsWith('queue_');
    assert.ok(!needsStore || this.stores.has(name), `store ${name} is not open`);
    let result;
    try {
      result = await OPERATIONS[op](this, step, this.stores.get(name), name);
    } catch (error) {
      if (!expectedError || typeof error.code !== 'string') throw error;
      compare(expectedError, this.errorOf(error), 'error');
      return undefined;
    }
    assert.ok(!expectedError, 'the operation succeeded, expected an error');
    if (expect) compare(expect, result ?? {}, 'expect');
    return undefined;
  }

  errorOf(error) {
    assert.match(error.code, /^SPANLOG_[A-Z_]+$/);
    return {
      code: error.code.slice('SPANLOG_'.length).toLowerCase(),
      path: error.path && this.relative(error.path),
      offset: error.offset,
      limit: error.limit,
      topic: error.topic,
    };
  }
}

/** Compares a result. Objects may have more fields than expected, but arrays no more elements. */
function compare(expected, actual, at) {
  if (at.endsWith('body') && expected !== null && actual) {
    assert.ok(toBytes(expected).equals(actual), `${at}: wrong bytes`);
  } else if (Array.isArray(expected)) {
    assert.equal(actual.length, expected.length, `${at}: length`);
    expected.forEach((row, index) => compare(row, actual[index], `${at}[${index}]`));
  } else if (isObject(expected)) {
    for (const [name, value] of Object.entries(expected)) {
      compare(value, actual[name], `${at}.${name}`);
    }
  } else if (typeof actual === 'bigint' || typeof actual === 'number') {
    assert.equal(BigInt(actual), BigInt(toInteger(expected)), at);
  } else {
    assert.equal(actual ?? null, expected, at);
  }
}

/** Returns the arguments of an append. */
const toMessage = ({ topic, body, ...others }) => [topic, toBytes(body), camelFields(others)];

/** Returns the arguments of `appendMany`. */
function toMessages(messages) {
  const [{ topic, queue } = { topic: 'orders' }] = messages;
  if (messages.some((one) => one.topic !== topic || one.queue !== queue)) {
    // Node.js cannot express this mistake, because a call takes only one queue.
    throw new spanlog.SpanlogError({ kind: 'invalid', message: 'several queues' });
  }
  const items = messages.map(toMessage).map(([, body, fields]) =>
    new spanlog.NewMessage(body, { ...fields, queue: undefined }));
  return [topic, items, { queue }];
}

/** Returns the body of a message, or null if it cannot be decompressed. */
function bodyOf(message) {
  try {
    return message.body;
  } catch (error) {
    assert.equal(error.code, 'SPANLOG_CORRUPT');
    return null;
  }
}

/** Converts a message to the format of scenarios. */
const messageResult = (message) => ({
  topic: message.topic,
  queue: message.queue,
  queue_offset: message.queueOffset,
  position: message.position,
  body: bodyOf(message),
  stored_body: message.storedBody,
  tags: message.tags,
  keys: message.keys,
  properties: message.properties,
  unique_id: message.uniqueId,
  flag: message.flag,
  sys_flag: message.sysFlag,
  born_ms: message.bornMs,
  born_host: message.bornHost,
  store_ms: message.storeMs,
  reconsume_times: message.reconsumeTimes,
});

const receiptResult = ({ position, queueOffset, end, storeMs, isDuplicate }) =>
  ({ position, queue_offset: queueOffset, end, store_ms: storeMs, is_duplicate: isDuplicate });

/** Converts a batch to the format of scenarios. Throws if a message is corrupt. */
function batchResult(batch) {
  if (batch.error) throw batch.error;
  const { status, next, bounds } = batch;
  return { status, next, ...bounds, messages: [...batch].map(messageResult) };
}

/** Converts a report to the format of scenarios: snake case, and paths relative to the folder. */
function reportResult(world, report) {
  if (Array.isArray(report)) return report.map((row) => reportResult(world, row));
  if (typeof report !== 'object') return report;
  return Object.fromEntries(Object.entries(report).map(([name, value]) => [
    name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`),
    name === 'path' ? world.relative(value) : reportResult(world, value),
  ]));
}

const boundsResult = (bounds) => bounds ?? { none: true };

const FILES = {
  write_file(file, { bytes, parts = [] }) {
    fs.mkdirSync(path.dirname(file), { recursive: true });
    const content = Buffer.alloc(bytes);
    for (const { at, hex } of parts) content.write(hex, Number(at), 'hex');
    fs.writeFileSync(file, content);
  },
  patch_file(file, { at, hex }) {
    const descriptor = fs.openSync(file, 'r+');
    const bytes = Buffer.from(hex, 'hex');
    fs.writeSync(descriptor, bytes, 0, bytes.length, Number(at));
    fs.closeSync(descriptor);
  },
  remove_file: (file) => fs.rmSync(file),
};

const OPERATIONS = {
  open(world, { root, options }, _, name) {
    world.stores.set(name, spanlog.open(world.at(root), world.options(options)));
  },
  close: (world, step, store) => store.close(),
  destroy: (world, { root, options }) => spanlog.destroy(world.at(root), world.options(options)),
  async verify(world, { root, options }) {
    return reportResult(world, await spanlog.verify(world.at(root), world.options(options)));
  },
  append: (world, { message }, store) => receiptResult(store.append(...toMessage(message))),
  append_durable: async (world, { message }, store) =>
    receiptResult(await store.appendDurable(...toMessage(message))),
  append_many: (world, { messages }, store) =>
    receiptResult(store.appendMany(...toMessages(messages))),
  append_many_durable: async (world, { messages }, store) =>
    receiptResult(await store.appendManyDurable(...toMessages(messages))),
  prepare: async (world, { message }, store) => ({ id: await store.prepare(...toMessage(message)) }),
  commit: (world, { id }, store) => store.commit(id),
  rollback: (world, { id }, store) => store.rollback(id),
  refresh: (world, step, store) => ({ changed: store.refresh() }),
  run(world, { task, times = 1 }, store) {
    for (let i = 0; i < times; i += 1) store.run(task);
  },
  read(world, step, store) {
    const { topic, queue, from = 0, tags, where } = step;
    const { max_messages: maxMessages, max_bytes: maxBytes } = step;
    const options = { tags, where, maxMessages, maxBytes };
    return batchResult(store.read(topic, queue, toInteger(from), options));
  },
  read_filtered: (world, step, store) => OPERATIONS.read(world, step, store),
  read_where: (world, step, store) => OPERATIONS.read(world, step, store),
  query: (world, { topic, key, max_messages: maxMessages }, store) =>
    batchResult(store.query(topic, key, { maxMessages })),
  find_by_id: (world, { topic, id }, store) => batchResult(store.findById(topic, id)),
  offset_at: (world, { topic, queue, time_ms: timeMs, boundary }, store) =>
    ({ offset: store.offsetAt(topic, queue, { timeMs: Number(timeMs), boundary }) }),
  wait: async (world, { topic, queue, from, timeout_ms: timeoutMs }, store) =>
    ({ ready: await store.wait(topic, queue, toInteger(from), { timeoutMs }) }),
  get: (world, { position }, store) => messageResult(store.get(toInteger(position))),
  bounds: (world, { topic, queue }, store) => boundsResult(store.bounds(topic, queue)),
  recovery: (world, step, store) => reportResult(world, store.recovery()),
  set_usage(world, { path: name, used_bytes: usedBytes, available_bytes: availableBytes }, store) {
    const usage = usedBytes === undefined ? undefined : { usedBytes, availableBytes };
    return store.setUsage(world.at(name), usage);
  },
  add_directory: (world, { directory }, store) => store.addDirectory(world.directory(directory)),
};

/** Converts the target of a seek. */
function toSeek({ to, queue, offset, time_ms: timeMs }) {
  if (to !== undefined) return to;
  return timeMs === undefined ? { queue, offset: toInteger(offset) } : { timeMs: Number(timeMs) };
}

/** Returns the last delivered message with the step's queue, offset and attempt. */
const deliveredOf = (world, { queue, offset, attempt }) => world.delivered.findLast((one) =>
  one.queue === queue && one.queueOffset === BigInt(offset) &&
  one.attempt === (attempt ?? one.attempt));

const cursorOf = (world, { cursor = 'main' }) => world.cursors.get(cursor);

const CURSORS = {
  async open_cursor(world, { cursor = 'main', name, topic, options }, store) {
    world.cursors.set(cursor, await store.cursor(topic, name, camelFields(options)));
  },
  async poll(world, step) {
    const { max_messages: maxMessages, max_bytes: maxBytes, timeout_ms: timeoutMs = 0 } = step;
    const delivery = await cursorOf(world, step).poll({ maxMessages, maxBytes, timeoutMs });
    assert.deepEqual(delivery.failures, []);
    world.delivered.push(...delivery);
    return {
      messages: [...delivery].map((message) =>
        ({ ...messageResult(message), attempt: message.attempt })),
      missed: delivery.missed.map(({ queue, offsets }) =>
        ({ queue, from: offsets.start, to: offsets.end })),
    };
  },
  ack: (world, step) => cursorOf(world, step).ack(deliveredOf(world, step)),
  dead_letter: (world, step) =>
    cursorOf(world, step).deadLetter(deliveredOf(world, step), { reason: step.reason }),
  nack: (world, { delay_ms: delayMs, reason, ...step }) =>
    cursorOf(world, step).nack(deliveredOf(world, step), { delayMs, reason }),
  release: (world, step) => cursorOf(world, step).release(deliveredOf(world, step)),
  extend: (world, step) =>
    cursorOf(world, step).extend(deliveredOf(world, step), { timeMs: step.time_ms }),
  ack_up_to: (world, step) => cursorOf(world, step).ackUpTo(step.queue, toInteger(step.end)),
  flush_cursor: (world, step) => cursorOf(world, step).flush(),
  close_cursor: (world, step) => cursorOf(world, step).close(),
  seek: (world, step) => cursorOf(world, step).seek(toSeek(step)),
  lag: (world, step) => cursorOf(world, step).lag(),
  report: (world, step) => reportResult(world, cursorOf(world, step).report()),
};

const queueOf = (world, { handle = 'main' }) => world.queues.get(handle);
const readerOf = (world, step) => queueOf(world, step).reader(step.reader);
const recordsResult = (records) => ({
  records: records.map(({ body, number, position, end }) => ({ body, number, position, end })),
});

const QUEUES = {
  queue_open(world, { handle = 'main', root, options }) {
    const queueOptions = { background: false, ...camelFields(options ?? {}) };
    world.queues.set(handle, spanlog.openQueue(world.at(root), queueOptions));
  },
  queue_close: (world, step) => queueOf(world, step).close(),
  queue_flush: (world, step) => queueOf(world, step).flush(),
  queue_push: (world, step) => ({ end: queueOf(world, step).push(toBytes(step.body)) }),
  queue_push_many: (world, step) =>
    ({ end: queueOf(world, step).pushMany(step.bodies.map(toBytes)) }),
  async queue_pop(world, step) {
    const { max_messages: maxRecords, timeout_ms: timeoutMs = 0 } = step;
    return recordsResult(await readerOf(world, step).popMany({ maxRecords, timeoutMs }));
  },
  queue_peek(world, step) {
    const record = readerOf(world, step).peek();
    return recordsResult(record ? [record] : []);
  },
  queue_ack_up_to: (world, step) => readerOf(world, step).ackUpTo(toInteger(step.end)),
  queue_rewind: (world, step) => readerOf(world, step).rewind(),
  queue_remove_reader: (world, step) => queueOf(world, step).removeReader(step.reader),
  /** There is no function that only waits: pops a record and rewinds. */
  async queue_wait(world, step) {
    const reader = readerOf(world, step);
    if (reader.stat().unreadRecords > 0) return { ready: true };
    const record = await reader.pop({ timeoutMs: step.timeout_ms });
    if (record) reader.rewind();
    return { ready: record !== undefined };
  },
  queue_stat: (world, step) => queueOf(world, step).stat(),
  queue_run: (world, step) => queueOf(world, step).run(),
  queue_wait_space: async (world, step) =>
    ({ ready: await queueOf(world, step).waitSpace({ timeoutMs: 0 }) }),
};

const toValue = (body) => (body === undefined ? null : toBytes(body));
const toEntries = (list = []) => new Map(list.map(({ key, body }) => [key, toValue(body)]));

const HOSTING = {
  set_state: (world, { key, body }, store) => store.setState(key, toValue(body)),
  compare_and_set_state: async (world, { key, expected, body }, store) =>
    ({ applied: await store.compareAndSetState(key, toValue(expected), toValue(body)) }),
  update_state: async (world, { changes, expected, ttl_ms: ttlMs, durable }, store) => {
    const options = { expected: toEntries(expected), ttlMs, durable };
    return { applied: await store.updateState(toEntries(changes), options) };
  },
  scan_state: (world, { prefix, after: last, max_entries: maxEntries }, store) => {
    const found = store.scanState(prefix, { after: last, maxEntries });
    return { entries: Array.from(found, ([key, body]) => ({ key, body })) };
  },
  state: (world, { key }, store) => ({ body: store.state(key) }),
  escape_topic: (world, { name }) => ({ topic: spanlog.escapeTopic(name) }),
  unescape_topic: (world, { topic }) => ({ name: spanlog.unescapeTopic(topic) }),
  wait_space: async (world, step, store) => ({ ready: await store.waitSpace({ timeoutMs: 0 }) }),
};

/** Converts an argument of a type in the table of operations. */
function toArgument(world, type, value) {
  if (value === undefined) return undefined;
  if (type === '&Path') return world.at(value);
  return ['u64', 'Position', 'QueueOffset'].includes(type) ? toInteger(value) : value;
}

/** Calls a method of the table of operations. Named arguments and durations are options. */
async function operationOfTable(world, step, store) {
  const { arguments: rows, result } = SIGNATURES[step.op];
  const value = (row) => toArgument(world, row.type, step[row.field]);
  const options = rows.filter((row) => row.named || row.type === 'Duration');
  const args = rows.filter((row) => !options.includes(row)).map(value);
  if (options.length > 0) {
    args.push(Object.fromEntries(options.map((row) => [camel(row.field), value(row)])));
  }
  const found = reportResult(world, await store[camel(step.op)](...args));
  return result === null ? found : { [result]: found };
}

Object.assign(OPERATIONS, CURSORS, QUEUES, HOSTING);
for (const name of Object.keys(SIGNATURES)) OPERATIONS[name] = operationOfTable;

const worlds = [];
after(() => Promise.all(worlds.flatMap(({ stores, queues }) =>
  [...stores.values(), ...queues.values()].map((handle) => handle.close()))));

async function run(scenario) {
  const world = new World();
  worlds.push(world);
  for (const [number, step] of scenario.steps.entries()) {
    try {
      await world.step(step);
    } catch (error) {
      const text = JSON.stringify(step).slice(0, 500);
      throw new Error(`step ${number}: ${text}: ${error.message}`, { cause: error });
    }
  }
}

for (const file of fs.readdirSync(SCENARIOS).filter((name) => name.endsWith('.json')).sort()) {
  const scenario = JSON.parse(fs.readFileSync(path.join(SCENARIOS, file), 'utf8'));
  const name = path.basename(file, '.json');
  test(`scenario ${name}`, () => run(scenario));
}

test('wrong expectations and unknown operations fail', async () => {
  const open = { op: 'open', root: 's' };
  const append = (more) =>
    ({ op: 'append', message: { topic: 't', queue: 0, body: 'b' }, ...more });
  await run({ steps: [open, append({ expect: { queue_offset: 0 } })] });
  const wrong = [
    append({ expect: { queue_offset: 1 } }),
    append({ expect: { offset: 0 } }),
    append({ error: { code: 'invalid' } }),
    { op: 'fly' },
  ];
  for (const step of wrong) {
    await assert.rejects(run({ steps: [open, step] }), /^Error: step 1: /, JSON.stringify(step));
  }
});
