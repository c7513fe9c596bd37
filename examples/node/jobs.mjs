// A job queue with several workers and retries: `node jobs.mjs [DIRECTORY]`.
//
// Jobs and their attempts survive a crash. A job that has failed three times is moved to the topic
// `%DLQ%workers`.

import { Worker, open } from 'spanlog';

const store = open(process.argv[2] ?? 'jobs-store');
const jobs = await store.cursor('jobs', 'workers', { maxAttempts: 3 });

async function run(job) {
  const text = job.text();
  if (text === 'broken' || (text === 'flaky' && job.attempt < 3)) throw new Error('job failed');
  console.log(`${text}: done in attempt ${job.attempt}`);
}

for (const body of ['wash', 'flaky', 'dry', 'broken', 'fold']) jobs.put(body);
// Without `untilIdle`, it waits for more jobs until SIGINT or SIGTERM.
await new Worker(jobs, run, { concurrency: 3, backoffMs: 0 }).run({ untilIdle: true });

for (const job of store.messages('%DLQ%workers')) console.log(`${job.text()}: failed`);
await store.close();
