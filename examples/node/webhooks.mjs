// Stores webhooks and streams them back: `node webhooks.mjs [DIRECTORY] [PORT]`.
//
//   curl -d '{"paid": true}' localhost:8080/hooks/payments     returns 202 once it is durable
//   curl -N localhost:8080/streams/payments                    returns all as server-sent events
//
// A client that reconnects sends the id of the last event in Last-Event-ID and misses nothing.
// There is no authentication, so the server listens only on loopback.

import { once } from 'node:events';
import http from 'node:http';
import { open } from 'spanlog';

const [root = 'webhooks-store', port = '8080'] = process.argv.slice(2);
const store = open(root);
const MAX_BYTES = 1 << 20;

async function receive(request, response, topic) {
  const chunks = [];
  let size = 0;
  for await (const chunk of request) {
    size += chunk.length;
    // Reads to the end even if the body is too large: some clients read the response only then.
    if (size <= MAX_BYTES) chunks.push(chunk);
  }
  if (size > MAX_BYTES) return response.writeHead(413).end();
  const type = request.headers['content-type'] ?? 'application/octet-stream';
  const body = Buffer.concat(chunks);
  const { queueOffset } = await store.appendDurable(topic, body, { properties: { type } });
  return response.writeHead(202, { 'content-type': 'text/plain' }).end(`${queueOffset}\n`);
}

async function stream(request, response, topic) {
  const stop = new AbortController();
  response.once('close', () => stop.abort());
  const last = request.headers['last-event-id'];
  const from = /^\d{1,18}$/.test(last) ? BigInt(last) + 1n : 0n;
  response.writeHead(200, { 'content-type': 'text/event-stream', 'cache-control': 'no-store' });
  response.flushHeaders();
  for await (const message of store.follow(topic, 0, from, { signal: stop.signal })) {
    const data = message.text().replaceAll(/\r\n?|\n/g, '\ndata: ');
    if (!response.write(`id: ${message.queueOffset}\ndata: ${data}\n\n`)) {
      await once(response, 'drain', { signal: stop.signal });
    }
  }
}

const server = http.createServer((request, response) => {
  const [, verb, topic] = /^\/(hooks|streams)\/([\w-]{1,100})$/.exec(request.url) ?? [];
  const handle = { 'POST hooks': receive, 'GET streams': stream }[`${request.method} ${verb}`];
  if (!handle) return response.writeHead(404).end();
  return handle(request, response, topic).catch((error) => {
    if (!request.socket?.destroyed) console.error(error);
    if (!response.headersSent) response.writeHead(error.code === 'SPANLOG_FULL' ? 507 : 500);
    response.end();
  });
});
server.listen(Number(port), '127.0.0.1', () => console.log(`listening on ${server.address().port}`));
process.once('SIGTERM', () => server.close(() => store.close()));
process.once('SIGTERM', () => server.closeAllConnections());
