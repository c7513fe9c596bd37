// Follows a queue like `tail -f` a file: `node tail.mjs [DIRECTORY] [TOPIC] [QUEUE] [COUNT]`.
//
// Ends after COUNT messages or with Ctrl-C. With the topic `demo`, which is the default, it also
// appends a message every second.

import { open } from 'spanlog';

const [root = 'tail-store', topic = 'demo', queue = '0', count = 'Infinity'] = process.argv.slice(2);
const store = open(root);

const stop = new AbortController();
process.once('SIGINT', () => stop.abort());

let number = 0;
const writer = topic === 'demo' && setInterval(() => {
  store.append(topic, `line ${number += 1}`, { queue: Number(queue) });
}, 1000);

let left = Number(count);
const start = store.bounds(topic, Number(queue))?.min ?? 0n;
try {
  for await (const message of store.follow(topic, Number(queue), start, { signal: stop.signal })) {
    console.log(`${message.queueOffset} ${new Date(message.storeMs).toISOString()} ${message.text()}`);
    left -= 1;
    if (left <= 0) break;
  }
} catch (error) {
  if (error.name !== 'AbortError') throw error;
} finally {
  clearInterval(writer);
  await store.close();
}
