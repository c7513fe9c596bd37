// Waits until messages survive a power failure: `node durable.mjs [DIRECTORY]`.

import { open } from 'spanlog';

const store = open(process.argv[2] ?? 'durable-store');

// Concurrent calls share a flush. Each promise resolves once its own message is durable.
const calls = Array.from({ length: 100 }, (_, number) => {
  const keys = [`payment-${number}`];
  return store.appendDurable('payments', `payment ${number}`, { keys });
});
const receipts = await Promise.all(calls);
console.log(`messages up to ${receipts.at(-1).queueOffset} are durable`);

// Appends several messages atomically.
const { queueOffset } = await store.appendManyDurable('bookings', ['debit', 'credit']);
console.log(`both bookings are durable, starting at offset ${queueOffset}`);

// Appends without waiting, and flushes later.
store.append('payments', 'a remark');
await store.flush();
const { flushed, appended } = store.watermarks();
console.log(`durable up to position ${flushed} of ${appended}`);

try {
  await store.appendDurable('payments', Buffer.alloc(5 << 20));
} catch (error) {
  console.log(`refused: ${error.code}, the limit is ${error.limit}`);
}
await store.close();
