// A web application with a worker: `node web_app.mjs`, then `curl localhost:8000/ann`.

import { createServer } from 'node:http';
import { Worker, open } from 'spanlog';

const store = open('mails', { shared: true });
const jobs = await store.cursor('mails', 'mailer');
const server = createServer((request, response) => {
  jobs.put({ to: request.url.slice(1) });
  response.writeHead(202).end();
}).listen(8000, '127.0.0.1', () => console.log('listening on', server.address().port));

const send = async (job) => console.log('mail to', job.json().to);
await new Worker(jobs, send, { concurrency: 4 }).run(); // until SIGINT or SIGTERM
server.close(() => store.close());
