'use strict';
// The broker's state as rows: entries of the store's table, with an index in memory.
//
// A row has a table, a client id, a key and a value, and can share a packet in the log with other
// rows. Ids and topics can be longer than the store's keys, so entries are named by serial numbers,
// which also keep the order of a queue. The id is stored once, however long the queue is:
//
//   mqtt1/GROUP       [table, client id]
//   mqtt1/GROUP/ROW   [key, value, queue offset of the packet, its bytes in the log]

const { setImmediate: nextTurn } = require('node:timers/promises');
const { failure, warn } = require('./errors');

/** Contains the version of the format. */
const PREFIX = 'mqtt1/';
const SERIAL_LENGTH = 9;
/** Values are padded, so that a delivery needs no room in a full table or on a full disk. */
const VALUE_LENGTH = '[65535,true]'.length;
/** The location of a packet that was lost. */
const NOWHERE = { offset: null, bytes: 0 };
const STEP_BYTES = 64 << 10;
const RETRY_MS = 1000;
const NO_ROWS = new Map();

const groupOf = (name) => name.slice(0, PREFIX.length + SERIAL_LENGTH);

function toEntry({ name, key, value }, { offset, bytes }) {
  const padded = JSON.stringify(value).padEnd(VALUE_LENGTH);
  return [name, `[${JSON.stringify(key)},${padded},${offset},${bytes}]`];
}

