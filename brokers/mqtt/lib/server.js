'use strict';
// The broker of the command: aedes with a listener, limits, passwords and a graceful shutdown.

const { createHash, randomBytes, timingSafeEqual } = require('node:crypto');
const { once } = require('node:events');
const net = require('node:net');
const { Readable } = require('node:stream');
const { setImmediate: nextTurn, setTimeout: sleep } = require('node:timers/promises');
const tls = require('node:tls');
const { promisify } = require('node:util');
const { Connection } = require('./connection');
const { failure, warn } = require('./errors');

const CONNECT_TIMEOUT_MS = 30_000;
const digest = (password) => createHash('sha256').update(password).digest();

/** Returns a handler for `authenticate`. `text` has lines of the form `user:password`. */
function checkPasswords(text) {
  const digests = new Map();
  for (const [index, line] of text.split(/\r?\n/).entries()) {
    const [, user, password] = /^([^:]+):(.+)$/.exec(line) ?? [];
    if (user) digests.set(user, digest(password));
    else if (line) throw failure('invalid', `invalid line ${index + 1}, expected user:password`);
  }
  const unknown = randomBytes(32);
  return (client, user, password, done) =>
    done(null, timingSafeEqual(digests.get(user) ?? unknown, digest(password ?? '')));
}

class Server {
  #persistence;
  #options;
  #listener;
  #connections = new Map();

  constructor(persistence, options) {
    this.#persistence = persistence;
    this.#options = options;
  }

  /** Opens the store and listens. Returns the address. */
  async start() {
    const { host, port, cert, key, maxConnections, log } = this.#options;
    const settings = { noDelay: true, cert, key, handshakeTimeout: CONNECT_TIMEOUT_MS };
    this.#listener = (cert ? tls : net).createServer(settings, (socket) => this.#accept(socket));
    this.#listener.maxConnections = maxConnections;
    this.#listener.on('drop', () => log(`refused a connection: the limit is ${maxConnections}`));
    this.#listener.on('tlsClientError', (error, socket) => socket.destroy());
    await this.#createBroker();
    this.#trackPackets();
    this.#paceRetained();
    await this.#publishWills();
    await once(this.#listener.listen(port, host), 'listening');
    this.#listener.on('error', (error) => log(error.message));
    return this.#listener.address();
  }

  async #createBroker() {
    const { passwords, timeoutMs, log } = this.#options;
    const { Aedes } = await import('aedes');
    this.broker = await Aedes.createBroker({
      id: randomBytes(6).toString('hex'),
      persistence: this.#persistence,
      // With a limit, one slow subscriber would stop the messages of all topics.
      concurrency: 0,
      connectTimeout: CONNECT_TIMEOUT_MS,
      drainTimeout: timeoutMs,
      ...(passwords && { authenticate: checkPasswords(passwords.toString()) }),
    });
    const reported = new WeakSet();
    const report = (client, error) => {
      if (!reported.has(client)) log(`client ${client.id ?? 'without an id'}: ${error.message}`);
      reported.add(client);
    };
    this.broker.on('clientError', report).on('connectionError', report);
    this.broker.on('error', (error) => log(error.message));
  }

  #trackPackets() {
    const { authorizePublish, publish } = this.broker;
    const track = (client, packet) => this.#connections.get(client?.conn)?.unstored.add(packet);
    this.broker.authorizePublish = (client, packet, done) => {
      // With QoS 1, aedes calls `publish` only after the flush.
      if (packet.qos === 1 && packet.cmd === 'publish') track(client, packet);
      authorizePublish(client, packet, done);
    };
    this.broker.publish = (packet, client, done) => {
      const unstored = track(client, packet);
      publish(packet, client, (error) => {
        unstored?.delete(packet);
        done?.(error);
      });
    };
  }

  /** aedes buffers 16 retained messages for each SUBSCRIBE, right after it emits `subscribe`. */
  #paceRetained() {
    const create = this.#persistence.createRetainedStreamCombi.bind(this.#persistence);
    let connection;
    this.broker.on('subscribe', (_, { conn }) => { connection = this.#connections.get(conn); });
    this.#persistence.createRetainedStreamCombi = (filters) =>
      Readable.from(connection?.pace(create(filters)) ?? []);
  }

  /** Publishes the wills of clients that were connected at a crash. aedes would wait 4 minutes. */
  async #publishWills() {
    const [authorize, publish] = [this.broker.authorizePublish, this.broker.publish].map(promisify);
    for await (const { clientId, topic, payload, qos, retain } of this.#persistence.streamWill()) {
      const will = { topic, payload, qos, retain };
      await authorize(null, will).then(() => publish(will))
        .catch((error) => warn('publish a will', error));
      await this.#persistence.delWill({ id: clientId });
    }
  }

  #accept(socket) {
    // A TLS handshake can finish during the shutdown.
    if (!this.#listener.listening) return socket.destroy();
    this.#connections.set(socket, new Connection(socket, this.#options.maxPacket));
    socket.once('close', () => this.#connections.delete(socket));
    return this.broker.handle(socket);
  }

  /** Stops reading, answers the messages that were read, and closes the store. */
  async stop() {
    const connections = () => [...this.#connections.values()];
    this.#listener?.close();
    for (const connection of connections()) connection.stopReading();
    await nextTurn();
    // `destroy` reports a failed flush.
    if (this.broker) await this.#persistence.flush().catch(() => {});
    // A slow subscriber can delay a message for as long as its backlog takes.
    const deadline = performance.now() + this.#options.timeoutMs;
    do await sleep(10);
    while (performance.now() < deadline && connections().some(({ unstored }) => unstored.size > 0));
    await Promise.all(connections().map((connection) => connection.end(this.#options.timeoutMs)));
    if (this.broker) await new Promise((resolve) => this.broker.close(resolve));
    await this.#persistence.destroy();
  }
}

module.exports = { Server };
