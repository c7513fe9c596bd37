'use strict';
// The persistence interface of aedes. Each change is in the store before its method returns.

const { Readable } = require('node:stream');
const { QlobberTrue } = require('qlobber');
const QlobberSub = require('qlobber/aedes/qlobber-sub');
const { attempt, failure } = require('./lib/errors');
const { expireSessions } = require('./lib/expiry');
const { guardConnects } = require('./lib/handlers');
const { Outgoing } = require('./lib/outgoing');
const { Publications } = require('./lib/publications');
const { Storage } = require('./lib/storage');
const { Tables } = require('./lib/tables');

const SYNTAX = { separator: '/', wildcard_one: '+', wildcard_some: '#', match_empty_levels: true };

function checkLimits({ maxQueued = 50_000, onFull = 'drop-oldest', sessionExpiryMs = Infinity }) {
  if (!Number.isSafeInteger(maxQueued) || maxQueued < 1) {
    throw failure('invalid', `maxQueued is ${maxQueued}, expected a positive integer`);
  }
  if (onFull !== 'refuse' && onFull !== 'drop-oldest') {
    throw failure('invalid', `onFull is ${onFull}, expected refuse or drop-oldest`);
  }
  if (typeof sessionExpiryMs !== 'number' || !(sessionExpiryMs >= 1000)) {
    throw failure('invalid', `sessionExpiryMs is ${sessionExpiryMs}, expected at least 1000`);
  }
  return { maxQueued, onFull, sessionExpiryMs };
}

function createMatcher(filters) {
  const matcher = new QlobberTrue(SYNTAX);
  for (const filter of filters) matcher.add(filter);
  return matcher;
}

