// Appends messages and reads them back: `node quickstart.mjs [DIRECTORY]`.

import { open } from 'spanlog';

const store = open(process.argv[2] ?? 'quickstart-store');

store.append('orders', 'tea', { tags: 'drink', keys: ['order-1'] });
const coffee = store.append('orders', 'coffee', { tags: 'drink' });
console.log(`coffee is message ${coffee.queueOffset} at position ${coffee.position}`);
store.appendMany('orders', ['cocoa', 'milk'], { tags: 'drink' });

for (const message of store.messages('orders')) {
  console.log(`${message.queueOffset}: ${message.text()} [${message.tags}]`);
}
await store.close();
