'use strict';
// Delays the acknowledgement of a message until it is durable.
//
// The persistence interface cannot do this. aedes sends PUBACK before it stores a message, and it
// discards a message as a duplicate if a later one overtakes it while the persistence is waiting.
// So the persistence stores without waiting, and this file wraps two functions of the broker.

const { wrapHandler } = require('./handlers');

class Publications {
  #broker;
  #publish;
  #flush;
  #takeIncoming;
  /** The publications in progress, by `brokerCounter`. */
  #active = new Map();
  /** The completion of each QoS 1 packet that was published before its PUBACK. */
  #early = new WeakMap();
  #authorizing = new WeakSet();

  /** `takeIncoming` returns the rows to store atomically with a client's packet. */
  constructor(broker, flush, takeIncoming) {
    this.#broker = broker;
    this.#flush = flush;
    this.#takeIncoming = takeIncoming;
    this.#publish = broker.publish.bind(broker);
    broker.publish = (packet, client, done) => typeof client === 'function'
      ? this.#onPublish(packet, null, client)
      : this.#onPublish(packet, client, done);
    wrapHandler(broker, 'authorizePublish', (handler) => this.#wrap(handler));
  }

  /** Returns the `rows` and the callback `onStored` of a packet that aedes is about to queue. */
  find({ brokerId, brokerCounter }) {
    return brokerId === this.#broker.id ? this.#active.get(brokerCounter) : undefined;
  }

  /** Waits for the wills that closing the broker has published. */
  async settle() {
    if (this.#broker.closed) await Promise.all([...this.#active.values()].map(({ done }) => done));
  }

  #wrap(handler) {
    return (client, packet, callback) => {
      // A will has no `cmd`. If a handler calls the previous one, the outer one decides.
      if (packet.cmd !== 'publish' || this.#authorizing.has(packet)) {
        return handler.call(this.#broker, client, packet, callback);
      }
      this.#authorizing.add(packet);
      return handler.call(this.#broker, client, packet, (error) => {
        this.#authorizing.delete(packet);
        if (error || !packet.qos) callback(error);
        // In a turn of its own, no other message can overtake this one.
        else setImmediate(() => this.#accept(client, packet, callback));
      });
    };
  }

  #accept(client, packet, callback) {
    if (packet.qos !== 1) return callback();
    const { durable, done } = this.#start(packet, client);
    this.#early.set(packet, done);
    // An error closes the connection, so the PUBACKs of the same flush must be sent first.
    return durable.then((error) => (error ? setImmediate(callback, error) : callback()));
  }

  #onPublish(packet, client, callback) {
    if (!packet.qos) return this.#publish(packet, client, callback);
    const done = (client && this.#early.get(packet)) || this.#start(packet, client).done;
    if (client) this.#early.delete(packet);
    done.then(callback);
    return undefined;
  }

  /** Publishes a packet. `done` also waits for its delivery. Both resolve to an error, if any. */
  #start(packet, client) {
    const key = packet.brokerCounter ? packet : this.#broker.counter + 1;
    const publication = { rows: client ? this.#takeIncoming(client, packet) : [] };
    const stored = new Promise((resolve) => { publication.onStored = resolve; });
    const delivered = new Promise((resolve) => this.#publish(packet, client, resolve))
      .catch((error) => error);
    delivered.then(publication.onStored);
    const durable = stored.then((error) => this.#flush().then(() => error, (failed) => failed));
    publication.done = Promise.all([durable, delivered]).then(([first, second]) => {
      if (this.#active.get(key) === publication) this.#active.delete(key);
      return first ?? second;
    });
    this.#active.set(key, publication);
    return { durable, done: publication.done };
  }
}

module.exports = { Publications };
