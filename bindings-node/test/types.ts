// Compiled with `tsc --strict` but never run, to test the type declarations.

import {
  Batch, Cursor, Delivery, Message, NewMessage, Queue, QueueReader, QueueRecord, Receipt,
  SpanlogError, Store, attach, attachQueue, destroy, open, openAsync, openQueue, openQueueAsync,
  PermanentError, Worker, verify,
} from 'spanlog';
import type {
  Bounds, CleanPlan, ErrorCode, Inspection, Lag, Options, QueueOptions, ReadStatus, Seek,
  VerificationReport,
} from 'spanlog';

const options: Options = {
  directories: ['/a', new URL('file:///b'), { path: '/c', role: 'draining', thresholds: { force: 0.8 } }],
  placement: 'free-space',
  durability: 'async=100ms,1MiB',
  segmentSize: '1MiB',
  retention: '72h',
};

export async function everything(): Promise<void> {
  const store: Store = open('/root', options);
  using other = attach(store.token);
  await using third = await openAsync(new URL('file:///other'));
  const message = new NewMessage('tea', { keys: ['a'], properties: { b: 'c' } });
  const receipt: Receipt = store.append('orders', 'tea', { queue: 1, keys: ['a'] });
  const { position, queueOffset, storeMs }: { position: bigint; queueOffset: bigint; storeMs: number } =
    await store.appendDurable('orders', new Uint8Array(3));
  store.appendMany('orders', new Set([message]));
  await other.appendManyDurable('orders', [message, 'tea'], { tags: 'drink' });
  const batch: Batch = store.read('orders', 0, queueOffset, { maxMessages: 10, verify: false });
  const status: ReadStatus = batch.status;
  if (status === 'too_large') store.read('orders', 0, 0, { where: 'price > 10' });
  for (const found of batch) {
    const body: Buffer = found.body;
    const tags: string | undefined = found.tags;
    const region: string | undefined = found.properties['region'];
    console.log(body, tags, region, found.queueOffset + 1n, found.storeMs + storeMs);
  }
  const one: Message = third.get(position);
  const bounds: Bounds | undefined = store.bounds(one.topic);
  const isReadable: boolean = await store.wait('orders', 0, bounds?.max ?? 0, { timeoutMs: 5 });
  const controller = new AbortController();
  for await (const next of store.follow('orders', 0, 0n, { signal: controller.signal })) {
    if (isReadable) console.log(next.text());
  }
  const sound: boolean = (await store.verify()).isSound && (await verify('/root')).isSound;
  console.log(store.query('orders', 'key', { kind: 'tag' }).length, sound);
  const plan: CleanPlan = store.planClean({ manual: true });
  const reports: Inspection = store.inspect();
  console.log(plan.decisions[0]?.reason === 'expired', reports.queues, receipt.end);
  try {
    await store.close();
  } catch (error) {
    if (error instanceof SpanlogError) {
      const code: ErrorCode = error.code;
      console.log(code, error.limit, error.range?.start);
    }
  }
  await destroy('/root');
}

export async function consuming(store: Store): Promise<void> {
  await using cursor: Cursor = await store.cursor('orders', 'billing', {
    queues: [0], visibilityMs: 5, holdBytes: 1 << 30, maxAttempts: 3, tags: 'a || b', where: 'c > 1',
  });
  const { signal } = new AbortController();
  const delivery: Delivery = await cursor.poll({ maxMessages: 5, timeoutMs: 5, signal });
  for (const message of delivery) cursor.ack(message);
  const missedEnd: bigint | undefined = delivery.missed[0]?.offsets.end;
  const code: ErrorCode | undefined = delivery.failures[0]?.error.code;
  const targets: Seek[] = ['start', 'end', { queue: 0, offset: missedEnd ?? 0 }, { timeMs: 5 }];
  for (const target of targets) cursor.seek(target);
  for await (const message of cursor) cursor.ackUpTo(message.queue, message.queueOffset + 1n);
  const lag: Lag = cursor.lag();
  const acknowledged: bigint | undefined = cursor.report().queues[0]?.acknowledged;
  await cursor.flush();
  await store.deleteCursor('orders', 'other');
  console.log(code, lag.ageMs, acknowledged, cursor.nextDueMs, store.cursors()[0]?.isOpen);
}

