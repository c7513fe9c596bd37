#!/usr/bin/env node
'use strict';
// The command spanlog-mqtt.

const fs = require('node:fs');
const { parseArgs } = require('node:util');
const spanlog = require('spanlog');
const { SpanlogPersistence } = require('.');
const { failure } = require('./lib/errors');
const { Server } = require('./lib/server');

const USAGE = `Usage: spanlog-mqtt --root DIR [OPTIONS]

Runs a broker for MQTT 3.1 and 3.1.1 until it receives SIGINT or SIGTERM.

  --root DIR             Directory of the store; created if it does not exist
  --host ADDRESS         Address to listen on [default: 127.0.0.1]
  --port N               Port; 0 selects a free one [default: 1883, or 8883 with TLS]
  --cert FILE            Certificate chain in PEM format; enables TLS
  --key FILE             Private key of the certificate
  --passwords FILE       Accept only these users; each line is user:password
  --max-connections N    Maximum number of connections [default: 1000]
  --max-packet BYTES     Maximum packet length, up to 4194304 [default: 1048576]
  --max-queued N         Maximum number of queued messages of a session [default: 50000]
  --on-full POLICY       For a full queue: refuse or drop-oldest [default: refuse]
  --timeout SECONDS      Time after which a client that does not read is closed [default: 10]`;

/** Replaces control characters, because clients choose parts of the text. */
function log(text) {
  console.error(`spanlog-mqtt: ${text.replace(/\p{Cc}/gu, '?')}`);
}

function parseArguments() {
  const names = [...USAGE.matchAll(/^ {2}--(\S+)/gm)].map(([, name]) => [name, { type: 'string' }]);
  const help = { type: 'boolean', short: 'h' };
  return parseArgs({ options: { ...Object.fromEntries(names), help } }).values;
}

function toInteger(values, name, min, max) {
  const text = values[name];
  if (text === undefined) return undefined;
  if (/^\d+$/.test(text) && Number(text) >= min && Number(text) <= max) return Number(text);
  throw failure('invalid', `--${name} is ${text}, expected an integer from ${min} to ${max}`);
}

function createServer(values) {
  const [cert, key, passwords] = [values.cert, values.key, values.passwords]
    .map((file) => (file === undefined ? undefined : fs.readFileSync(file)));
  if (!values.root) throw failure('invalid', '--root is required; see --help');
  if (!cert !== !key) throw failure('invalid', '--cert and --key require each other');
  const limits = { maxQueued: toInteger(values, 'max-queued', 1, 1e7), onFull: values['on-full'] };
  return new Server(new SpanlogPersistence(values.root, limits), {
    cert, key, passwords, log,
    host: values.host || '127.0.0.1',
    port: toInteger(values, 'port', 0, 65535) ?? (cert ? 8883 : 1883),
    maxConnections: toInteger(values, 'max-connections', 1, 1e6) ?? 1000,
    maxPacket: toInteger(values, 'max-packet', 1, 4 << 20) ?? 1 << 20,
    timeoutMs: (toInteger(values, 'timeout', 1, 86_400) ?? 10) * 1000,
  });
}

async function main() {
  const values = parseArguments();
  if (values.help) return console.log(USAGE);
  spanlog.setLogger((level, message) => log(message), 'warn');
  const server = createServer(values);
  const signal = new Promise((resolve) => process.on('SIGINT', resolve).on('SIGTERM', resolve));
  try {
    const { address, family, port } = await server.start();
    const host = family === 'IPv6' ? `[${address}]` : address;
    console.log(`listening on ${values.cert ? 'mqtts' : 'mqtt'}://${host}:${port}`);
    return await signal;
  } finally {
    await server.stop();
  }
}

// Exits explicitly, because unfinished TLS handshakes would keep the process running.
main().then(() => process.exit(0), (error) => {
  log(error.message);
  process.exit(1);
});
