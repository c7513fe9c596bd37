// Sends each line of the standard input as a webhook: `node send_webhooks.mjs DIRECTORY URL`.
//
// Webhooks survive outages of the receiver and restarts of this program. They arrive at least once
// and in any order; the receiver recognizes duplicates by the header Webhook-Id.

import { randomUUID } from 'node:crypto';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { Worker, open } from 'spanlog';

const [root, url] = process.argv.slice(2);
const store = open(root);
// After the last attempt, some hours later, a webhook is moved to the topic %DLQ%sender.
const hooks = await store.cursor('hooks', 'sender', { maxAttempts: 20 });

async function send({ body, properties }, signal) {
  const headers = { 'content-type': 'application/json', 'webhook-id': properties.id };
  const response = await fetch(url, { method: 'POST', headers, body, signal, redirect: 'error' });
  await response.body?.cancel();
  if (!response.ok) throw new Error(`status ${response.status}`);
}

const onError = (error, hook) => console.log(`attempt ${hook?.attempt} failed: ${error.message}`);
const options = { concurrency: 4, backoffMs: 200, timeoutMs: 20_000, onError };
const worker = new Worker(hooks, send, options).start();
for await (const body of createInterface({ input: process.stdin })) {
  await store.appendDurable('hooks', body, { properties: { id: randomUUID() } });
}
console.log('all input is stored');
while (hooks.lag().messages > 0) await sleep(100);
await worker.stop();
await store.close();
