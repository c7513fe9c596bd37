'use strict';
// Embeds aedes for the tests and the benchmark.
//
// As a program, `server.js spanlog|memory|level PORT ROOT` prints its port and runs until SIGTERM.

const { once } = require('node:events');
const { createServer } = require('node:net');
const { SpanlogPersistence } = require('aedes-persistence-spanlog');

const PERSISTENCES = {
  spanlog: (root) => new SpanlogPersistence(root),
  memory: () => undefined,
  level: (root) => require('aedes-persistence-level')(new (require('level').Level)(root)),
};

async function startBroker(persistence, port = 0) {
  const { Aedes } = await import('aedes');
  const broker = await Aedes.createBroker({ persistence, concurrency: 0 });
  const server = createServer({ noDelay: true }, broker.handle).listen(port, '127.0.0.1');
  await once(server, 'listening');
  const stop = async () => {
    server.close();
    await new Promise((resolve) => broker.close(resolve));
    await broker.persistence.destroy();
  };
  return { broker, port: server.address().port, stop };
}

async function main(kind, port, root) {
  const running = await startBroker(PERSISTENCES[kind](root), Number(port));
  process.once('SIGTERM', running.stop);
  console.log(String(running.port));
}

if (require.main === module) main(...process.argv.slice(2));
module.exports = { startBroker };
