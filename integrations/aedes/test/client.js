'use strict';
// An MQTT client without automatic answers, and a broker as a child process.

const assert = require('node:assert/strict');
const { spawn } = require('node:child_process');
const { once } = require('node:events');
const net = require('node:net');
const { createInterface } = require('node:readline');
const mqtt = require('mqtt-packet');
const { until } = require('./stores');

class Client {
  received = [];

  constructor(port) {
    this.parser = mqtt.parser().on('packet', (packet) => this.received.push(packet));
    this.socket = net.connect({ port, host: '127.0.0.1', noDelay: true });
    this.socket.on('data', (chunk) => this.parser.parse(chunk)).on('error', () => {});
    this.closed = new Promise((resolve) => this.socket.on('close', resolve));
  }

  send(...packets) {
    this.socket.write(Buffer.concat(packets.map((packet) => mqtt.generate(packet))));
  }

  /** Returns the next packet, which must have the type `cmd`. */
  async expect(cmd) {
    await until(() => this.received.length > 0 || this.socket.closed);
    assert.equal(this.received[0]?.cmd ?? 'close', cmd);
    return this.received.shift();
  }

  request(packet, answer) {
    this.send(packet);
    return this.expect(answer);
  }

  subscribe(topic, qos) {
    const subscriptions = [{ topic, qos }];
    return this.request({ cmd: 'subscribe', messageId: 1, subscriptions }, 'suback');
  }

  /** Checks that no packet arrives during several turns of the broker's event loop. */
  async expectNothing() {
    for (let turn = 0; turn < 5; turn++) await this.request({ cmd: 'pingreq' }, 'pingresp');
  }

  end() {
    this.send({ cmd: 'disconnect' });
    return this.closed;
  }
}

async function connect(port, clientId, fields) {
  const client = new Client(port);
  const packet = { cmd: 'connect', clientId, clean: false, keepalive: 0, ...fields };
  assert.equal((await client.request(packet, 'connack')).returnCode, 0);
  return client;
}

/** Creates the session `reader`, which subscribes to `t` and is offline. */
async function createReader(port, qos) {
  const client = await connect(port, 'reader');
  await client.subscribe('t', qos);
  await client.end();
}

function publish(messageId, qos, fields) {
  return { cmd: 'publish', topic: 't', payload: String(messageId), messageId, qos, ...fields };
}

async function spawnBroker(t, root) {
  const child = spawn(process.execPath, [require.resolve('./server'), 'spanlog', '0', root]);
  const [exit, errors] = [once(child, 'exit'), child.stderr.toArray()];
  const stop = (signal) => {
    child.kill(signal);
    return exit;
  };
  t.after(() => stop('SIGKILL'));
  for await (const line of createInterface(child.stdout)) return { port: Number(line), stop };
  throw new Error((await errors).join(''));
}

module.exports = { Client, connect, createReader, publish, spawnBroker };
