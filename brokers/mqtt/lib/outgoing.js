'use strict';
// The queues of persistent sessions: messages that their clients have not acknowledged.

const { randomUUID } = require('node:crypto');
const { setImmediate: nextTurn } = require('node:timers/promises');
const Packet = require('aedes-packet');
const { failure } = require('./errors');

const TABLE = 'outgoing';
const MAX_MESSAGE_ID = 65535;

/** aedes identifies a message by its broker and counter until it has a message id. */
const keyOf = (packet) => `${packet.brokerCounter}@${packet.brokerId}`;

class Outgoing {
  /** The highest `brokerCounter` that was queued when the store was opened. */
  maxCounter = 0;
  #tables;
  #limits;
  #order = 0;
  /** For each queue, its rows by message id, and the last id that replaced one in use. */
  #inFlight = new WeakMap();
  /** For each client, the rows that were sent while it was connecting. */
  #sentEarly = new WeakMap();

  constructor(tables, limits) {
    this.#tables = tables;
    this.#limits = limits;
    for (const row of tables.all(TABLE)) {
      const { order, messageId } = row.value;
      this.#order = Math.max(this.#order, order);
      this.maxCounter = Math.max(this.maxCounter, parseInt(row.key, 10));
      if (messageId !== undefined) this.#sent(row.id).rows.set(messageId, row);
    }
  }

  #queue(id) {
    return this.#tables.rows(TABLE, id);
  }

  #sent(id) {
    const queue = this.#queue(id);
    if (!this.#inFlight.has(queue)) this.#inFlight.set(queue, { rows: new Map(), lastId: 0 });
    return this.#inFlight.get(queue);
  }

  /** Queues a message once for each client, and puts `otherRows` in the same record. */
  enqueue(subscriptions, original, otherRows) {
    const matches = new Map();
    for (const { clientId } of subscriptions) {
      matches.set(clientId, (matches.get(clientId) ?? 0) + 1);
    }
    const packet = new Packet(original);
    let key = keyOf(packet);
    // A program can publish a packet that it has received, with the same counter.
    if (subscriptions.some(({ clientId }) => this.#queue(clientId).has(key))) {
      key = keyOf(Object.assign(packet, { brokerId: randomUUID() }));
    }
    const order = ++this.#order;
    const put = [...otherRows];
    for (const [id, count] of matches) {
      this.#checkLimit(id);
      put.push([TABLE, id, key, { order, matches: count }]);
    }
    if (put.length > 0) this.#tables.write({ packet, put });
    for (const id of matches.keys()) this.#dropExcess(this.#queue(id));
  }

  #checkLimit(id) {
    const { maxQueued, onFull } = this.#limits;
    if (onFull !== 'refuse' || this.#queue(id).size < maxQueued) return;
    throw failure('full', `the queue of client ${id} is full: the limit is ${maxQueued} messages`);
  }

  #dropExcess(queue) {
    while (queue.size > this.#limits.maxQueued) this.#remove(queue.values().next().value);
  }

  /** Saves the message id with which a packet is sent. Replaces an id that is in use. */
  markSent(client, packet) {
    const row = this.#queue(client.id).get(keyOf(packet));
    if (!row) throw failure('gone', 'no such packet');
    if (row.value.messageId === undefined) {
      const sent = this.#sent(client.id);
      const messageId = unusedId(sent, packet.messageId);
      this.#update(row, { messageId });
      sent.rows.set(messageId, row);
    }
    packet.messageId = row.value.messageId;
    if (!client.connecting) return;
    if (!this.#sentEarly.has(client)) this.#sentEarly.set(client, new WeakSet());
    this.#sentEarly.get(client).add(row);
  }

  /** Replaces a message with its PUBREL. aedes sends retained messages without a row. */
  markReceived(client, { messageId }) {
    const row = this.#sent(client.id).rows.get(messageId);
    if (row) this.#update(row, { isReceived: true });
  }

  /** Removes an acknowledged message and returns it. */
  acknowledge(client, { messageId }) {
    const row = this.#sent(client.id).rows.get(messageId);
    return row && this.#take(row);
  }

  /** Removes an unsent message once aedes has declined it for each matching subscription. */
  decline(client, packet) {
    const row = this.#queue(client.id).get(keyOf(packet));
    if (!row || row.value.messageId !== undefined || --row.value.matches > 0) return undefined;
    return this.#take(row);
  }

  /** Returns the messages that are queued now. Reads each one when it is requested. */
  packets(client) {
    return this.#readAll(client, [...this.#queue(client.id).values()]);
  }

  async *#readAll(client, rows) {
    // aedes also sends the latest messages directly, one turn after they were queued.
    const directSends = nextTurn();
    for (const row of rows) {
      if (row.value.messageId === undefined) await directSends;
      const wasSent = client.connecting && this.#sentEarly.get(client)?.has(row);
      if (row.record && !wasSent) yield this.#read(row);
    }
  }

  #read(row) {
    const { messageId, isReceived } = row.value;
    if (isReceived) return { cmd: 'pubrel', messageId };
    return Object.assign(this.#tables.packet(row), { messageId });
  }

  #update({ id, key }, value) {
    this.#tables.write({ update: [[TABLE, id, key, value]] });
  }

  #take(row) {
    const packet = this.#read(row);
    this.#remove(row);
    return packet;
  }

  #remove({ id, key, value }) {
    this.#tables.remove(TABLE, id, key);
    this.#sent(id).rows.delete(value.messageId);
  }
}

/** aedes starts each connection at a random id, whichever ids its session is still using. */
function unusedId(sent, proposed) {
  if (!sent.rows.has(proposed)) return proposed;
  if (sent.rows.size >= MAX_MESSAGE_ID) throw failure('full', 'all message ids are in use');
  do sent.lastId = sent.lastId % MAX_MESSAGE_ID + 1;
  while (sent.rows.has(sent.lastId));
  return sent.lastId;
}

module.exports = { Outgoing };