export async function working(jobs: Cursor): Promise<void> {
  const { queueOffset }: Receipt = jobs.put('wash', { queue: 1, tags: 'loud' });
  const job: Message | undefined = await jobs.get({ timeoutMs: 5 });
  if (job === undefined) return;
  jobs.extend(job, { timeMs: 60_000 });
  if (job.queueOffset === queueOffset) jobs.nack(job, { delayMs: 5 });
  else jobs.nack(job);
  await jobs.deadLetter(job);
}

const small: QueueOptions = { onFull: 'block=5ms', maxRecord: 1 << 20, directories: ['/a'] };

export async function queueing(): Promise<void> {
  using queue: Queue = openQueue('/root', small);
  await using other = await openQueueAsync('/root', { onFull: 'drop-oldest', durability: 'each' });
  const end: bigint = queue.push('tea') + queue.pushMany([new Uint8Array(3)]);
  const later: bigint = await other.pushAsync('tea') + await other.pushManyAsync(['tea']);
  const reader: QueueReader = attachQueue(queue.token).reader('billing');
  const record: QueueRecord | undefined = await reader.pop({ timeoutMs: 5 }) ?? reader.peek();
  if (record) reader.ackUpTo(record);
  for await (const one of reader.records({ persistent: false })) reader.ackUpTo(one.end);
  const sound: boolean = (await queue.verify()).isSound;
  const skipped: bigint | undefined = reader.skipDamaged()?.end;
  console.log(end, later, sound, skipped, reader.stat().unreadBytes, queue.stat().readers[0]?.reading);
}

export async function verifying(): Promise<void> {
  const { isSound, findings }: VerificationReport =
    await verify('/root', { directories: ['/a'], onProgress: console.log });
  if (!isSound) console.log(findings[0]?.kind);
}

export async function work(cursor: Cursor): Promise<void> {
  cursor.put({ to: 'ann' });
  await using worker = new Worker(cursor, async (job, signal) => {
    if (job.json<{ to: string }>().to === '') throw new PermanentError('no recipient');
    signal.throwIfAborted();
  }, { concurrency: 4, onError: (error, job) => console.log(error, job?.attempt) });
  await worker.run({ untilIdle: true });
}

export function invalid(store: Store, cursor: Cursor, queue: Queue): void {
  // @ts-expect-error: invalid target
  cursor.seek('middle');
  // @ts-expect-error: missing queue
  cursor.seek({ offset: 5 });
  // @ts-expect-error: the cursor has a topic
  cursor.put('tea', { topic: 'orders' });
  // @ts-expect-error: poll returns a promise
  cursor.poll().length;
  // @ts-expect-error: a record cannot be a number
  queue.push(5);
  // @ts-expect-error: unknown option
  openQueue('/root', { retention: '1h' });
  // @ts-expect-error: only readers can acknowledge
  queue.ackUpTo(5n);
  // @ts-expect-error: missing body
  store.append('orders');
  // @ts-expect-error: properties must be strings
  store.append('orders', '', { properties: { count: 7 } });
  // @ts-expect-error: unknown option
  open('/root', { path: ['/a'] });
  // @ts-expect-error: invalid placement
  open('/root', { placement: 'nearest' });
  // @ts-expect-error: an offset must not be a string
  store.read('orders', 0, '0');
  // @ts-expect-error: a position is a bigint
  const position: number = store.append('orders', '').position;
  // @ts-expect-error: unknown status
  if (store.read('orders', 0, 0).status === 'nothing') console.log(position);
  // @ts-expect-error: private constructor
  new Store();
}
