'use strict';
// The broker's state as rows in memory, whose packets stay in the journal.
//
// A row is [table, client id, key, value]. A change is one record, so it is atomic. It can `remove`
// rows, `update` their values, and `put` rows, which then share its `packet`.
//
// A snapshot puts all rows again, oldest first and between other changes. That leaves the state as
// it is, so a snapshot can stop at any point.

const { setImmediate: nextTurn } = require('node:timers/promises');
const { warn } = require('./errors');

const STEP_BYTES = 64 << 10;
const RETRY_MS = 1000;
const NO_ROWS = new Map();

class Tables {
  #journal;
  #tables = Object.fromEntries(
    ['retained', 'subscriptions', 'outgoing', 'incoming', 'wills'].map((name) => [name, new Map()]),
  );
  /** The records that have rows, in the order of the log. */
  #records = new Set();
  #liveBytes = 0;
  #logBytes = 0;
  #snapshot;
  #retryAt = 0;
  #isClosing = false;

  constructor(journal) {
    this.#journal = journal;
    journal.replay((change, location) => this.#apply(change, location));
    // An incomplete snapshot leaves the oldest messages at the end of the log.
    for (const [id, rows] of this.#tables.outgoing) {
      const sorted = [...rows].sort(([, a], [, b]) => a.value.order - b.value.order);
      this.#tables.outgoing.set(id, new Map(sorted));
    }
  }

  /** Returns a map from client ids to their rows. */
  clients(table) {
    return this.#tables[table];
  }

  /** Returns a map from keys to rows. */
  rows(table, id) {
    return this.#tables[table].get(id) ?? NO_ROWS;
  }

  *all(table) {
    for (const rows of this.#tables[table].values()) yield* rows.values();
  }

  packet(row) {
    return this.#journal.readPacket(row.record);
  }

  /** Appends and applies a change. After an error, nothing has changed. */
  write(change, isNew = change.put !== undefined) {
    try {
      this.#apply(change, this.#journal.append(change, isNew));
    } finally {
      this.#snapshotIfDue();
    }
  }

  /** Removes a row, if it exists. */
  remove(table, id, key) {
    if (this.rows(table, id).has(key)) this.write({ remove: [[table, id, key]] });
  }

  /** Removes a row only from memory. It can exist again after a replay. */
  forget(table, id, key) {
    const rows = this.rows(table, id);
    if (!rows.has(key)) return;
    this.#detach(rows.get(key));
    rows.delete(key);
    if (rows.size === 0) this.#tables[table].delete(id);
  }

  #apply({ remove = [], update = [], put = [] }, { position, offset, bytes }) {
    this.#logBytes += bytes;
    for (const row of remove) this.forget(...row);
    for (const [table, id, key, value] of update) {
      // In a replay, the row is missing until its snapshot, which includes this update.
      const row = this.rows(table, id).get(key);
      if (row) Object.assign(row.value, value);
    }
    if (put.length === 0) return;
    const record = { position, offset, bytes, rows: new Set() };
    this.#records.add(record);
    this.#liveBytes += bytes;
    for (const row of put) this.#put(record, ...row);
  }

  #put(record, table, id, key, value) {
    const clients = this.#tables[table];
    if (!clients.has(id)) clients.set(id, new Map());
    const rows = clients.get(id);
    if (rows.has(key)) this.#detach(rows.get(key));
    else rows.set(key, { table, id, key, value, record });
    record.rows.add(Object.assign(rows.get(key), { value, record }));
  }

  #detach(row) {
    const { record } = row;
    row.record = undefined;
    record.rows.delete(row);
    if (record.rows.size > 0) return;
    this.#records.delete(record);
    this.#liveBytes -= record.bytes;
  }

  #snapshotIfDue() {
    const { isFull, segmentSize } = this.#journal;
    const allowed = Math.max(isFull ? this.#liveBytes / 16 : this.#liveBytes, segmentSize);
    if (this.#snapshot || this.#isClosing || this.#logBytes - this.#liveBytes <= allowed) return;
    if (performance.now() < this.#retryAt) return;
    this.#snapshot = this.#writeSnapshot().catch((error) => {
      this.#retryAt = performance.now() + RETRY_MS;
      warn('write a snapshot', error);
    }).then(() => {
      this.#snapshot = undefined;
      this.#snapshotIfDue();
    });
  }

  /** Trims after each segment, so that a snapshot of any size needs little free space. */
  async #writeSnapshot() {
    const { end, segmentSize } = this.#journal;
    const replacedBytes = this.#logBytes;
    let [budget, trimmed] = [0, 0];
    for (const record of this.#records) {
      if (record.offset >= end.offset) break;
      if (this.#isClosing) return;
      const before = this.#logBytes;
      if (record.position - trimmed >= segmentSize) {
        await this.#journal.trim(record);
        trimmed = record.position;
      } else if (budget <= 0) {
        await nextTurn();
        budget = STEP_BYTES;
      }
      // Writes at least as much as the clients did meanwhile, so that they cannot outrun it.
      budget += this.#logBytes - before - record.bytes;
      if (record.rows.size > 0) this.#rewrite(record);
    }
    await this.#journal.trim(end);
    this.#logBytes -= replacedBytes;
  }

  #rewrite(record) {
    const put = [...record.rows].map(({ table, id, key, value }) => [table, id, key, value]);
    const change = { packet: this.#journal.readPacket(record), put };
    this.#apply(change, this.#journal.append(change, false));
  }

  async close() {
    this.#isClosing = true;
    await this.#snapshot;
    await this.#journal.close();
  }
}

module.exports = { Tables };
