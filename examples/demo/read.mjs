// Prints the message bodies of a topic, one per line: `node read.mjs ROOT TOPIC`.

import { open } from 'spanlog';

const [root, topic] = process.argv.slice(2);
const store = open(root, { readOnly: true });
for (const message of store.messages(topic)) process.stdout.write(`${message.text()}\n`);
await store.close();