class Tables {
  #storage;
  #tables = Object.fromEntries(
    ['retained', 'subscriptions', 'outgoing', 'incoming', 'wills', 'offline']
      .map((name) => [name, new Map()]),
  );
  #serial = 0;
  /** The records that have rows, in the order of the log. */
  #records = new Set();
  #liveBytes = 0;
  #reclaiming;
  #retryAt = 0;
  #isClosing = false;

  constructor(storage) {
    this.#storage = storage;
    const records = [...this.#load().values()].filter(({ offset }) => offset !== null);
    for (const record of records.sort((a, b) => a.offset - b.offset)) this.#place(record, record);
    // New packets will get the offsets of those that recovery has truncated.
    for (const record of records) if (record.offset >= storage.recoveredOffset) this.#read(record);
  }

  /** Indexes all entries, and returns their records by offset. */
  #load() {
    if (this.#storage.store.bounds('mqtt')) {
      throw failure('version', 'the store has its state in the topic mqtt, expected a table');
    }
    const groups = new Map();
    const records = new Map();
    for (const [name, text] of this.#storage.store.scanState()) {
      if (!name.startsWith(PREFIX)) {
        throw failure('version', `unsupported entry ${name}, expected the prefix ${PREFIX}`);
      }
      this.#serial = Math.max(this.#serial, parseInt(name.slice(-SERIAL_LENGTH), 36));
      const group = groups.get(groupOf(name));
      if (name === groupOf(name)) {
        groups.set(name, JSON.parse(text));
      } else if (group) {
        const [table, id] = group;
        const [key, value, offset, bytes] = JSON.parse(text);
        if (!records.has(offset)) records.set(offset, { offset, bytes, rows: new Set() });
        this.#index({ table, id, key, value, name }, records.get(offset));
      } else {
        warn('load an entry', failure('corrupt', `the client id of ${name} was lost`));
        this.#storage.update([[name, null]]);
      }
    }
    return records;
  }

  /** Returns a map from client ids to their rows. */
  clients(table) {
    return this.#tables[table];
  }

  /** Returns a map from keys to rows. A row has no `record` after it was removed. */
  rows(table, id) {
    return this.#tables[table].get(id) ?? NO_ROWS;
  }

  *all(table) {
    for (const rows of this.#tables[table].values()) yield* rows.values();
  }

  /** Returns the packet of a row, or nothing if it was lost. */
  packet(row) {
    return this.#read(row.record)?.packet;
  }

  #read(record) {
    try {
      return record.offset === null ? undefined : this.#storage.read(record.offset);
    } catch (error) {
      // Other errors can be temporary.
      if (error.code !== 'SPANLOG_CORRUPT') throw error;
      warn('read a message, which is lost', error);
      return this.#move(record, NOWHERE);
    }
  }

  /**
   * Atomically adds or replaces rows [table, id, key, value], at most one of each table and id.
   * A full disk refuses them if `isNew` is true.
   */
  put(list, packet, isNew = true) {
    // First, because a refused client may be the only one that still writes.
    this.#reclaimIfDue();
    if (isNew) this.#storage.admit();
    const location = packet ? this.#storage.append(packet) : NOWHERE;
    const changes = [];
    const rows = list.map(([table, id, key, value]) =>
      ({ table, id, key, value, name: this.#nameOf(table, id, key, changes) }));
    this.#storage.update([...changes, ...rows.map((row) => toEntry(row, location))]);
    const record = { rows: new Set() };
    this.#place(record, location);
    for (const row of rows) this.#index(row, record);
  }

  /** Adds the entry of the group to `changes` if the row is its first. */
  #nameOf(table, id, key, changes) {
    const rows = this.rows(table, id);
    if (rows.has(key)) return rows.get(key).name;
    const serial = (++this.#serial).toString(36).padStart(SERIAL_LENGTH, '0');
    if (rows.size === 0) changes.push([PREFIX + serial, JSON.stringify([table, id])]);
    return `${rows.group ?? PREFIX + serial}/${serial}`;
  }

  update(row, value) {
    this.#storage.update([toEntry({ ...row, value }, row.record)]);
    row.value = value;
  }

  /** Removes a row, if it exists. */
  remove(table, id, key) {
    const rows = this.rows(table, id);
    const row = rows.get(key);
    if (!row) return;
    const names = rows.size === 1 ? [rows.group, row.name] : [row.name];
    this.#storage.update(names.map((name) => [name, null]));
    this.#detach(row);
    rows.delete(key);
    if (rows.size === 0) this.#tables[table].delete(id);
    this.#reclaimIfDue();
  }

  clear(table, id) {
    for (const key of this.rows(table, id).keys()) this.remove(table, id, key);
  }

  #index(row, record) {
    const clients = this.#tables[row.table];
    const rows = clients.get(row.id) ?? Object.assign(new Map(), { group: groupOf(row.name) });
    clients.set(row.id, rows);
    if (rows.has(row.key)) this.#detach(rows.get(row.key));
    // The old object stays valid for the streams that refer to it.
    rows.set(row.key, Object.assign(rows.get(row.key) ?? row, { value: row.value, record }));
    record.rows.add(rows.get(row.key));
  }

  #detach(row) {
    row.record.rows.delete(row);
    if (row.record.rows.size === 0) this.#place(row.record, NOWHERE);
    row.record = undefined;
  }

  #place(record, { offset, bytes }) {
    if (this.#records.delete(record)) this.#liveBytes -= record.bytes;
    Object.assign(record, { offset, bytes });
    if (offset !== null) this.#records.add(record);
    this.#liveBytes += bytes;
  }

  #move(record, location) {
    this.#storage.update([...record.rows].map((row) => toEntry(row, location)));
    this.#place(record, location);
  }

  #reclaimIfDue() {
    const { start, end, isFull, segmentSize } = this.#storage;
    const allowed = Math.max(isFull ? this.#liveBytes / 16 : this.#liveBytes, segmentSize);
    if (this.#reclaiming || this.#isClosing || end - start - this.#liveBytes <= allowed) return;
    if (performance.now() < this.#retryAt) return;
    this.#reclaiming = nextTurn().then(() => this.#reclaim()).catch((error) => {
      this.#retryAt = performance.now() + RETRY_MS;
      warn('reclaim disk space', error);
    }).then(() => {
      this.#reclaiming = undefined;
      this.#reclaimIfDue();
    });
  }

  /** Moves the live packets of the first segment to the end of the log, and deletes it. */
  async #reclaim() {
    const storage = this.#storage;
    let budget = STEP_BYTES;
    for (const record of this.#records) {
      if (this.#isClosing) return;
      const found = this.#read(record);
      if (found?.position >= storage.start + storage.segmentSize) break;
      if (found) this.#move(record, storage.append(found.packet));
      budget -= record.bytes;
      if (budget > 0) continue;
      const before = storage.end;
      await nextTurn();
      // Writes at least as much as the clients did meanwhile, so that they cannot outrun it.
      budget = STEP_BYTES + storage.end - before;
    }
    await storage.trim();
  }

  async close() {
    this.#isClosing = true;
    await this.#reclaiming;
    await this.#storage.close();
  }
}

module.exports = { Tables };