function checkFilters(filters) {
  const invalid = filters.find((filter) => /^$|[^/][+#]|\+[^/]|#./s.test(filter));
  if (invalid !== undefined) throw failure('invalid', `invalid topic filter "${invalid}"`);
  // Throws if a filter has too many levels.
  createMatcher(filters);
}

function toSubscription({ key: topic, value: { qos, rh, rap, nl, subscriptionIdentifier } }) {
  return { topic, qos, rh, rap, nl, ...(subscriptionIdentifier && { subscriptionIdentifier }) };
}

class SpanlogPersistence {
  #root;
  #options;
  #limits;
  #storage;
  #tables;
  #outgoing;
  #publications;
  #expiryTimer;
  #subscribers = new QlobberSub(SYNTAX);
  /** The QoS 2 packets that aedes is about to publish. */
  #unpublished = new WeakSet();
  /** The lists of subscriptions that are being stored, with their client id and completion. */
  #adding = new WeakMap();
  /** The client of each row of a will. */
  #willOwners = new WeakMap();

  constructor(root, { maxQueued, onFull, sessionExpiryMs, ...options } = {}) {
    this.#root = root;
    this.#options = options;
    this.#limits = checkLimits({ maxQueued, onFull, sessionExpiryMs });
  }

  get store() {
    return this.#storage?.store;
  }

  async setup(broker) {
    if (!this.#tables) await this.#open();
    this.broker = broker;
    // A broker with a fixed id would reuse the counters of queued messages.
    broker.counter = Math.max(broker.counter ?? 0, this.#outgoing.maxCounter);
    if (!broker.authorizePublish) return;
    guardConnects(broker);
    this.#publications = new Publications(broker, () => this.flush(), (client, packet) =>
      this.#unpublished.delete(packet) ? incomingRows(client, packet) : []);
    clearInterval(this.#expiryTimer);
    this.#expiryTimer = expireSessions(broker, this.#tables, this.#limits.sessionExpiryMs, (id) =>
      this.#deleteSession(id));
  }

  async #open() {
    this.#storage = await Storage.open(this.#root, this.#options);
    try {
      this.#tables = new Tables(this.#storage);
    } catch (error) {
      await this.#storage.close();
      throw error;
    }
    this.#outgoing = new Outgoing(this.#tables, this.#limits);
    for (const { id, key } of this.#tables.all('subscriptions')) this.#index(id, key);
    for (const { id, key, value } of this.#tables.all('incoming')) {
      if (value.isClean) this.#tables.remove('incoming', id, key);
    }
  }

  /** Without subscriptions, a client is told that it has no session, and reuses its packet ids. */
  #deleteSession(id) {
    this.#tables.clear('incoming', id);
    for (const topic of this.#tables.rows('subscriptions', id).keys()) {
      this.#tables.remove('subscriptions', id, topic);
      this.#index(id, topic);
    }
    this.#tables.clear('outgoing', id);
  }

  flush() {
    return this.#storage.flush();
  }

  async destroy() {
    clearInterval(this.#expiryTimer);
    await this.#publications?.settle();
    await this.#tables?.close();
  }

  // Retained messages.

  async storeRetained(packet) {
    if (packet.payload.length === 0) this.#tables.remove('retained', '', packet.topic);
    else this.#tables.put([['retained', '', packet.topic, {}]], packet);
  }

  createRetainedStream(filter) {
    return this.createRetainedStreamCombi([filter]);
  }

  createRetainedStreamCombi(filters) {
    return Readable.from(this.#readAll(this.#retained(filters)));
  }

  *#retained(filters) {
    const rows = this.#tables.rows('retained', '');
    for (const filter of filters) {
      if (/[+#]/.test(filter)) {
        const matcher = createMatcher([filter]);
        for (const row of rows.values()) if (matcher.test(row.key)) yield row;
      } else if (rows.has(filter)) {
        yield rows.get(filter);
      }
    }
  }

  /** Skips unreadable packets: aedes does not handle errors of these streams. */
  *#readAll(rows) {
    for (const row of rows) {
      const packet = row.record && this.#readOrWarn(row);
      if (packet) yield packet;
    }
  }

  /** Removes a retained message or will that was lost. The id of a QoS 2 message has to stay. */
  #readOrWarn(row) {
    return attempt('read a packet', () => {
      const packet = this.#tables.packet(row);
      if (!packet && row.table !== 'incoming') this.#tables.remove(row.table, row.id, row.key);
      return packet;
    });
  }

  // Subscriptions.

  /** aedes passes the whole list once for each of its entries. */
  async addSubscriptions({ id }, list) {
    if (this.#adding.get(list)?.id !== id) {
      const done = this.#add(id, list).finally(() => this.#adding.delete(list));
      this.#adding.set(list, { id, done });
    }
    await this.#adding.get(list).done;
  }

  async #add(id, subscriptions) {
    const topics = subscriptions.map(({ topic }) => topic);
    // aedes has validated only one of them. An invalid filter in the store would fail each connect.
    checkFilters(topics);
    await this.#changeSubscriptions(id, topics, (topic, index) => {
      const { qos, rh, rap, nl, subscriptionIdentifier } = subscriptions[index];
      const value = { qos, rh, rap, nl, subscriptionIdentifier };
      const old = this.#tables.rows('subscriptions', id).get(topic)?.value;
      if (old && Object.keys(value).every((name) => old[name] === value[name])) return;
      this.#tables.put([['subscriptions', id, topic, value]]);
    });
  }

  async removeSubscriptions({ id }, topics) {
    const remove = (topic) => this.#tables.remove('subscriptions', id, topic);
    await this.#changeSubscriptions(id, topics, remove);
  }

  async cleanSubscriptions(client) {
    const topics = [...this.#tables.rows('subscriptions', client.id).keys()];
    if (topics.length > 0) await this.removeSubscriptions(client, topics);
  }

  /** Queuing starts or stops after the flush, when aedes starts or stops delivering. */
  async #changeSubscriptions(id, topics, change) {
    try {
      topics.forEach(change);
      await this.flush();
    } finally {
      for (const topic of topics) this.#index(id, topic);
    }
  }

  #index(clientId, topic) {
    const value = this.#tables.rows('subscriptions', clientId).get(topic)?.value;
    if (value?.qos > 0) this.#subscribers.add(topic, { clientId, topic, ...value });
    else this.#subscribers.remove(topic, { clientId, topic });
  }

  async subscriptionsByClient({ id }) {
    return [...this.#tables.rows('subscriptions', id).values()].map(toSubscription);
  }

  async subscriptionsByTopic(topic) {
    const matches = this.#subscribers.match(topic);
    // [MQTT-4.7.2-1]: aedes would not deliver these messages, so they would fill the queue.
    return topic.startsWith('$') ? matches.filter((match) => match.topic[0] === '$') : matches;
  }

  async countOffline() {
    const clientsCount = this.#tables.clients('subscriptions').size;
    return { subsCount: this.#subscribers.subscriptionsCount, clientsCount };
  }

  getClientList(topic) {
    const clients = [...this.#tables.clients('subscriptions')];
    return Readable.from(clients.filter(([, rows]) => rows.has(topic)).map(([id]) => id));
  }

  // Messages to clients.

  async outgoingEnqueue(subscription, packet) {
    this.#outgoing.enqueue([subscription], packet, []);
  }

  async outgoingEnqueueCombi(subscriptions, packet) {
    const publication = this.#publications?.find(packet);
    // aedes would discard this message as a duplicate if one of QoS 0 has overtaken it.
    if (publication && packet.brokerCounter < this.broker.counter) {
      packet.brokerCounter = ++this.broker.counter;
    }
    this.#outgoing.enqueue(subscriptions, packet, publication?.rows.splice(0) ?? []);
    publication?.onStored();
  }

  /** With QoS 2, losing a step that the client has seen would deliver the message twice. */
  async outgoingUpdate(client, packet) {
    const isRelease = packet.cmd === 'pubrel';
    if (isRelease) this.#outgoing.markReceived(client, packet);
    else await this.#outgoing.send(client, packet);
    if (!client.clean && (isRelease || packet.qos === 2)) await this.flush();
  }

  async outgoingClearMessageId(client, packet) {
    if (packet.messageId === undefined) return this.#outgoing.decline(client, packet);
    return this.#outgoing.acknowledge(client, packet);
  }

  outgoingStream(client) {
    return Readable.from(this.#outgoing.packets(client));
  }

  // QoS 2 messages from clients, until their PUBREL.

  /**
   * In a broker, the id is stored in one update with the queued message. If only the id survived a
   * crash, aedes would acknowledge and discard the retransmission.
   */
  async incomingStorePacket(client, packet) {
    if (!this.#publications) {
      this.#outgoing.enqueue([], packet, incomingRows(client, packet));
    } else if (this.#tables.rows('incoming', client.id).has(packet.messageId)) {
      // `incomingGetPacket` failed although the packet is a retransmission.
      throw failure('io', `failed to flush message ${packet.messageId}`);
    } else {
      this.#unpublished.add(packet);
    }
  }

  /** aedes takes any error to mean that the packet is new. */
  async incomingGetPacket({ id }, { cmd, messageId }) {
    const row = this.#tables.rows('incoming', id).get(messageId);
    if (!row) throw failure('gone', 'no such packet');
    const packet = { ...this.#readOrWarn(row), messageId };
    // The original of a retransmission may still be waiting for its flush.
    if (cmd === 'publish') await this.flush();
    return packet;
  }

  async incomingDelPacket(client, { messageId }) {
    try {
      this.#tables.remove('incoming', client.id, messageId);
      if (!client.clean) await this.flush();
    } catch (error) {
      // aedes sends PUBCOMP despite an error, and would discard the next message with this id.
      client.conn?.destroy(error);
      throw error;
    }
  }

  async cleanIncoming({ id, _authorized }) {
    // aedes also calls this for a refused client, which can claim any id.
    if (_authorized === false) return;
    this.#tables.clear('incoming', id);
  }

  // Wills.

  async putWill(client, packet) {
    const { id } = client;
    Object.assign(packet, { brokerId: this.broker.id, clientId: id });
    // A client with a will must be able to connect and empty its queue while the disk or the table
    // is full. aedes has the will in memory, so after an error only a crash loses it.
    attempt('store a will', () => {
      this.#tables.put([['wills', id, '', { brokerId: packet.brokerId }]], packet, false);
      this.#willOwners.set(this.#tables.rows('wills', id).get(''), client);
    });
  }

  async getWill({ id }) {
    const row = this.#tables.rows('wills', id).get('');
    return row && this.#readOrWarn(row);
  }

  /** Never fails: aedes would leave the rejection unhandled, which ends the process. */
  async delWill(client) {
    const owner = this.#willOwners.get(this.#tables.rows('wills', client.id).get(''));
    // After a takeover, the old connection must not delete the will of the new one.
    if (owner?.closed === false && client.brokerId) return undefined;
    const will = this.getWill(client);
    attempt('delete a will', () => this.#tables.clear('wills', client.id));
    return will;
  }

  streamWill(brokers = {}) {
    const isOrphan = ({ value }) => !Object.hasOwn(brokers, value.brokerId);
    return Readable.from(this.#readAll([...this.#tables.all('wills')].filter(isOrphan)));
  }
}

function incomingRows({ id, clean, closed }, { messageId }) {
  return clean && closed ? [] : [['incoming', id, messageId, { isClean: clean }]];
}

module.exports = { SpanlogPersistence };
