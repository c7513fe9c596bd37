// A queue between two threads of a program: `node queue.mjs [DIRECTORY] [COUNT]`.
//
// The main thread pushes measurements faster than the worker thread processes them. The queue keeps
// them on disk, within a fixed budget. After a crash, the worker continues at its last
// acknowledgement.

import { Worker, isMainThread, workerData } from 'node:worker_threads';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { attachQueue, openQueue } from 'spanlog';

async function produce(root, count) {
  const queue = openQueue(root, { capacity: '16MiB', onFull: 'block=10m' });
  const { records, readers } = queue.stat();
  console.log(`${records} records left from the last run, ${readers.length} readers`);
  const data = { token: queue.token, count: records + count };
  const worker = new Worker(fileURLToPath(import.meta.url), { workerData: data });

  for (let number = 0; number < count; number += 100) {
    const batch = Array.from({ length: Math.min(100, count - number) }, (_, at) =>
      JSON.stringify({ number: number + at, load: Math.random() }));
    await queue.pushManyAsync(batch); // atomic; waits while the queue is full
  }
  const { bytes, mappedSegments, segmentSize } = queue.stat();
  const mapped = mappedSegments * segmentSize;
  console.log(`pushed ${count} records: ${bytes} bytes on disk, ${mapped} in memory`);

  await new Promise((resolve) => { worker.once('exit', resolve); });
  console.log(`${queue.stat().records} records left`);
  await queue.close();
}

async function consume({ token, count }) {
  const queue = attachQueue(token);
  const reader = queue.reader('averages');
  let [sum, processed] = [0, 0];
  while (processed < count) {
    const records = await reader.popMany({ maxRecords: 50 });
    for (const record of records) sum += JSON.parse(record.text()).load;
    processed += records.length;
    reader.ackUpTo(records.at(-1)); // and all records before it
    await nextTurn();
  }
  console.log(`processed ${processed} records, average load ${(sum / processed).toFixed(1)}`);
  await queue.close();
}

const [root = 'measurements', count = '10000'] = process.argv.slice(2);
if (isMainThread) await produce(root, Number(count));
else await consume(workerData);
