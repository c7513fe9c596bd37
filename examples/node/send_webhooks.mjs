// Sends each line of the standard input as a webhook: `node send_webhooks.mjs DIRECTORY URL`.
//
// Webhooks survive outages of the receiver and restarts of this program. They arrive at least once
// and in any order; the receiver recognizes duplicates by the header Webhook-Id.

import { randomUUID } from 'node:crypto';
import { createInterface } from 'node:readline';
import { open } from 'spanlog';

const [root, url] = process.argv.slice(2);
const store = open(root);
// After the last attempt, about a day later, a webhook is moved to the topic %DLQ%sender.
const hooks = await store.cursor('sender', 'hooks', { maxAttempts: 20 });

async function send({ body, properties }) {
  const headers = { 'content-type': 'application/json', 'webhook-id': properties.id };
  const signal = AbortSignal.timeout(20_000);
  const response = await fetch(url, { method: 'POST', headers, body, signal, redirect: 'error' });
  await response.body?.cancel();
  if (!response.ok) throw new Error(`status ${response.status}`);
}

async function work() {
  while (!inputEnded || hooks.lag().messages > 0) {
    const hook = await hooks.get({ timeoutMs: 200 });
    if (!hook) continue;
    try {
      await send(hook);
      hooks.ack(hook);
    } catch (error) {
      console.log(`attempt ${hook.attempt} failed: ${error.message}`);
      hooks.nack(hook, { delayMs: 100 * 2 ** hook.attempt });
    }
  }
}

let inputEnded = false;
const workers = Array.from({ length: 4 }, work);
for await (const body of createInterface({ input: process.stdin })) {
  await store.appendDurable({ topic: 'hooks', body, properties: { id: randomUUID() } });
}
console.log('all input is stored');
inputEnded = true;
await Promise.all(workers);
await store.close();
