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
  /** For each connecting client, the keys of its `backlog` and of the `waiting` new messages. */
  #connecting = new WeakMap();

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
    const ids = new Set(subscriptions.map(({ clientId }) => clientId));
    const packet = new Packet(original);
    let key = keyOf(packet);
    // A program can publish a packet that it has received, with the same counter.
    if (subscriptions.some(({ clientId }) => this.#queue(clientId).has(key))) {
      key = keyOf(Object.assign(packet, { brokerId: randomUUID() }));
    }
    const order = ++this.#order;
    const put = [...otherRows];
    for (const id of ids) {
      this.#checkLimit(id);
      put.push([TABLE, id, key, { order }]);
    }
    if (put.length > 0) this.#tables.write({ packet, put });
    for (const id of ids) this.#dropExcess(this.#queue(id));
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
  #markSent(client, packet) {
    const row = this.#queue(client.id).get(keyOf(packet));
    const sent = this.#sent(client.id);
    if (!row) {
      if (this.#limits.onFull === 'refuse') throw failure('gone', 'no such packet');
      // The message was dropped on its way to the client, which an error would disconnect.
      packet.messageId = unusedId(sent, packet.messageId);
    } else if (packet.qos === 0) {
      // An overlapping subscription has lowered the QoS, so no acknowledgement will follow.
      this.#remove(row);
    } else {
      if (row.value.messageId === undefined) {
        this.#update(row, { messageId: unusedId(sent, packet.messageId) });
        sent.rows.set(row.value.messageId, row);
      }
      packet.messageId = row.value.messageId;
    }
  }

  /** Prepares sending a packet. New messages wait until CONNACK and the backlog were sent. */
  async send(client, packet) {
    this.#markSent(client, packet);
    const state = this.#connectState(client);
    if (!state || state.backlog.has(keyOf(packet))) return;
    state.waiting.add(keyOf(packet));
    await state.finished;
    // Each message is sent in a callback of its own, as in aedes.
    await nextTurn();
    state.waiting.delete(keyOf(packet));
  }

  /** Returns nothing once the client is connected and no message is waiting. */
  #connectState(client) {
    const state = this.#connecting.get(client);
    if (!client.connecting) return state?.waiting.size > 0 ? state : undefined;
    if (state) return state;
    const backlog = new Set();
    const finished = new Promise((resolve) => {
      client.once('connected', resolve).conn.once('close', resolve);
      if (client.conn.destroyed) resolve();
    }).then(() => backlog.clear());
    return this.#connecting.set(client, { backlog, waiting: new Set(), finished }).get(client);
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

  /** Removes a message that aedes has declined, unless it sends it for another subscription. */
  async decline(client, packet) {
    await nextTurn();
    const row = this.#queue(client.id).get(keyOf(packet));
    if (!row || row.value.messageId !== undefined) return undefined;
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
      const state = this.#connectState(client);
      if (!row.record || state?.waiting.has(row.key)) continue;
      state?.backlog.add(row.key);
      yield this.#read(row);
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
