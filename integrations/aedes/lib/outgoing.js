'use strict';
// The queues of persistent sessions: messages that their clients have not acknowledged.
//
// The value of a row is [] at first, [message id] once it was sent, and [message id, true] after
// PUBREC.

const { randomUUID } = require('node:crypto');
const { setImmediate: nextTurn } = require('node:timers/promises');
const Packet = require('aedes-packet');
const { failure, warn } = require('./errors');

const TABLE = 'outgoing';
const MAX_MESSAGE_ID = 65535;

/** aedes identifies a message by its broker and counter until it has a message id. */
const keyOf = (packet) => `${packet.brokerCounter}@${packet.brokerId}`;
const messageIdOf = (row) => row.value[0];

class Outgoing {
  /** The highest `brokerCounter` that was queued when the store was opened. */
  maxCounter = 0;
  #tables;
  #limits;
  /** The queues that have dropped a message since they were last empty. */
  #overflowed = new WeakSet();
  /**
   * For each queue, its `rows` by message id, the `lastId` that replaced one in use, and an
   * iterator over the `oldest` rows while it drops messages.
   */
  #inFlight = new WeakMap();
  /** For each connecting client, the keys of its `backlog` and of the `waiting` new messages. */
  #connecting = new WeakMap();

  constructor(tables, limits) {
    this.#tables = tables;
    this.#limits = limits;
    for (const row of tables.all(TABLE)) {
      const messageId = messageIdOf(row);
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

  /** Queues a message once for each client, and puts `otherRows` in the same update. */
  enqueue(subscriptions, original, otherRows) {
    const ids = new Set(subscriptions.map(({ clientId }) => clientId));
    const packet = new Packet(original);
    let key = keyOf(packet);
    // A program can publish a packet that it has received, with the same counter.
    if (subscriptions.some(({ clientId }) => this.#queue(clientId).has(key))) {
      key = keyOf(Object.assign(packet, { brokerId: randomUUID() }));
    }
    const accepting = [...ids].filter((id) => this.#accepts(id));
    const rows = [...otherRows, ...accepting.map((id) => [TABLE, id, key, []])];
    if (rows.length > 0) this.#tables.put(rows, packet);
    for (const id of accepting) this.#dropExcess(id);
  }

  /** Returns false if the new message is the one to drop. Throws if it is refused. */
  #accepts(id) {
    const { maxQueued, onFull } = this.#limits;
    const queue = this.#queue(id);
    if (queue.size < maxQueued) return true;
    if (onFull === 'refuse') throw queueFull(id, maxQueued);
    if (!this.#overflowed.has(queue)) warn('keep all messages', queueFull(id, maxQueued));
    this.#overflowed.add(queue);
    return this.#sent(id).rows.size < maxQueued;
  }

  /** Keeps sent messages: with QoS 2, the client would discard the next one with the same id. */
  #dropExcess(id) {
    const queue = this.#queue(id);
    while (queue.size > this.#limits.maxQueued) {
      // A new iterator would pass all the removed entries of the map again.
      const row = (this.#sent(id).oldest ??= queue.values()).next().value;
      if (messageIdOf(row) === undefined) this.#remove(row);
    }
  }

  /** Saves the message id with which a packet is sent. Replaces an id that is in use. */
  #markSent(client, packet) {
    const row = this.#queue(client.id).get(keyOf(packet));
    const sent = this.#sent(client.id);
    // An idle iterator would keep the map's old storage in memory.
    sent.oldest = undefined;
    if (!row) {
      const canDrop = !client.clean && this.#limits.onFull === 'drop-oldest';
      if (!canDrop) throw failure('gone', 'no such packet');
      // The message was dropped on its way to the client, which an error would disconnect.
      packet.messageId = unusedId(sent, packet.messageId);
    } else if (packet.qos === 0) {
      // An overlapping subscription has lowered the QoS, so no acknowledgement will follow.
      this.#remove(row);
    } else {
      if (messageIdOf(row) === undefined) {
        this.#tables.update(row, [unusedId(sent, packet.messageId)]);
        sent.rows.set(messageIdOf(row), row);
      }
      packet.messageId = messageIdOf(row);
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
    if (row) this.#tables.update(row, [messageId, true]);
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
    if (!row || messageIdOf(row) !== undefined) return undefined;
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
      if (messageIdOf(row) === undefined) await directSends;
      const state = this.#connectState(client);
      if (!row.record || state?.waiting.has(row.key)) continue;
      const packet = this.#read(row);
      if (packet) {
        state?.backlog.add(row.key);
        yield packet;
      } else {
        this.#remove(row);
      }
    }
  }

  /** If a message was lost after it was sent, PUBREL makes the client release its id. */
  #read(row) {
    const [messageId, isReceived] = row.value;
    const packet = isReceived ? undefined : this.#tables.packet(row);
    if (packet) return Object.assign(packet, { messageId });
    return messageId === undefined ? undefined : { cmd: 'pubrel', messageId };
  }

  #take(row) {
    const packet = this.#read(row);
    this.#remove(row);
    return packet;
  }

  #remove(row) {
    this.#tables.remove(TABLE, row.id, row.key);
    this.#sent(row.id).rows.delete(messageIdOf(row));
  }
}

function queueFull(id, limit) {
  // Clients choose their ids, so these can be long or contain control characters.
  const name = JSON.stringify(id.slice(0, 100));
  return failure('full', `the queue of client ${name} is full: the limit is ${limit} messages`);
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
