'use strict';
// The worker for the package and for lmdb-js. tools/benches/src/protocol.rs describes the commands.
//
// Usage: worker.js FOLDER, where the package is installed in FOLDER.
//
// lmdb-js does not flush, and uses the functions that are fastest here: `put`, which combines
// transactions; `transactionSync` for batches; `getRange` for reads.

const { randomBytes } = require('node:crypto');
const { createRequire } = require('node:module');
const path = require('node:path');
const readline = require('node:readline');
const lmdb = require('lmdb');

const spanlog = createRequire(path.resolve(process.argv[2], 'package.json'))('spanlog');

const TOPIC = 'orders-of-europe';
const STEP = 5000;
const BATCH = 100;

function openStore(folder, queues, body, inBatches) {
  const store = spanlog.open(folder, { durability: 'async=1h,1GiB', keyIndex: false });
  const options = (number) => ({ queue: number % queues, tags: 'paid' });
  return {
    write() {
      if (inBatches) {
        for (let number = 0; number < STEP / BATCH; number += 1) {
          const batch = [];
          for (let i = 0; i < BATCH; i += 1) batch.push(body);
          store.appendMany(TOPIC, batch, options(number));
        }
      } else {
        for (let number = 0; number < STEP; number += 1) store.append(TOPIC, body, options(number));
      }
      return STEP;
    },
    waitIndexed: () => store.waitIndexed(),
    read() {
      let bytes = 0;
      let batch = store.read(TOPIC, 0, 0n);
      for (; batch.length > 0; batch = store.read(TOPIC, 0, batch.next)) {
        for (const found of batch) bytes += found.body.length;
      }
      return bytes / body.length;
    },
  };
}

function openLmdb(folder, body, inBatches) {
  const database = lmdb.open({ path: folder, encoding: 'binary', noSync: true, mapSize: 2 ** 33 });
  let key = 0;
  return {
    async write() {
      if (inBatches) {
        for (let number = 0; number < STEP / BATCH; number += 1) {
          database.transactionSync(() => {
            for (let i = 0; i < BATCH; i += 1) database.putSync(key++, body);
          });
        }
      } else {
        for (let number = 0; number < STEP; number += 1) database.put(key++, body);
        // lmdb-js keeps unwritten messages in memory.
        await database.committed;
      }
      return STEP;
    },
    waitIndexed() {},
    read() {
      let bytes = 0;
      for (const { value } of database.getRange({})) bytes += value.length;
      return bytes / body.length;
    },
  };
}

async function repeat(milliseconds, max, step) {
  const deadline = performance.now() + Number(milliseconds);
  let count = 0;
  do {
    count += await step();
  } while (count < max && performance.now() < deadline);
  return count;
}

async function main() {
  let peer;
  let max;
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [command, ...words] = line.split(' ');
    let count = 0;
    if (command === 'open') {
      const [name, length, queues] = words;
      const folder = words.slice(4).join(' ');
      const body = randomBytes(Number(length));
      const inBatches = name.endsWith('-many');
      max = Number(words[3]);
      peer = name.startsWith('lmdb')
        ? openLmdb(folder, body, inBatches)
        : openStore(folder, Number(queues), body, inBatches);
    } else if (command === 'write') {
      count = await repeat(words[0], max, peer.write);
      await peer.waitIndexed();
    } else {
      count = await repeat(words[0], Infinity, peer.read);
    }
    process.stdout.write(`${count}\n`);
  }
}

main();
