'use strict';
// `aedes.js PORT [ROOT]` runs aedes with LevelDB in ROOT, or with its memory persistence.

const { createServer } = require('node:net');

async function main(port, root) {
  const { Aedes } = await import('aedes');
  const level = root && new (require('level').Level)(root);
  const persistence = level && require('aedes-persistence-level')(level);
  const broker = await Aedes.createBroker({ persistence, concurrency: 0 });
  createServer({ noDelay: true }, broker.handle).listen(Number(port), '127.0.0.1');
}

main(...process.argv.slice(2));
