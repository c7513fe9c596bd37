/// <reference types="node" />

/**
 * spanlog: a message log and queue on one disk or many, inside your program.
 *
 * Most programs need only a queue. It keeps its records when the program ends or crashes:
 *
 * ```js
 * import { openQueue } from 'spanlog';
 *
 * const queue = openQueue('outbox', { capacity: '256MiB' });
 * queue.push('{"to": "https://example.org/hook"}');
 *
 * const reader = queue.reader();
 * for await (const record of reader) { // waits for the next record
 *   await deliver(record.body);
 *   reader.ackUpTo(record); // crash before this line, and you get the record again
 * }
 * ```
 *
 * For topics, retries, or reading old messages again by offset, time or key, use a store:
 *
 * ```js
 * import { open } from 'spanlog';
 *
 * const store = open('store');
 * store.append('orders', 'two teapots', { tags: 'kitchen', keys: ['order-7'] });
 *
 * for await (const message of store.follow('orders')) { // waits for the next message
 *   console.log(message.queueOffset, message.text());
 * }
 * ```
 *
 * See {@link openQueue} and {@link Queue} for queues, {@link open} and {@link Store} for stores,
 * {@link Cursor} for job queues and other consumers with acknowledgements, and {@link verify} for
 * checking the files of a store.
 *
 * **Blocking.** Functions that wait return a promise. Three others can block the event loop and
 * have a variant that does not:
 *
 * - {@link open} and {@link openQueue} after a crash: use {@link openAsync}, {@link
 *   openQueueAsync};
 * - {@link Store.append} with `durability: 'group'`: use {@link Store.appendDurable};
 * - {@link Queue.push} with `durability` set to `group` or `each`, or with `onFull: 'block=...'`:
 *   use {@link Queue.pushAsync}.
 *
 * With the option `shared`, any call can block while it waits for the process that owns the files.
 *
 * **Numbers.** Positions and queue offsets are returned as `bigint`, and accepted as `bigint` or as
 * integers up to 2^53 - 1. Times (milliseconds since 1970), sizes and counts are `number`.
 * `JSON.stringify` accepts messages, records, receipts, reports and errors, and writes each
 * `bigint` in them as a string.
 *
 * **Errors.** Operations fail with a {@link SpanlogError}. An argument of the wrong type is a
 * `TypeError` and a number out of range a `RangeError`, both with `code: 'SPANLOG_INVALID'`.
 * Unknown fields in options and messages are errors too; fields that are `undefined` are ignored.
 * Functions that return a promise never throw: they reject. The methods of a closed handle fail
 * with `SPANLOG_CLOSED`, except that a `for await` loop ends.
 *
 * **Threads.** A handle can be used only in the thread that created it. To share a store or queue
 * with a worker thread, pass its `token` to {@link attach} or {@link attachQueue} there.
 */

/**
 * Opens the queue at `root`. Creates it if it does not exist.
 *
 * After a crash the queue is recovered first: see {@link Queue.recovery}.
 *
 * @throws `SPANLOG_INVALID` if an option is out of range, `root` contains a store, or there is no
 * queue and `create` is false.
 * @throws `SPANLOG_LOCKED` if the queue is already open, in this or another process.
 * @throws `SPANLOG_OFFLINE` if a directory or a segment file is missing.
 * @throws `SPANLOG_FOREIGN` if a directory belongs to another queue or store.
 * @throws `SPANLOG_VERSION` if a later release of spanlog wrote the queue.
 * @throws `SPANLOG_CORRUPT` if a file of the queue is corrupt.
 * @throws `SPANLOG_FULL` or `SPANLOG_IO` if a disk operation failed.
 */
export function openQueue(root: string | URL, options?: QueueOptions): Queue;

/** Like {@link openQueue}, without blocking the event loop. */
export function openQueueAsync(root: string | URL, options?: QueueOptions): Promise<Queue>;

/**
 * Returns another handle of a queue that is open in this process, for use in a worker thread.
 * `token` is the queue's {@link Queue.token}.
 *
 * @throws `SPANLOG_CLOSED` if the queue was closed.
 */
export function attachQueue(token: number): Queue;

/**
 * A persistent queue of records with a fixed budget of memory and disk space.
 *
 * Records are pushed at the end and popped in order by named readers, each with its own position. A
 * record is kept until every reader has acknowledged it. If there is no reader yet, all records are
 * kept.
 */
export class Queue {
  private constructor();
  /** Root directory of the queue. */
  readonly root: string;
  /** Identifies the queue to {@link attachQueue} in other threads of this process. */
  readonly token: number;

  /**
   * Pushes one record and returns the position of its end.
   *
   * The record survives a crash of the process immediately, and a power failure once it is flushed
   * (see {@link QueueOptions.durability}). With `onFull: 'block=...'` and with `durability` set to
   * `group` or `each`, this blocks the event loop: use {@link Queue.pushAsync} instead.
   *
   * @throws `SPANLOG_TOO_LARGE` if the record is longer than `maxRecord` or than the capacity
   * allows.
   * @throws `SPANLOG_FULL` if the queue is full (see {@link QueueOptions.onFull}) or a disk is.
   * @throws `SPANLOG_POISONED` if an earlier flush failed: close and reopen the queue.
   * @throws `SPANLOG_IO` if a disk operation failed.
   */
  push(body: Body): bigint;
  /**
   * Pushes several records atomically and returns the position of the end of the last one. After a
   * crash the queue contains all of them or none.
   *
   * @throws The errors of {@link Queue.push}.
   */
  pushMany(bodies: Iterable<Body>): bigint;
  /**
   * Like {@link Queue.push}, without blocking the event loop. Records are pushed in the order of
   * the calls.
   */
  pushAsync(body: Body): Promise<bigint>;
  /** Like {@link Queue.pushMany}, without blocking the event loop. */
  pushManyAsync(bodies: Iterable<Body>): Promise<bigint>;

  /**
   * Returns a handle of the reader `name`. Creates the reader if it does not exist; it then starts
   * at the oldest record in the queue.
   *
   * A name has 1 to 24 characters of `A-Z a-z 0-9 . _ -`. A queue has at most 8 readers. Default:
   * `default`.
   *
   * @throws `SPANLOG_INVALID` if the name is invalid.
   * @throws `SPANLOG_TOO_LARGE` if the queue already has 8 readers.
   * @throws `SPANLOG_FULL` or `SPANLOG_IO` if the new reader cannot be saved.
   */
  reader(name?: string): QueueReader;
  /**
   * Removes a reader, so that the queue no longer keeps records for it. Its handles fail with
   * `SPANLOG_CLOSED` from then on.
   *
   * @throws `SPANLOG_INVALID` if there is no such reader.
   * @throws `SPANLOG_FULL` or `SPANLOG_IO` if the removal cannot be saved. The reader exists again
   * once the queue is reopened.
   */
  removeReader(name: string): void;
  /** Returns the metrics as OpenMetrics text, for Prometheus. */
  metricsText(): string;
  /**
   * Waits until there is space again after a push failed with `SPANLOG_FULL`. Resolves to false
   * if the timeout elapsed. The space is not reserved, so the next attempt may fail again.
   */
  waitSpace(options?: WaitOptions): Promise<boolean>;

  /** Returns the options in force: the saved ones as they are now, and those of this opening. */
  options(): Required<Omit<QueueOptions, 'directories'>>;
  /**
   * Changes saved options, durably and for all processes. The others stay as they are.
   *
   * @throws `SPANLOG_INVALID` if a value is invalid, or an option is not one that is saved.
   * @throws `SPANLOG_FULL` or `SPANLOG_IO` if the change cannot be saved.
   */
  configure(options: QueueOptions): Promise<OptionChange[]>;
  /** Returns what opening the queue found and recovered. */
  recovery(): QueueRecovery;
  /** Returns statistics of the queue and its readers. */
  stat(): QueueStat;
  /**
   * Makes all records pushed and all acknowledgements made before the call durable.
   *
   * @throws `SPANLOG_IO` or `SPANLOG_FULL` if the flush failed. Pushes and flushes then fail with
   * `SPANLOG_POISONED` until the queue is reopened, unless the process only lacked a resource such
   * as a file descriptor.
   */
  flush(): Promise<void>;
  /**
   * Reads and checks all records kept. This changes nothing, but can take long. Ranges without
   * valid records are findings of the report, not an error.
   */
  verify(): Promise<VerificationReport>;
  /**
   * Does the work of the background threads that is due, in a queue opened with
   * `background: false`: preallocates a segment, and flushes records and acknowledgements. Returns
   * when to call this again, as {@link Store.run} does.
   */
  run(): 'again' | 'soon' | 'idle' | number;

  /**
   * Closes this handle. Closing the last handle flushes and closes the queue. Running waits of this
   * handle reject with `SPANLOG_CLOSED`. Closing a closed handle does nothing.
   *
   * @throws The first error that prevented a clean close, such as `SPANLOG_IO` or
   * `SPANLOG_POISONED`. The queue is closed nevertheless and recovers when it is next opened.
   */
  close(): Promise<void>;
  /** Closes the handle like {@link Queue.close}, but blocks until that is done. For `using`. */
  [Symbol.dispose](): void;
  /** Calls {@link Queue.close}. For `await using`. */
  [Symbol.asyncDispose](): Promise<void>;
}

/**
 * A named reader of a {@link Queue}. It pops records in the order in which they were pushed.
 *
 * Records that were popped but not acknowledged are delivered again after {@link
 * QueueReader.rewind} and after the queue is reopened. All handles of the same name share one
 * position. The queue keeps a reader's unacknowledged records until {@link Queue.removeReader}.
 */
export class QueueReader implements AsyncIterable<QueueRecord> {
  private constructor();
  /** Name of the reader. */
  readonly name: string;

  /**
   * Pops the next record, or waits for one. Returns `undefined` if `timeoutMs` elapsed.
   *
   * @throws `SPANLOG_GONE` if the queue was full and dropped records that this call would have
   * popped. `range` is the dropped range; the next call continues after it.
   * @throws `SPANLOG_CORRUPT` if there is no valid record at the reader's position: see
   * {@link QueueReader.skipDamaged}.
   * @throws `SPANLOG_OFFLINE` if the file or the disk of the next record is missing.
   * @throws `SPANLOG_IO` if a disk operation failed.
   * @throws The reason of `signal` if it is aborted.
   */
  pop(options?: WaitOptions): Promise<QueueRecord | undefined>;
  /** Like {@link QueueReader.pop}, but returns `undefined` immediately if there is no record. */
  popNow(): QueueRecord | undefined;
  /**
   * Pops as many records as the limits allow, or waits for one. Returns an empty array if
   * `timeoutMs` elapsed.
   *
   * @throws The errors of {@link QueueReader.pop}.
   */
  popMany(options?: PopLimits & WaitOptions): Promise<QueueRecord[]>;
  /** Like {@link QueueReader.popMany}, but does not wait if there is no record. */
  popManyNow(options?: PopLimits): QueueRecord[];
  /**
   * Returns the next record without popping it, or `undefined` if there is none.
   *
   * @throws The errors of {@link QueueReader.pop}.
   */
  peek(): QueueRecord | undefined;

  /**
   * Pops records one by one and waits for new ones. Ends when the queue is closed or the reader is
   * removed, and throws the other errors of {@link QueueReader.pop}.
   */
  records(options?: IterationOptions): AsyncGenerator<QueueRecord, void, undefined>;
  /** Calls {@link QueueReader.records}. */
  [Symbol.asyncIterator](): AsyncGenerator<QueueRecord, void, undefined>;

  /**
   * Acknowledges a popped record, which can be given by its {@link QueueRecord.end}, and all
   * records before it. They are not delivered again, and their space can be reused.
   *
   * An acknowledgement survives a crash of the process immediately, and a power failure once the
   * queue was flushed.
   *
   * @throws `SPANLOG_INVALID` if this reader has not popped the record.
   * @throws `SPANLOG_FULL` or `SPANLOG_IO` if the acknowledgement cannot be saved. It is effective
   * until the queue is reopened.
   */
  ackUpTo(record: QueueRecord | Offset): void;
  /**
   * Moves back to the first unacknowledged record. If records from there on were dropped, the next
   * pop fails with `SPANLOG_GONE`.
   */
  rewind(): void;
  /** Returns the reader's positions, and how much it has not popped or acknowledged. */
  stat(): ReaderStat;
  /**
   * Skips corrupt bytes up to the next valid record and returns the skipped range of positions.
   * It skips offline records only if the last pop or peek has failed because of them. An
   * acknowledgement then gives them up for good.
   *
   * Returns `undefined` and skips nothing if the next record is valid, if there is none, or if the
   * next pop has to report dropped records first.
   */
  skipDamaged(): Range | undefined;
}

/**
 * The body of a record or message. Strings are stored as UTF-8, and plain objects and arrays as
 * JSON. Instances of other classes are refused.
 */
export type Body = string | NodeJS.ArrayBufferView | ArrayBuffer | object;

/** A record that was popped. */
export class QueueRecord {
  private constructor();
  /** The body. It is a copy, which stays valid after the queue is closed. */
  readonly body: Buffer;
  /** Number of records that were pushed before this one. */
  readonly number: bigint;
  /** Position of the start of the record in the queue. */
  readonly position: bigint;
  /** Position of the end of the record. Acknowledging up to here acknowledges the record. */
  readonly end: bigint;
  /** Returns the body decoded as UTF-8. */
  text(): string;
  /** Parses the body as JSON. Throws a `SyntaxError` if it is not JSON. */
  json<T = any>(): T;
  /** Returns all fields for `JSON.stringify`, with each `bigint` as a string. */
  toJSON(): object;
}

/** Limits for popping several records. */
export interface PopLimits {
  /** Maximum number of records, at least 1. Default: 256. */
  maxRecords?: number;
  /** Maximum total length of the bodies in bytes, except for the first record. Default: 1 MiB. */
  maxBytes?: number;
}

/** A size with a unit, such as `64MiB`. */
export type Size =
  `${number}${'B' | 'kB' | 'MB' | 'GB' | 'TB' | 'KiB' | 'MiB' | 'GiB' | 'TiB'}`;

/** A duration with a unit, such as `72h`. */
export type Duration = `${number}${'ms' | 's' | 'm' | 'h' | 'd'}`;

/**
 * Options for {@link openQueue}. Values out of range and unknown names are errors. Most options are
 * saved with the queue: one that is not given stays as it is, or has its default in a new queue.
 */
export interface QueueOptions {
  /**
   * Directories for segment files. Default: those that the queue already uses, or `segments` in the
   * root of a new queue.
   */
  directories?: readonly (string | URL | Directory)[];
  // Generated from QueueOptions::LIST (interface):
  /**
   * How the directory of each new segment is chosen: `rocketmq` (round-robin), `free-space` (in
   * proportion to free space) or `hash` (rendezvous hashing). Default: as saved, or `rocketmq`.
   */
  placement?: 'rocketmq' | 'free-space' | 'hash';
  /**
   * Length of the segment files of a new queue, a multiple of 4096 bytes; an existing queue keeps
   * its length. Default: `2MiB`; range: `4KiB` to `1GiB`.
   */
  segmentSize?: number | Size;
  /**
   * Maximum total length of the segment files. 0 selects no limit; otherwise there must be space
   * for at least 4 segments. It may be less than the records take: the queue is then full until
   * readers have acknowledged enough. Default: as saved, or `500MiB`.
   */
  capacity?: number | Size;
  /**
   * Maximum length of a record, which can span several segments, but must fit into the capacity
   * less one segment. Default: as saved, or `4MiB`; range: `1B` to `2147483647`.
   */
  maxRecord?: number | Size;
  /**
   * Whether popped records refer to the mapped files instead of being copied. Pops are faster, but
   * a record keeps its file from being reused, and the process ends with `SIGBUS` if a disk fails
   * under one. Default: `false`.
   */
  zeroCopy?: boolean;
  /**
   * Maximum number of segments mapped into memory at a time. Only a push of a longer record exceeds
   * it, because all segments of the record are mapped together. Default: `16`; range: `4` to
   * `60000`.
   */
  maxMaps?: number;
  /**
   * What a push does if the queue is full: `refuse` (fail), `drop-oldest` (delete the oldest
   * segment with all its records) or wait for readers, as in `block=10s`. Default: as saved, or
   * `refuse`.
   */
  onFull?: 'refuse' | 'drop-oldest' | `block=${Duration}`;
  /**
   * When pushed records are flushed to disk: `none` (when the operating system decides), `async`
   * (every second or 10,000 records, or with other limits as in `async=50ms,100`), `group` (before
   * a push returns; concurrent pushes share a flush) or `each` (before a push returns, with its own
   * flush). Default: as saved, or `async`.
   */
  durability?: 'none' | 'async' | `async=${Duration},${number}` | 'group' | 'each';
  /**
   * Disk usage thresholds, each a used ratio or free space as in `refuse:2GiB`. A directory above
   * `force` takes no new segment file while another one can; once all are above `refuse`, pushes
   * that need a new file fail. The default ones apply only without a `capacity`: with one, a disk
   * counts only when it is nearly out of space. Default: as saved, or
   * `clean:75%,force:85%,refuse:90%`.
   */
  thresholds?: Thresholds | string;
  /**
   * Whether to only look at the records that the queue has when it is opened. This takes no lock
   * and changes no file: new readers are not saved, and pushes and acknowledgements fail. Default:
   * `false`.
   */
  readOnly?: boolean;
  /**
   * Whether to create the queue if it does not exist. Default: `true`.
   */
  create?: boolean;
  /**
   * Whether background threads preallocate segments and flush; otherwise the caller runs these
   * tasks by calling `run`. Default: `true`.
   */
  background?: boolean;
  // End of the generated lines.
}

/**
 * Opens the store at `root`. Creates it if it does not exist.
 *
 * Without `directories`, the store uses the directories it already has; a new store gets
 * `commitlog` in its root. A store that was not closed cleanly is recovered first, which can take
 * seconds: see {@link openAsync} and {@link Store.recovery}. A failed open changes no message. With
 * `leader`, opening also waits up to `peerTimeout` if it is unreachable.
 *
 * @throws `SPANLOG_INVALID` if an option is out of range, a directory cannot be used, or no store
 * exists and `create` is false.
 * @throws `SPANLOG_LOCKED` if another process or another handle has the store open for writing.
 * @throws `SPANLOG_OFFLINE` if a needed directory or segment is missing, and `allowOffline` is
 * not set.
 * @throws `SPANLOG_FOREIGN` if a directory belongs to another store.
 * @throws `SPANLOG_VERSION` if a later release of spanlog wrote the store.
 * @throws `SPANLOG_CORRUPT` if the log is corrupt before its end, and `onDamage` is `refuse`.
 * @throws `SPANLOG_IO` or `SPANLOG_FULL` if an operation of the file system failed.
 */
export function open(root: string | URL, options?: Options): Store;

/** Like {@link open}, without blocking the event loop. */
export function openAsync(root: string | URL, options?: Options): Promise<Store>;

/**
 * Returns another handle of a store that is open in this process, for use in a worker thread.
 * `token` is the store's {@link Store.token}.
 *
 * @throws `SPANLOG_CLOSED` if the store was closed.
 */
export function attach(token: number): Store;

/** A store of messages: one log, and queues that divide its messages by topic and number. */
export class Store {
  private constructor();
  /** Root directory of the store. */
  readonly root: string;
  /** Identifies the store to {@link attach} in other threads of this process. */
  readonly token: number;

  /**
   * Appends a message. A topic has 1 to 255 ASCII letters, digits, `%`, `|`, `_`, `-` and `.`.
   *
   * When this returns, the message survives a crash of the process. With `durability: 'group'` it
   * also survives a power failure, but the call blocks the event loop during the flush, and
   * with `minFollowers` until they acknowledge: use {@link Store.appendDurable} instead. After an
   * error the message is not in the log, with two exceptions: if the flush fails or the message is
   * unreplicated, it may or may not survive.
   *
   * @throws `SPANLOG_INVALID` if the message is invalid, its topic has RocketMQ batch queues, or
   * the store was opened read-only.
   * @throws `SPANLOG_TOO_LARGE` if the message exceeds a size limit.
   * @throws `SPANLOG_FULL` if no directory has space for the message.
   * @throws `SPANLOG_OFFLINE` if the end of the log may be in an offline directory.
   * @throws `SPANLOG_IO` if the message cannot be written.
   * @throws `SPANLOG_POISONED` if a flush has failed: close and reopen the store.
   * @throws `SPANLOG_NOT_LEADER` if the store is a follower.
   * @throws `SPANLOG_UNREPLICATED` if fewer than `minFollowers` acknowledged the message in time.
   */
  append(topic: string, body: Body, options?: AppendOptions): Receipt;
  /**
   * Appends messages of one topic and queue, one after the other. Either all of them are appended
   * or none. Returns where the first one was stored.
   *
   * @throws `SPANLOG_INVALID` if there are no messages, or an error of {@link Store.append}.
   */
  appendMany(
    topic: string,
    messages: Iterable<Body | NewMessage>,
    options?: AppendManyOptions,
  ): Receipt;
  /**
   * Appends a message and waits until it is durable. Messages are appended in the order of the
   * calls, and concurrent calls share a flush.
   *
   * @throws The errors of {@link Store.append}.
   */
  appendDurable(topic: string, body: Body, options?: AppendOptions): Promise<Receipt>;
  /**
   * Like {@link Store.appendMany}, but waits until the messages are durable.
   *
   * @throws The errors of {@link Store.appendMany}.
   */
  appendManyDurable(
    topic: string,
    messages: Iterable<Body | NewMessage>,
    options?: AppendManyOptions,
  ): Promise<Receipt>;

  /**
   * Returns the messages of a queue, starting at `offset`, and waits for new ones until the store
   * is closed. Skips messages that retention deletes in the meantime. `queue` and `offset` default
   * to 0.
   *
   * @throws The reason of `signal` if it is aborted, or an error of {@link Store.read}.
   */
  follow(
    topic: string,
    queue?: number,
    offset?: Offset,
    options?: FollowOptions,
  ): AsyncGenerator<Message, void, undefined>;
  /**
   * Iterates over the messages of a queue from `offset` up to its current end. Skips deleted
   * messages. `queue` and `offset` default to 0, and the limits apply to each read.
   *
   * @throws The errors of {@link Store.read}.
   */
  messages(
    topic: string,
    queue?: number,
    offset?: Offset,
    options?: ReadOptions,
  ): Generator<Message, void, undefined>;
  /**
   * Reads messages of a queue, starting at `offset`. `queue` and `offset` default to 0.
   *
   * Returns as many messages as the limits allow, but at least one if there is any.
   * {@link Batch.status} tells why a batch is empty. If a message after the first one is corrupt,
   * the batch ends before it, and {@link Batch.error} describes it.
   *
   * This is one batch; {@link Store.messages} iterates over the whole queue. Without `offset`, it
   * begins at the oldest message that is left. At the offset of a deleted one, it is empty.
   *
   * Like `fs.readFileSync`, this blocks the event loop while data is read from disk. Use small
   * limits for messages that are no longer in the page cache.
   *
   * @throws `SPANLOG_OFFLINE`, `SPANLOG_CORRUPT` or `SPANLOG_IO` if the first message cannot be
   * read.
   */
  read(topic: string, queue?: number, offset?: Offset, options?: ReadOptions): Batch;
  /**
   * Returns the message whose record starts at `position`.
   *
   * @throws `SPANLOG_GONE` if the message was deleted by retention or lost with its directory.
   * @throws `SPANLOG_OFFLINE` if it is in a directory that is offline.
   * @throws `SPANLOG_INVALID` if no record starts at `position`.
   * @throws `SPANLOG_CORRUPT` or `SPANLOG_IO` if the record cannot be read.
   */
  get(position: Offset): Message;
  /**
   * Finds the messages of a topic with the given key, newest first.
   *
   * The search starts at the newest message with the key, and skips index files outside the time
   * range. Where the key index is incomplete, corrupt or disabled, the log is searched instead.
   *
   * @throws `SPANLOG_CORRUPT` if a record is corrupt, and `onDamage` is not `skip`.
   * @throws `SPANLOG_OFFLINE` if a part of the log is offline, and `allowOffline` is not set.
   * @throws `SPANLOG_IO` if a file cannot be read.
   */
  query(topic: string, key: string, options?: QueryOptions): Batch;
  /**
   * Finds the messages of a topic with the given unique id or RocketMQ message id, newest first.
   * There is only one, unless a producer used a unique id twice.
   *
   * @throws The errors of {@link Store.query}.
   */
  findById(topic: string, id: string, options?: { verify?: boolean }): Batch;
  /**
   * Finds a message by its store time and returns its queue offset.
   *
   * With `lower`, this is the first message at or after the time, or the end of the queue if all
   * are earlier. With `upper`, it is the last message at or before the time, or the first message
   * if all are later. Default: `lower`, and queue 0.
   *
   * @throws `SPANLOG_CORRUPT`, `SPANLOG_OFFLINE` or `SPANLOG_IO` if a message cannot be read during
   * the search.
   */
  offsetAt(
    topic: string,
    queue: number | undefined,
    options: { timeMs: number; boundary?: 'lower' | 'upper' },
  ): bigint;
  /**
   * Returns the first offset kept and the end of a queue, or `undefined` if the queue never had a
   * message. Default queue: 0.
   */
  bounds(topic: string, queue?: number): Bounds | undefined;

  /**
   * Waits until a queue has a readable message at or after `offset`. Returns true if it has, false
   * if `timeoutMs` elapsed. The queue need not exist yet. `queue` and `offset` default to 0.
   *
   * @throws The reason of `signal` if it is aborted.
   */
  wait(topic: string, queue?: number, offset?: Offset, options?: WaitOptions): Promise<boolean>;
  /**
   * Waits until the readable part of the log extends past `position`. Otherwise like
   * {@link Store.wait}.
   */
  waitAppended(position: Offset, options?: WaitOptions): Promise<boolean>;

  /**
   * Opens the cursor `name` of a topic. Creates it if it does not exist.
   *
   * It can be opened several times, for example in worker threads. Each message is delivered to one
   * of its handles.
   *
   * @throws `SPANLOG_INVALID` if the name, the topic or an option is invalid, or the store was
   * opened read-only.
   * @throws `SPANLOG_CORRUPT` if the journal is corrupt. Repair the store with `spanlog repair`.
   * @throws `SPANLOG_IO` or `SPANLOG_FULL` if the cursor cannot be saved.
   */
  cursor(topic: string, name: string, options?: CursorOptions): Promise<Cursor>;

  /**
   * Stores a message that only appears in its topic after {@link Store.commit}. Returns the id of
   * the transaction: the message's `id`, its property `UNIQ_KEY`, or else a new unique id. Nothing
   * is stored if the topic has had this id within `idWindow`, or has an open transaction with it.
   *
   * The transaction stays open until it is decided, across restarts and regardless of retention.
   * Preparing and deciding are as durable as an append.
   *
   * @throws `SPANLOG_INVALID` if the message has a delay, or any error of {@link Store.append}.
   */
  prepare(topic: string, body: Body, options?: AppendOptions): Promise<string>;
  /**
   * Appends a prepared message to its topic.
   *
   * @throws `SPANLOG_INVALID` if the transaction is unknown or was already decided.
   */
  commit(id: string): Promise<void>;
  /**
   * Discards a prepared message.
   *
   * @throws `SPANLOG_INVALID` if the transaction is unknown or was already decided.
   */
  rollback(id: string): Promise<void>;

  /** Returns the metrics as OpenMetrics text, for Prometheus. */
  metricsText(): string;
  /**
   * Waits until there is space again after an append failed with `SPANLOG_FULL`. Resolves to false
   * if the timeout elapsed. The space is not reserved, so the next attempt may fail again.
   */
  waitSpace(options?: WaitOptions): Promise<boolean>;
  /**
   * Returns a value of the state, if the key exists and has not expired. The state is a table for
   * metadata, such as subscriptions, which retention never deletes.
   *
   * @throws `SPANLOG_CORRUPT` or `SPANLOG_IO` if the file of the state cannot be read.
   */
  state(key: string): Buffer | undefined;
  /** Returns the entries whose keys start with `prefix`, ordered by the bytes of their keys. */
  scanState(prefix?: string, options?: ScanStateOptions): Map<string, Buffer>;
  /** Sets a value of the state, or removes it with `null`. See {@link Store.updateState}. */
  setState(key: string, value: StateValue, options?: StateOptions): Promise<void>;
  /**
   * Like {@link Store.setState}, but only if the key has the value `expected`, or with `null` or
   * `undefined` does not exist. Resolves to true if so.
   */
  compareAndSetState(
    key: string,
    expected: StateValue | undefined,
    value: StateValue,
    options?: StateOptions,
  ): Promise<boolean>;
  /**
   * Changes several values of the state atomically and resolves to true, or changes none and
   * resolves to false if an expectation does not hold. Changes have the durability of appends. They
   * are made before the call returns its promise, so they are ordered with appends.
   *
   * @throws `SPANLOG_INVALID` unless each key has 1 to 1024 bytes and no NUL, or if `ttlMs` is 0.
   * @throws `SPANLOG_TOO_LARGE` if a value exceeds 8 MiB, the update 32 MiB, or the state 256 MiB.
   * @throws Any error of {@link Store.append}.
   */
  updateState(changes: StateEntries<StateValue>, options?: UpdateStateOptions): Promise<boolean>;
  /** Returns what opening the store found and repaired. */
  recovery(): Recovery;
  /**
   * Reads and compares all files of the store, as {@link verify} does. The store can be used
   * meanwhile.
   */
  verify(options?: VerifyOptions): Promise<VerificationReport>;

  /**
   * Picks up new messages and deleted segments in a store that was opened read-only while another
   * process writes to it. Returns true if there were any. Methods that wait do this by themselves.
   * In a store opened for writing, this does nothing and returns false.
   *
   * @throws `SPANLOG_IO`, `SPANLOG_OFFLINE` or `SPANLOG_CORRUPT` if the store's files cannot be
   * read.
   */
  refresh(): boolean;
  /**
   * Runs one step of background work, in a store opened with `background: false`. Returns when to
   * run it again: immediately (`again`), after a short delay (`soon`), when there is new work
   * (`idle`), or at a time in milliseconds since 1970.
   *
   * @throws `SPANLOG_INVALID` if the store has background threads or was opened read-only.
   */
  run(task: Task): 'again' | 'soon' | 'idle' | number;

  /** Returns the options in force: the saved ones as they are now, and those of this opening. */
  options(): Required<Omit<Options, 'directories'>>;
  /**
   * Changes saved options, durably and for all processes. The others stay as they are, and so do
   * thresholds that are not named. The options change together or not at all. Then the given
   * directories get their roles and thresholds, or are added. This works on a full disk.
   *
   * @throws `SPANLOG_INVALID` if a value is invalid, or an option is not one that is saved.
   * @throws `SPANLOG_FULL` or `SPANLOG_IO` if the change cannot be saved.
   */
  configure(options: Options): Promise<OptionChange[]>;
  /**
   * Adds a directory to the open store, and creates it if necessary. It is available for the next
   * new segment.
   *
   * @throws `SPANLOG_INVALID` if it is one of the store's directories, is nested with one, or
   * contains segments.
   * @throws `SPANLOG_FOREIGN` if it belongs to another store.
   * @throws `SPANLOG_LOCKED` if another process uses it.
   * @throws `SPANLOG_OFFLINE` if it was removed while its disk was frozen, and that has not ended.
   */
  addDirectory(directory: string | URL | Directory): Promise<void>;
  /**
   * Overrides the disk usage of a directory, for quotas that its file system does not report.
   * Without `usage`, ends the override; closing the store does too. Meanwhile the directory counts
   * as a separate disk.
   *
   * @throws `SPANLOG_INVALID` if the store has no such directory.
   */
  setUsage(
    path: string | URL,
    usage?: { usedBytes: number; availableBytes: number },
  ): Promise<void>;

  // Generated from the operations (declarations):
  /**
   * Makes all messages appended before the call durable.
   *
   * @throws `SPANLOG_IO` or `SPANLOG_FULL` if the flush failed. The store then accepts no more
   * appends and must be reopened, unless the process only lacked a resource such as file
   * descriptors: then call again.
   * @throws `SPANLOG_OFFLINE` if the messages at the positions of the error died with their disk
   * before they were durable. This is reported once; the store continues on another disk.
   * @throws `SPANLOG_POISONED` if an earlier flush failed.
   */
  flush(): Promise<void>;
  /**
   * Waits until all messages appended before the call are in their consume queues. Functions that
   * read messages do this themselves. In a new root, this includes the older messages.
   *
   * @throws `SPANLOG_CORRUPT`, `SPANLOG_OFFLINE` or `SPANLOG_IO` if a record cannot be read for
   * indexing.
   * @throws With group durability, any error of {@link Store.flush}.
   */
  waitIndexed(): Promise<void>;
  /**
   * Returns the delayed messages that were not delivered yet, earliest first.
   *
   * @param topic Their topic. Without it, all topics are listed.
   * @param options.maxMessages Maximum number of messages. Default: 256.
   * @throws Any error of {@link Store.read}.
   */
  delayed(topic?: string, options?: { maxMessages?: number }): ParkedMessage[];
  /**
   * Cancels delayed messages by key or unique id.
   *
   * This is as durable as an append. Messages that were delivered, and those with a delay level of
   * a RocketMQ broker, are not affected.
   *
   * @param topic Their topic.
   * @param key One of their keys, or a unique id.
   * @returns The number of canceled messages.
   * @throws Any error of {@link Store.append} or {@link Store.read}. Some of the messages may have
   * been canceled.
   */
  cancel(topic: string, key: string): Promise<number>;
  /**
   * Returns the open transactions, oldest first. Call this periodically to decide those that were
   * abandoned.
   *
   * @param options.minAgeMs Minimum time since their messages were created. Default: 0.
   * @param options.maxMessages Maximum number of transactions. Default: 256.
   * @throws Any error of {@link Store.read}.
   */
  transactions(options?: { minAgeMs?: number; maxMessages?: number }): ParkedMessage[];
  /**
   * Advances the store's clock, so that a test does not have to wait. When this returns, the
   * delayed messages, retries, leases and times to live that end within `timeMs` are due.
   *
   * The clock keeps running, and is ahead until the store is closed. Retention ignores the skipped
   * time, so this never deletes a segment.
   *
   * @param options.timeMs The time to skip. All calls together may skip 100 years.
   * @throws `SPANLOG_INVALID` if the store was opened read-only or without the option `testClock`,
   * or `timeMs` is too long. In a shared store, the owner needs the option.
   * @throws Any error of {@link Store.append}, if delayed messages cannot be delivered. The clock
   * has advanced nevertheless.
   */
  advanceClock(options: { timeMs: number }): void;
  /**
   * Returns the state of all cursors, ordered by topic and name. In a store opened read-only, this
   * is the state last saved.
   *
   * @throws `SPANLOG_CORRUPT` if the journal is corrupt.
   * @throws `SPANLOG_IO` if that file or the consume queues cannot be read.
   * @throws `SPANLOG_FULL` if messages in use hold all `maxMaps` mappings.
   */
  cursors(): CursorReport[];
  /**
   * Deletes a cursor that is not open, durably.
   *
   * @param topic Topic of the cursor.
   * @param name Name of the cursor.
   * @throws `SPANLOG_INVALID` if the cursor does not exist, or the store was opened read-only.
   * @throws `SPANLOG_LOCKED` if the cursor is open.
   * @throws `SPANLOG_CORRUPT` if the journal is corrupt.
   * @throws `SPANLOG_IO` or `SPANLOG_FULL` if the change cannot be saved.
   */
  deleteCursor(topic: string, name: string): Promise<void>;
  /**
   * Returns the number of a cursor's jobs that are ready, running, delayed and dead. The cursor
   * need not be open.
   *
   * The first call reads what the cursor has not finished, and later ones only what has changed.
   * Delayed messages and dead letters are omitted while they cannot be read. Like the other calls
   * about jobs, this moves those whose last attempt was rejected to the dead letters. With the
   * option `shared`, a read-only store asks the owner.
   *
   * @param topic Topic of the cursor.
   * @param name Name of the cursor.
   * @throws `SPANLOG_INVALID` if the cursor does not exist.
   * @throws `SPANLOG_CORRUPT`, `SPANLOG_IO` or `SPANLOG_FULL` if the journal or a consume queue
   * cannot be read.
   */
  jobCounts(topic: string, name: string): JobCounts;
  /**
   * Returns the first jobs of a cursor that are in a state, without delivering them.
   *
   * Ready jobs are listed by queue, those that came back first. Running and delayed ones are
   * ordered by the time at which they are due, and dead ones by the time at which they failed. With
   * the option `shared`, a read-only store asks the owner.
   *
   * @param topic Topic of the cursor.
   * @param name Name of the cursor.
   * @param state State of the jobs.
   * @param options.maxMessages Maximum number of jobs. Default: 256.
   * @throws `SPANLOG_INVALID` if the cursor does not exist.
   * @throws Any error of {@link Store.read} or {@link Store.jobCounts}.
   */
  jobs(
    topic: string,
    name: string,
    state: JobState,
    options?: { maxMessages?: number },
  ): JobReport[];
  /**
   * Discards the jobs of a cursor that are in a state, durably. The cursor may be open, and its
   * workers keep the jobs that they run.
   *
   * Other cursors are not affected, and the messages can still be read. A message that was appended
   * with a delay is canceled, unless another cursor waits for it too: then it stays.
   *
   * @param topic Topic of the cursor.
   * @param name Name of the cursor.
   * @param state State of the jobs. Those that are running cannot be purged.
   * @returns The number of discarded jobs.
   * @throws `SPANLOG_INVALID` if the cursor does not exist, the state is running, or the store was
   * opened read-only.
   * @throws Any error of {@link Store.cancel} or {@link Store.jobCounts}. Some of the jobs may have
   * been discarded.
   */
  purge(topic: string, name: string, state: JobState): Promise<number>;
  /**
   * Sends the dead letters of a cursor back to it, oldest first and durably.
   *
   * Each is appended to the queue that it came from, and has all its attempts again. The other
   * cursors of the topic skip it. Jobs that fail again during the call wait for the next one. After
   * a crash during the call, up to 256 jobs may be both ready and dead. Corrupt letters are
   * discarded with a warning.
   *
   * @param topic Topic of the cursor.
   * @param name Name of the cursor.
   * @param options.maxMessages Maximum number of jobs. Without it, all are sent back.
   * @returns The number of jobs that were sent back.
   * @throws `SPANLOG_INVALID` if the cursor does not exist, or the store was opened read-only.
   * @throws Any error of {@link Store.append} or {@link Store.read}. Call again to send the others.
   */
  redrive(topic: string, name: string, options?: { maxMessages?: number }): Promise<number>;
  /**
   * Returns the current watermarks.
   *
   * @throws In a shared store, any error of a call to the owner.
   */
  watermarks(): Watermarks;
  /**
   * Measures the disks and returns the state of all directories. With the option `shared`, a
   * read-only store asks the owner, which also knows whether a disk hangs.
   */
  disks(): DirectoryReport[];
  /**
   * Returns the segments, ordered by position. Deleted segments that are still in use come first.
   *
   * @throws In a shared store, any error of a call to the owner.
   */
  segments(): SegmentReport[];
  /**
   * Returns the names of the topics, sorted.
   *
   * A topic exists from its first message until it is deleted, even if all its messages have
   * expired. The system topics, in which delayed and prepared messages wait, are omitted.
   */
  topics(): string[];
  /**
   * Returns the consume queues, ordered by topic and number.
   *
   * @throws In a shared store, any error of a call to the owner.
   */
  queues(): QueueReport[];
  /**
   * Returns the parts of the log that were lost with their disks, and those that are only offline,
   * ordered by position. Each names its queues, offsets and times.
   *
   * A loss ends when it is restored from a backup, or when retention deletes the segment after it.
   *
   * @throws `SPANLOG_IO` or `SPANLOG_FULL` if the consume queues cannot be read.
   */
  losses(): Loss[];
  /**
   * Returns the complete state of the store. This measures the disks. With the option `shared`, a
   * read-only store asks the owner.
   */
  inspect(): Inspection;
  /**
   * Returns counters, flush times, the lag and the jobs of each cursor, and the usage of each disk.
   * This measures the disks, and reads what the cursors got since the last call.
   *
   * With the option `shared`, these are the metrics of the owner, even in a read-only store.
   *
   * @throws Any error of {@link Store.cursors}.
   */
  metrics(): Metrics;
  /**
   * Deletes the segments that retention no longer keeps, and returns them, oldest first.
   *
   * A store also cleans by itself. This call does it now, regardless of `deleteHours`, and returns
   * when it is done. It keeps the last segment and those that a cursor holds.
   *
   * @param options.retentionMs The age at which segments expire in this call; with 0, all have
   * expired. It is not saved. Without it, the option of the store applies.
   * @throws `SPANLOG_INVALID` if the store was opened read-only.
   * @throws `SPANLOG_IO`, `SPANLOG_FULL` or `SPANLOG_POISONED` if the queue offsets or the new
   * start cannot be saved. Some of the segments may have been deleted.
   * @throws `SPANLOG_NOT_LEADER` if the store is a follower.
   */
  clean(options?: { retentionMs?: number }): Promise<DeletedSegment[]>;
  /**
   * Returns what a round of cleaning would do with each segment now, and why. Deletes nothing.
   *
   * @param options.manual Whether to plan a round requested with {@link Store.clean} rather than a
   * scheduled one. Default: false.
   */
  planClean(options?: { manual?: boolean }): CleanPlan;
  /**
   * Returns the segments that retention has deleted since the store was opened, oldest first. Only
   * the last 1000 are kept.
   *
   * @throws In a shared store, any error of a call to the owner.
   */
  deletedSegments(): DeletedSegment[];
  /**
   * Changes the role of a directory. If a flush had failed in it, it is put back into use.
   *
   * @param path Path of one of the store's directories.
   * @param role How the directory is used. A cold one receives old segments, a draining one is
   * emptied in the background, and a read-only one keeps its content.
   * @throws `SPANLOG_INVALID` if the store has no such directory or was opened read-only, or the
   * directory contains the end of the log and would become read-only.
   * @throws `SPANLOG_IO` or `SPANLOG_FULL` if the change cannot be saved.
   */
  setRole(path: string | URL, role: Role): Promise<void>;
  /**
   * Removes an empty directory or an offline one from the store.
   *
   * Removing an offline directory abandons the missing segments that have no mirror or parity:
   * their messages are lost, unless they are restored. The report of losses shows them first.
   * Segments that can still be read are saved first. The store keeps running: reads report and skip
   * the lost messages, appends are accepted, and no position or queue offset is reused.
   *
   * @param path Path of one of the store's directories.
   * @throws `SPANLOG_INVALID` if the store was opened read-only, has no such directory or no other
   * one, or the directory still contains segments: drain it first. If it may have the only file of
   * an offline segment, the missing directories have to return or be removed first.
   * @throws `SPANLOG_IO`, `SPANLOG_FULL` or `SPANLOG_OFFLINE` if the change or a readable segment
   * cannot be saved.
   */
  removeDirectory(path: string | URL): Promise<void>;
  /**
   * Heals the store from a backup, durably, while it is in use: the messages that are known to be
   * corrupt or unreadable, those of offline directories, and lost ones.
   *
   * They return to their queue offsets and positions, and cursors that had to skip them deliver
   * them after all. The result lists what the backup lacks; another backup may have it. An offline
   * segment of which it has only a part needs {@link Store.removeAndRestore}. A full store deletes
   * its oldest segments for newer ones, if `forcedClean` allows that.
   *
   * @param backup The root of a copy of the store or of a follower, or a directory that contains
   * copies of the segment files. It is only read, and may be in use.
   * @throws `SPANLOG_INVALID` if there is no backup, or the store was opened read-only.
   * @throws `SPANLOG_FOREIGN` if the backup belongs to another store.
   * @throws `SPANLOG_OFFLINE` if the end of the log may be in an offline directory.
   * @throws `SPANLOG_LOCKED` if another restore is running.
   * @throws `SPANLOG_IO` or `SPANLOG_FULL` if a file cannot be read or written. The segments
   * restored so far remain; call again to continue.
   */
  restore(backup: string | URL): Promise<Restoration>;
  /**
   * Removes an offline directory, and restores its messages from a backup in the same call.
   *
   * Ordered cursors wait until the restore has succeeded, or the store is reopened. So they skip
   * only the messages that the backup lacks. Those are lost, as with {@link Store.removeDirectory}.
   *
   * @param path Path of one of the store's directories.
   * @param backup As for {@link Store.restore}.
   * @throws `SPANLOG_INVALID` if there is no backup, the store was opened read-only, or the
   * directory cannot be removed.
   * @throws `SPANLOG_FOREIGN` if the backup belongs to another store.
   * @throws `SPANLOG_LOCKED` if another restore is running.
   * @throws `SPANLOG_IO`, `SPANLOG_FULL` or `SPANLOG_OFFLINE` if a file cannot be read or written.
   * If the directory is gone by then, {@link Store.restore} continues.
   */
  removeAndRestore(path: string | URL, backup: string | URL): Promise<Restoration>;
  /**
   * Makes a backup of the store, or adds what is new to an earlier one.
   *
   * A backup is a store with the same bytes at the same positions, and with the cursors and the
   * state of the same moment. It has only durable messages, and keeps those that expire here. Each
   * record is verified as it is copied. The store can be in use meanwhile, and can be open
   * read-only. After an interruption, call again to continue.
   *
   * @param path A new or empty directory, or a backup of this store that no program has changed.
   * @throws `SPANLOG_INVALID` if `path` has another store, or a backup that this store does not
   * continue.
   * @throws `SPANLOG_LOCKED` if the backup is open for writing.
   * @throws `SPANLOG_CORRUPT` or `SPANLOG_OFFLINE` if some records cannot be read. The backup has
   * all others, unless the end of the log is offline and the call could not begin.
   * @throws `SPANLOG_GONE` if retention is faster than the copy, or has overtaken a read-only store
   * that cannot read the offset table. Call again.
   * @throws `SPANLOG_IO` or `SPANLOG_FULL` if a file cannot be read or written.
   */
  backup(path: string | URL): Promise<BackupReport>;
  /**
   * Moves all segments out of a directory, and returns when it is empty and can be removed.
   *
   * The directory gets the role `draining`, which is saved: the store continues if the call is
   * interrupted, and after a restart. Appends and reads go on meanwhile, in all processes. The
   * option `moveRate` limits the speed, and {@link Store.moves} reports the progress.
   *
   * @param path Path of one of the store's directories.
   * @throws `SPANLOG_FULL` if the other directories have too little room below `force`. If that is
   * the case at the start, nothing is changed.
   * @throws `SPANLOG_OFFLINE`, `SPANLOG_IO` or `SPANLOG_CORRUPT` if a segment cannot be read, no
   * directory can take it, or the directory may have the only file of an offline one. All other
   * segments were moved.
   * @throws `SPANLOG_INVALID` if the store has no such directory or was opened read-only, or the
   * role of the directory was changed meanwhile.
   * @throws `SPANLOG_UNREPLICATED` if a segment has records that followers have not acknowledged.
   * @throws `SPANLOG_POISONED` if a flush failed.
   */
  drain(path: string | URL): Promise<void>;
  /**
   * Returns the moves that would even out the usage of the disks, ordered by position. Moves
   * nothing.
   *
   * Segments stay among the read-write directories, or among the cold ones.
   */
  planRebalance(): Move[];
  /**
   * Evens out the usage of the disks with the moves of {@link Store.planRebalance}, and returns
   * when they are done. Call it after adding a directory. With redundancy, a rebuild comes first,
   * and the moves are planned after it.
   *
   * Appends and reads go on meanwhile. If the store is closed before the end, call it again.
   *
   * @throws `SPANLOG_OFFLINE`, `SPANLOG_IO`, `SPANLOG_FULL` or `SPANLOG_CORRUPT` if a segment
   * cannot be read, or a directory cannot take it. The other moves were done.
   * @throws `SPANLOG_INVALID` if the store was opened read-only.
   * @throws `SPANLOG_POISONED` if a flush failed.
   */
  rebalance(): Promise<void>;
  /**
   * Returns the progress of the moves of segments. A store opened read-only reports none, unless it
   * has the option `shared` and an owner to ask.
   */
  moves(): MoveReport;
  /**
   * Reads the whole log from its disks now, all in parallel and at full speed, and waits for that.
   * Damaged records are then listed with their disks, and corrupt index entries are repaired.
   * Appends and reads continue meanwhile.
   *
   * Damage is no error: the report shows it, and what could not be checked. The store makes such a
   * pass by itself, slowly, once in each `scrubInterval`.
   *
   * @throws `SPANLOG_INVALID` if the store was opened read-only.
   * @throws `SPANLOG_POISONED` if a flush failed.
   */
  scrub(): Promise<ScrubReport>;
  /**
   * Returns the progress of scrubbing, and the age of the last pass. A store opened read-only
   * reports what was last saved, unless it has the option `shared` and an owner to ask.
   */
  scrubProgress(): ScrubReport;
  /**
   * Deletes the segments that end at or before a position, durably and whatever their age.
   *
   * Like retention, this keeps the last segment, segments in read-only directories and those that a
   * cursor holds, and all segments after them. The request is not remembered: call again once they
   * are released. Messages between the new start and `before` can still be read.
   *
   * Each call moves up to half a segment of parked messages to the end of the log. The remaining
   * ones keep their segments.
   *
   * @param before A position in the log, such as that of a receipt.
   * @returns The new start of the log.
   * @throws `SPANLOG_INVALID` if `before` is past the end of the log, or the store was opened
   * read-only.
   * @throws `SPANLOG_IO`, `SPANLOG_FULL` or `SPANLOG_POISONED` if the queue offsets or the new
   * start cannot be saved. Some of the segments may have been deleted.
   * @throws `SPANLOG_NOT_LEADER` if the store is a follower.
   */
  trim(before: bigint | number): Promise<bigint>;
  /**
   * Deletes the messages and the cursors of a topic, durably. Does nothing if there are none.
   *
   * Reads and lookups treat the messages like expired ones, and reports no longer list the queues.
   * A later append recreates its queue, which continues with the next offset. Stores opened
   * read-only see the change after their next {@link Store.refresh}.
   *
   * This frees no space and erases nothing. The records stay in the log until their segments are
   * deleted, and {@link Store.get} and RocketMQ can still read them. Then the queues lose their
   * files. Once there are more than 1,024 such queues, or one for each 64 KiB of a capacity, this
   * call forgets them, and their names begin at offset 0 again.
   *
   * @param topic The topic.
   * @param options.force Whether to delete a topic that is in use. Its delayed messages are
   * canceled. Open cursors continue without jobs, and are deleted when they are closed, unless the
   * topic has new messages by then. Default: false.
   * @throws `SPANLOG_INVALID` if the topic is invalid or a system topic of RocketMQ, or the store
   * was opened read-only.
   * @throws `SPANLOG_LOCKED` if a cursor of the topic is open, and `force` is not set.
   * @throws `SPANLOG_OFFLINE` if the end of the log may be in an offline directory.
   * @throws `SPANLOG_CORRUPT` if the journal is corrupt.
   * @throws `SPANLOG_IO`, `SPANLOG_FULL` or `SPANLOG_POISONED` if the change cannot be saved.
   * Either all messages are deleted or none; call again to finish.
   */
  deleteTopic(topic: string, options?: { force?: boolean }): Promise<void>;
  /**
   * Replaces both limits of a topic, durably. The topic need not exist, and keeps them if it is
   * deleted. Without limits, this removes them.
   *
   * Messages that are older than the retention expire in the next round of cleaning, and are no
   * longer returned. The first unfinished job of a queue keeps itself and all later messages.
   * **Their space returns only with whole segments**: when the oldest one has no other messages, or
   * the retention of the store deletes it.
   *
   * An append that would exceed the quota fails with `Full`, and its error has the topic. Each
   * message counts with the length of its record, also while it is delayed or prepared, until it is
   * deleted, or is both finished and older than the retention of the topic or the store. So do the
   * dead letters that its cursors hold. An append that is larger than the whole quota fails with
   * `TooLarge`.
   *
   * @param topic The topic.
   * @param options.retentionMs The age at which its messages expire; with 0, as soon as they are
   * finished. The retention of the store applies too.
   * @param options.quota Maximum length of its messages, in bytes. 0 means no limit. Default: 0.
   * @throws `SPANLOG_INVALID` if the topic is invalid or a system topic, a topic of dead letters
   * would get a quota, or the store was opened read-only.
   * @throws `SPANLOG_NOT_LEADER` if the store is a follower.
   * @throws `SPANLOG_OFFLINE` if the end of the log may be in an offline directory.
   * @throws `SPANLOG_CORRUPT` if the journal is corrupt.
   * @throws `SPANLOG_IO`, `SPANLOG_FULL` or `SPANLOG_UNREPLICATED` if the change cannot be saved.
   * It may be in force; call again.
   */
  setTopicLimits(topic: string, options?: { retentionMs?: number; quota?: number }): Promise<void>;
  /**
   * Returns the space and the limits of the topics that have messages or limits, largest first.
   *
   * In a store with thousands of queues, the largest topics are searched only among those with the
   * most messages. With the option `shared`, a read-only store asks the owner.
   *
   * @param topic The only topic to report. Without it, all topics are considered.
   * @param options.maxTopics Maximum number of topics. Default: 100.
   * @throws `SPANLOG_CORRUPT`, `SPANLOG_IO` or `SPANLOG_FULL` if the journal or a consume queue
   * cannot be read.
   */
  topicUsage(topic?: string, options?: { maxTopics?: number }): Promise<TopicReport[]>;
  /**
   * Makes this store the leader. Does nothing if it is the leader already.
   *
   * In a `group`, this is a planned switchover: the leader completes its appends and hands over,
   * and the call returns when this store leads. Outside a group, nothing can stop the old leader,
   * so `force` is required.
   *
   * A store opened with `readOnly` and `shared` asks the owner, and never becomes it.
   *
   * @param options.force Whether to lead without the consent of other nodes. Acknowledged messages
   * that this store lacks are then lost, and nodes that have them report `diverged`. Default:
   * false.
   * @throws `SPANLOG_OFFLINE` if the group has not made the store its leader within
   * `replicationTimeout`, for example because it is not in sync; or the end of its log is offline.
   * @throws `SPANLOG_INVALID` if `force` is required, or the store is read-only and has no owner.
   * @throws `SPANLOG_IO`, `SPANLOG_FULL` or `SPANLOG_POISONED` if a write failed, as in
   * {@link Store.append}.
   */
  promote(options?: { force?: boolean }): Promise<void>;
  /**
   * Returns the role of the store and the progress of replication. A store without replication is a
   * leader without followers. A store opened read-only only knows the saved role, unless it has the
   * option `shared` and an owner to ask.
   */
  replication(): Replication;
  // End of the generated lines.

  /**
   * Closes this handle and its cursors. Closing the last handle makes everything durable and closes
   * the store, so that the next open need not recover it. Running waits of this handle reject with
   * `SPANLOG_CLOSED`. Batches stay valid. Closing a closed handle does nothing.
   *
   * @throws `SPANLOG_IO`, `SPANLOG_FULL`, `SPANLOG_POISONED` or `SPANLOG_CORRUPT` if the store
   * could not be closed cleanly. It is closed nevertheless, and the next open recovers it.
   */
  close(): Promise<void>;
  /** Closes the handle like {@link Store.close}, but blocks until that is done. For `using`. */
  [Symbol.dispose](): void;
  /** Calls {@link Store.close}. For `await using`. */
  [Symbol.asyncDispose](): Promise<void>;
}

/** An item of {@link Store.appendMany} that has fields of its own. */
export class NewMessage {
  constructor(body: Body, fields?: MessageFields);
}

/** Options for {@link Store.appendMany}. */
export interface AppendManyOptions {
  /** Number of the queue within the topic, up to 2^31 - 1. Default: 0. */
  queue?: number;
  /** The tags of all messages that are not a {@link NewMessage}. */
  tags?: string;
}

/** Options for {@link Store.append}. */
export interface AppendOptions extends MessageFields {
  /** Number of the queue within the topic, up to 2^31 - 1. Default: 0. */
  queue?: number;
}

/** The fields of a message to append, apart from its body. */
export interface MessageFields {
  /** The tags, by which consumers filter messages. */
  tags?: string;
  /** The keys, by which the message can be looked up. They contain no spaces. */
  keys?: readonly string[];
  /** Additional properties. */
  properties?: Readonly<Record<string, string>>;
  /** A 32-bit number whose meaning the application defines. Default: 0. */
  flag?: number;
  /** RocketMQ's system flags. If bit 0 is set, `body` must already be compressed. Default: 0. */
  sysFlag?: number;
  /** When the message was created. Default: the store time. */
  bornMs?: number;
  /** Address of the producer, as `address:port`. Default: `127.0.0.1:0`. */
  bornHost?: string;
  /** How many times the message was sent back for redelivery. Default: 0. */
  reconsumeTimes?: number;
  /** Position of the prepared message if this message commits a transaction. */
  preparedPosition?: Offset;
  /**
   * Time from the append until the message appears in its topic: at most 3,650 days. Until then it
   * is parked in a system topic, to which the receipt refers. Default: 0.
   */
  delayMs?: number;
  /** When the message appears in its topic. With `delayMs`, the later time applies. */
  deliverAtMs?: number;
  /**
   * An id that makes the append safe to repeat: if the topic has had this id within the option
   * `idWindow`, nothing is stored, and the receipt is that of the first message. Such messages of a
   * batch are left out.
   */
  id?: string;
  /**
   * Time after which cursors no longer deliver the message, from the append or from the end of the
   * delay: at least 1. Default: `Infinity`.
   */
  ttlMs?: number;
}

/**
 * A message that was read. Its fields are decoded from the memory of its batch when they are
 * accessed, so a message cannot be cloned or posted to another thread: send the fields instead.
 */
export class Message {
  private constructor();
  /** The topic. */
  readonly topic: string;
  /** Number of the queue within the topic. */
  readonly queue: number;
  /** Offset in the queue. */
  readonly queueOffset: bigint;
  /** Position of the record in the log. */
  readonly position: bigint;
  /** How many times a cursor has delivered the message, or 0 if it was read without a cursor. */
  readonly attempt: number;
  /**
   * Identifies this delivery, if a cursor has delivered the message. The text can be stored or sent
   * to another thread or process, and passed to the cursor in place of the message.
   */
  readonly lease: string | undefined;
  /**
   * The body, decompressed if it is stored compressed. Other bodies are views of the batch's
   * memory and keep all of it in use: copy those that you keep for long.
   *
   * @throws `SPANLOG_CORRUPT` if the body cannot be decompressed.
   */
  readonly body: Buffer;
  /** The body as stored: the producer or the store may have compressed it. */
  readonly storedBody: Buffer;
  /** The tags, by which consumers filter messages. */
  readonly tags: string | undefined;
  /** The keys, by which the message can be looked up. */
  readonly keys: string[];
  /** The unique id, which the producer assigned or, if it did not, the store. */
  readonly uniqueId: string | undefined;
  /** All properties, including tags and keys. If a name occurs more than once, the last value. */
  readonly properties: Record<string, string>;
  /** The flag, whose meaning the application defines. */
  readonly flag: number;
  /** RocketMQ's system flags. */
  readonly sysFlag: number;
  /** When the producer created the message. */
  readonly bornMs: number;
  /** When the store appended the message. */
  readonly storeMs: number;
  /** Address of the producer. */
  readonly bornHost: string;
  /** Address of the store that appended the message. */
  readonly storeHost: string;
  /** How many times the message was sent back for redelivery. */
  readonly reconsumeTimes: number;
  /** Position of the prepared message if this message commits a transaction, otherwise 0. */
  readonly preparedPosition: bigint;
  /** The encoded record. */
  readonly record: Buffer;
  /** Returns the body decoded as UTF-8. */
  text(): string;
  /** Parses the body as JSON. Throws a `SyntaxError` if it is not JSON. */
  json<T = any>(): T;
  /** Returns the fields except `record` and `storedBody`, with each `bigint` as a string. */
  toJSON(): object;
}

/** The messages found by one read. They stay valid after the store is closed. */
export class Batch implements Iterable<Message> {
  private constructor();
  /** Result of the read. */
  readonly status: ReadStatus;
  /** Offset at which to continue reading, or 0 after a lookup by key or id. */
  readonly next: bigint;
  /** First offset kept and end of the queue, as of this read. Both are 0 after a lookup. */
  readonly bounds: Bounds;
  /** Number of messages. */
  readonly length: number;
  /** The error of the message at `next`, if it is corrupt. Reading from there throws it. */
  readonly error?: SpanlogError;
  /** Returns the message at `index`, starting at 0. A negative index counts from the end. */
  at(index: number): Message | undefined;
  /** Returns an array with the result of `callback` for each message. */
  map<T>(callback: (message: Message, index: number) => T): T[];
  /** Returns an array of the messages that `callback` accepts. */
  filter(callback: (message: Message, index: number) => unknown): Message[];
  /** Calls `callback` for each message. */
  forEach(callback: (message: Message, index: number) => void): void;
  /** Iterates over the messages. */
  [Symbol.iterator](): Generator<Message, void, undefined>;
  /** Returns the messages as an array, for `JSON.stringify`. */
  toJSON(): Message[];
}

/** Result of a read. {@link Batch.next} is the offset to continue at. */
export type ReadStatus =
  /** Messages were found. */
  | 'found'
  /** The queue never had a message. Continue at 0. */
  | 'no_queue'
  /** No message in the queue has become readable yet. Continue at 0. */
  | 'empty'
  /** Retention deleted the message. Continue at the first offset kept. */
  | 'too_small'
  /** The offset is the end of the queue. Try again later. */
  | 'at_end'
  /** The offset is past the end of the queue. Continue at the end, never at the start. */
  | 'too_large'
  /** The messages were deleted or lost. Continue after them. */
  | 'removed'
  /** No message matches the filter or query. Continue after those checked. */
  | 'no_match';

/** Options for reading a batch of messages. */
export interface BatchOptions {
  /** Maximum number of messages, at least 1. Default: 256. */
  maxMessages?: number;
  /** Maximum total length of the records in bytes, except for the first one. Default: 1 MiB. */
  maxBytes?: number;
  /** Whether to verify the checksums of the messages. Default: true. */
  verify?: boolean;
}

/** Options for {@link Store.read}. */
export interface ReadOptions extends BatchOptions {
  /** Returns only messages with one of these tags, for example `tea || coffee`. Default: all. */
  tags?: string;
  /**
   * Returns only messages whose properties meet this condition, in the subset of SQL-92 that
   * RocketMQ supports: `price > 10 AND region = 'eu'`. Without `tags`, every message has to be
   * read.
   */
  where?: string;
}

/** Options for {@link Store.follow}. */
export type FollowOptions = ReadOptions & IterationOptions;

/** Options for iterations that wait for new messages or records. */
export interface IterationOptions {
  /** Ends the wait with the signal's reason. */
  signal?: AbortSignal;
  /** Whether waiting keeps the process running. Default: true. */
  persistent?: boolean;
}

/** Options for functions that wait. */
export interface WaitOptions extends IterationOptions {
  /** Maximum time to wait, in milliseconds; 0 checks without waiting. Default: no limit. */
  timeoutMs?: number;
}

/** A value of the state. `null` stands for a key that does not exist. */
export type StateValue = Body | null;

/** Keys of the state with their values. */
export type StateEntries<Value> = ReadonlyMap<string, Value> | Readonly<Record<string, Value>>;

/** Options for changes of the state. */
export interface StateOptions {
  /** Time after which the new values expire, in milliseconds. Default: never. */
  ttlMs?: number;
  /**
   * Whether to wait until the change survives a power failure. Default: false (wait only if an
   * append would).
   */
  durable?: boolean;
}

/** Options for {@link Store.updateState}. */
export interface UpdateStateOptions extends StateOptions {
  /** The values that keys must have. A key with `null` or `undefined` must not exist. */
  expected?: StateEntries<StateValue | undefined>;
}

/** Options for {@link Store.scanState}. */
export interface ScanStateOptions {
  /** Return only later keys than this one, such as the last key of the previous call. */
  after?: string;
  /** Maximum number of entries. Default: all. */
  maxEntries?: number;
}

/** Options for {@link Store.query}. */
export interface QueryOptions {
  /**
   * What the key is: one of the message's keys (`key`), its unique id (`unique_id`) or its tags,
   * compared as a whole (`tag`). Default: `key`.
   */
  kind?: 'key' | 'unique_id' | 'tag';
  /** Earliest store time. Default: no limit. */
  fromMs?: number;
  /** Latest store time, inclusive. Default: no limit. */
  toMs?: number;
  /** Maximum number of messages, at least 1. Default: 32. */
  maxMessages?: number;
  /** Whether to verify the checksums of the messages. Default: true. */
  verify?: boolean;
}

/**
 * An open cursor: a named consumer of a topic, whose progress the store saves.
 *
 * It serves as a job queue, usually with a {@link Worker}:
 *
 * ```js
 * import { Worker, open } from 'spanlog';
 *
 * const store = open('store');
 * const jobs = await store.cursor('mails', 'mailer', { maxAttempts: 5 });
 * jobs.put('{"to": "ann@example.org"}');
 *
 * await new Worker(jobs, (job) => deliver(job.body), { concurrency: 4 }).run();
 * ```
 *
 * Each message is delivered once, to one of the loops and handles that share the cursor. If it is
 * not acknowledged within `visibilityMs`, it is delivered again; at once if its handle is closed or
 * the process crashes.
 *
 * Acknowledgements survive a crash of the process as soon as the call returns, and a power failure
 * after {@link Cursor.flush}. Closing the cursor or the store flushes too.
 */
export class Cursor implements AsyncIterable<Message> {
  private constructor();
  /** Name of the cursor. */
  readonly name: string;
  /** Topic of the cursor. */
  readonly topic: string;
  /** When the next unacknowledged message is due again, or `undefined` if there is none. */
  readonly nextDueMs: number | undefined;

  /**
   * Appends a message to the cursor's topic. Other cursors of the topic receive the message too.
   *
   * @throws The errors of {@link Store.append}.
   */
  put(body: Body, options?: AppendOptions): Receipt;
  /**
   * Delivers the next message, or waits for one. Returns `undefined` if `timeoutMs` elapsed.
   *
   * @throws `SPANLOG_GONE` if messages were deleted or lost before the cursor acknowledged them.
   * The next call continues after them.
   * @throws The errors of {@link Cursor.poll}.
   */
  get(options?: WaitOptions): Promise<Message | undefined>;
  /**
   * Delivers messages one by one and waits for new ones. Several loops can run at the same time and
   * share the messages; a loop that stops leaves at most one message to be delivered again. For
   * many small messages, {@link Cursor.poll} is faster.
   *
   * Ends when the cursor or its store is closed, and throws the other errors of {@link Cursor.get}.
   * A new loop continues after such an error.
   */
  messages(
    options?: Pick<BatchOptions, 'verify'> & IterationOptions,
  ): AsyncGenerator<Message, void, undefined>;
  /** Calls {@link Cursor.messages}. */
  [Symbol.asyncIterator](): AsyncGenerator<Message, void, undefined>;
  /**
   * Delivers messages: first those that are due again, then new ones, in fair shares from all
   * queues, or from the queue with the highest number if the cursor is `byPriority`.
   *
   * Returns as soon as there is a message, or a range that the cursor has missed: see
   * {@link Delivery.missed}. Returns an empty delivery if `timeoutMs` elapsed.
   *
   * @throws The reason of `signal` if it is aborted. If a queue cannot be read and there is nothing
   * else to return, also the errors of {@link Store.read}.
   */
  poll(options?: PollOptions): Promise<Delivery>;
  /** Like {@link Cursor.poll}, but returns an empty delivery immediately if there is no message. */
  pollNow(options?: BatchOptions): Delivery;

  /**
   * Acknowledges a delivered message, given the message or its {@link Message.lease}. The order
   * does not matter, and repeating it has no effect. It succeeds after `visibilityMs` too, unless
   * the message was delivered again.
   *
   * @throws `SPANLOG_LEASE_LOST` if the message was delivered again, rejected or released.
   * @throws `SPANLOG_INVALID` if this cursor has not delivered the message.
   * @throws `SPANLOG_IO` or `SPANLOG_FULL` if the acknowledgement cannot be saved: repeat the call.
   */
  ack(message: Message | string): void;
  /**
   * Acknowledges the messages of a queue before `end` that this handle is processing. Those of
   * other handles, and those that wait for a retry, stay pending.
   *
   * @throws `SPANLOG_INVALID` if a message before `end` was not delivered.
   * @throws `SPANLOG_IO` or `SPANLOG_FULL` as {@link Cursor.ack} does.
   */
  ackUpTo(queue: number, end: Offset): void;
  /**
   * Rejects a message that could not be processed. It is delivered again after the delay, also if
   * the store is reopened in the meantime. After the last attempt, it becomes a dead letter
   * instead. Repeating the call has no effect.
   *
   * @throws The errors of {@link Cursor.ack}.
   */
  nack(message: Message | string, options?: NackOptions): void;
  /**
   * Gives back a message that was not started. This delivery does not count as an attempt.
   *
   * @throws The errors of {@link Cursor.ack}.
   */
  release(message: Message | string): void;
  /**
   * Extends the time for processing a message: it is delivered again `timeMs` from now, unless
   * it is acknowledged. With `Infinity`, the lease lasts as long as this handle.
   *
   * @throws The errors of {@link Cursor.ack}.
   */
  extend(message: Message | string, options: { timeMs: number }): void;
  /**
   * Moves a delivered message to the topic `%DLQ%NAME` now, and acknowledges it. NAME is the name
   * of the cursor. The copy has the properties `DLQ_ATTEMPTS` and `DLQ_REASON`. Repeating the call
   * has no effect. Resolves when the copy is durable.
   *
   * @throws The errors of {@link Cursor.ack}, {@link Store.read} and {@link Store.append}.
   */
  deadLetter(message: Message | string, options?: DeadLetterOptions): Promise<void>;
  /**
   * Makes all acknowledgements so far survive a power failure, including those of the store's other
   * cursors.
   *
   * @throws `SPANLOG_IO` or `SPANLOG_FULL` if they cannot be saved. The call may be repeated.
   */
  flush(): Promise<void>;

  /**
   * Moves the cursor. It forgets the messages that were delivered and not acknowledged. The new
   * position is durable after the next flush. After an error the cursor has not moved.
   *
   * @throws `SPANLOG_GONE` if retention deleted the offset. `limit` is the first one kept.
   * @throws `SPANLOG_INVALID` if the offset is past the end of the queue, which is `limit`, or the
   * cursor has no such queue.
   */
  seek(to: Seek): void;
  /** Returns the cursor's lag. It includes all messages appended before the call. */
  lag(): Lag;
  /** Returns the number of jobs that are ready, running, delayed and dead. */
  counts(): JobCounts;
  /**
   * Returns the first jobs in a state, without delivering them. See {@link Store.jobs}.
   *
   * @param state Default: `'ready'`.
   * @param options.maxMessages Maximum number of jobs. Default: 256.
   */
  jobs(state?: JobState, options?: { maxMessages?: number }): JobReport[];
  /**
   * Discards the jobs in a state, durably, and returns their number. Workers keep the jobs that
   * they run. See {@link Store.purge}.
   *
   * @param state Default: `'ready'`.
   */
  purge(state?: Exclude<JobState, 'running'>): Promise<number>;
  /**
   * Sends the dead letters back to this cursor, with all their attempts, and returns their number.
   * See {@link Store.redrive}.
   *
   * @param options.maxMessages Maximum number of jobs, oldest first. Default: all.
   */
  redrive(options?: { maxMessages?: number }): Promise<number>;
  /** Returns the cursor's state, with its progress in each queue. */
  report(): CursorReport;

  /**
   * Flushes and closes the cursor. Messages that were delivered to this handle and not acknowledged
   * are delivered again. Closing a closed cursor does nothing.
   *
   * @throws `SPANLOG_IO` or `SPANLOG_FULL` if the flush fails. The cursor is closed nevertheless.
   */
  close(): Promise<void>;
  /** Closes the cursor like {@link Cursor.close}, but blocks until that is done. For `using`. */
  [Symbol.dispose](): void;
  /** Calls {@link Cursor.close}. For `await using`. */
  [Symbol.asyncDispose](): Promise<void>;
}

/** Options for {@link Cursor.deadLetter}. */
export interface DeadLetterOptions {
  /** What failed. Its first 1024 bytes become the property `DLQ_REASON` of the dead letter. */
  reason?: string;
}

/** Options for {@link Cursor.nack}. */
export interface NackOptions extends DeadLetterOptions {
  /** Time until the message is delivered again, in milliseconds. Default: 0. */
  delayMs?: number;
}

/**
 * Calls a handler for each job of a cursor.
 *
 * A job is acknowledged when the handler returns or its promise is fulfilled. If it throws, the job
 * is retried later. After the cursor's `maxAttempts` (20 if it has none), or after a
 * {@link PermanentError}, the job becomes a dead letter whose reason is the error.
 *
 * The worker takes only jobs that it can start. A thread renews their leases, even while the event
 * loop is blocked. The worker outlasts errors of the store, and ends if the cursor or the store is
 * closed. Until then, it keeps the process running.
 */
export class Worker {
  /**
   * Creates a worker that is not running yet. The handler's `signal` is aborted after a timeout, or
   * if the lease is lost: another worker may then be running the job.
   */
  constructor(
    cursor: Cursor,
    handler: (job: Message, signal: AbortSignal) => unknown,
    options?: WorkerOptions,
  );
  /**
   * Runs jobs until the worker is stopped. `SIGINT` or `SIGTERM` stops it like {@link Worker.stop},
   * and a second signal ends the process at once.
   *
   * With `untilIdle`, it also ends once no job is ready and no handler is running. Delayed jobs and
   * retries stay in the store.
   *
   * @throws `SPANLOG_INVALID` if the worker is already running.
   */
  run(options?: { untilIdle?: boolean }): Promise<void>;
  /**
   * Runs jobs in the background until {@link Worker.stop} is called. Listens to no signals.
   *
   * @throws `SPANLOG_INVALID` if the worker is already running.
   */
  start(): this;
  /**
   * Takes no more jobs, and waits for those that are running. So a handler must not await it.
   * After `timeoutMs`, the running attempts fail. Default: no limit.
   */
  stop(options?: { timeoutMs?: number }): Promise<void>;
  /** Calls {@link Worker.stop}. For `await using`. */
  [Symbol.asyncDispose](): Promise<void>;
}

/** Options of a {@link Worker}. */
export interface WorkerOptions {
  /** Maximum number of jobs that run at the same time. Default: 1. */
  concurrency?: number;
  /**
   * Longest delay of the first retry. It doubles with each attempt. The actual delay is random, and
   * at least half as long. Default: 1000.
   */
  backoffMs?: number;
  /** Longest delay of any retry. Default: one hour. */
  maxBackoffMs?: number;
  /** Time after which an attempt fails, and its handler is no longer awaited. Default: no limit. */
  timeoutMs?: number;
  /**
   * Receives what a handler has thrown, with its job, and errors of the store, without a job.
   * Default: prints them with `console.error`.
   */
  onError?: (error: unknown, job?: Message) => unknown;
}

/** Thrown by the handler of a {@link Worker}: the job becomes a dead letter at once. */
export class PermanentError extends Error {}

/**
 * Options for {@link Store.cursor}. The holds, `visibilityMs`, `maxPending`, `maxAttempts`,
 * `byPriority` and `ordered` are saved with the cursor. Their defaults apply to a new cursor; an
 * existing one keeps the saved value. 2 ** 32 - 1 removes the limit `maxAttempts`.
 */
export interface CursorOptions {
  /**
   * Numbers of the queues to consume. Default: all queues of the topic, including those created
   * later.
   */
  queues?: readonly number[];
  /**
   * Whether a new cursor starts at the end of its queues instead of at their start. Queues created
   * later are read from their start in either case. Default: false.
   */
  fromEnd?: boolean;
  /**
   * Time after which a message that was not acknowledged is delivered again, in milliseconds. At
   * least 1. With `Infinity`, a lease lasts as long as its handle and process. Default: 30,000.
   */
  visibilityMs?: number;
  /**
   * Maximum number of messages per queue that may be in process: delivered, and neither
   * acknowledged nor rejected. At least 1. Default: 1024.
   */
  maxPending?: number;
  /**
   * A cursor holds the messages that it has not acknowledged: neither their age nor a full disk
   * deletes them, and a full store refuses appends instead. This ends the hold for segments whose
   * last record is older, in milliseconds. Default: the saved value, or `Infinity`.
   */
  holdAgeMs?: number;
  /**
   * Ends the hold for a segment once it is followed by this many bytes of the log. With 0, the
   * cursor holds nothing. Default: the saved value, or no limit.
   */
  holdBytes?: number;
  /**
   * Maximum number of times that a message is delivered, at least 1. After that it is moved to the
   * topic `%DLQ%NAME`, where NAME is the name of the cursor, as RocketMQ does. Default: no limit.
   */
  maxAttempts?: number;
  /**
   * Whether queues with higher numbers are served first, like the priority topics of RocketMQ 5.5.
   * Default: false, which serves all queues in fair shares.
   */
  byPriority?: boolean;
  /**
   * Whether each queue is processed in order (FIFO). A queue delivers no new messages while any is
   * unacknowledged. When all of those are due, they are redelivered in order, one at a time.
   * Default: false.
   */
  ordered?: boolean;
  /**
   * Whether a delivered or extended message stays invisible until its time ends, even if this
   * handle is closed or the process crashes. Such messages do not count towards `maxPending`.
   * Default: false.
   */
  keepLeases?: boolean;
  /**
   * Delivers only messages with one of these tags, for example `tea || coffee`. Others are skipped,
   * so all handles of a cursor should have the same filter. Default: all messages.
   */
  tags?: string;
  /** Delivers only messages whose properties meet this condition: see {@link ReadOptions.where}. */
  where?: string;
}

/**
 * Where a cursor continues: at the first message kept in each queue (`start`), after the last
 * message of each queue (`end`), at an offset of one queue, or at the first message of each queue
 * that was stored at or after a time.
 */
export type Seek = 'start' | 'end' | { queue: number; offset: Offset } | { timeMs: number };

/** Options for {@link Cursor.poll}. */
export type PollOptions = BatchOptions & WaitOptions;

/** Messages delivered by one poll, grouped by queue and in queue order. */
export class Delivery implements Iterable<Message> {
  private constructor();
  /** Number of messages. */
  readonly length: number;
  /** Ranges that were deleted or lost before they were acknowledged. Each is reported once. */
  readonly missed: readonly MissedRange[];
  /**
   * Queues that could not be read, each with its error. The next poll tries them again. To continue
   * after a corrupt message, use {@link Cursor.seek}.
   */
  readonly failures: readonly { queue: number; error: SpanlogError }[];
  /** Returns the message at `index`, starting at 0. A negative index counts from the end. */
  at(index: number): Message | undefined;
  /** Returns an array with the result of `callback` for each message. */
  map<T>(callback: (message: Message, index: number) => T): T[];
  /** Returns an array of the messages that `callback` accepts. */
  filter(callback: (message: Message, index: number) => unknown): Message[];
  /** Calls `callback` for each message. */
  forEach(callback: (message: Message, index: number) => void): void;
  /** Iterates over the messages. */
  [Symbol.iterator](): Generator<Message, void, undefined>;
  /** Returns the messages as an array, for `JSON.stringify`. */
  toJSON(): Message[];
}

/**
 * Options for {@link open}. Values out of range and unknown names are errors. Most options are
 * saved with the store: one that is not given stays as it is, or has its default in a new store.
 */
export interface Options {
  /**
   * Directories for the segment files of a new store. An existing store uses its saved ones, and
   * warns of others. Default: `commitlog` in the root.
   */
  directories?: readonly (string | URL | Directory)[];
  // Generated from Options::LIST (interface):
  /**
   * How the directory of each new segment is chosen: `rocketmq` (round-robin), `free-space` (in
   * proportion to free space) or `hash` (rendezvous hashing). Default: as saved, or `rocketmq`.
   */
  placement?: 'rocketmq' | 'free-space' | 'hash';
  /**
   * How messages are protected against the loss of a disk: `none`, `mirror` (each durable message
   * is on two disks, which takes twice the space) or `parity` (which also survives any one disk,
   * for a tenth more space on twelve). Existing segments follow in the background. Default: as
   * saved, or `none`.
   */
  redundancy?: 'none' | 'mirror' | 'parity';
  /**
   * Length of the segment files of a new store; an existing store keeps its length. 0 selects it by
   * the size of the smallest disk: from 8 MiB to RocketMQ's 1 GiB, which disks of 32 GiB and more
   * get. It selects at most a sixteenth of the `capacity`. Default: `0B`; range: `4KiB` to
   * `2147483647`.
   */
  segmentSize?: number | Size;
  /**
   * Whether to maintain an index of message keys in RocketMQ's format; without it, a search by key
   * reads the whole log. Default: as saved, or `true`.
   */
  keyIndex?: boolean;
  /**
   * When appended records are flushed to disk: `group` (before an append returns; concurrent
   * appends share a flush) or `async` (later: every 500 ms or 16 MiB, as in RocketMQ, or with other
   * limits as in `async=50ms,1MiB`). Default: as saved, or `async`.
   */
  durability?: 'group' | 'async' | `async=${Duration},${Size}`;
  /**
   * Maximum space for the files of the store; 0 selects no limit. With a capacity, the thresholds
   * apply to it instead of the disks: a disk then counts only when it is nearly out of space, and
   * causes unexpired messages to be deleted only if the indexes fill it. It can be lowered at any
   * time, down to 4 MiB. Default: as saved, or `0B`.
   */
  capacity?: number | Size;
  /**
   * Usage thresholds of the capacity, or without one, of the disks of the root and of directories
   * without their own: expired segments are deleted above `clean`, other segments above `force`,
   * and appends are refused above `refuse`. Each is a used ratio, or free space as in
   * `refuse:2GiB`. Default: as saved, or `clean:75%,force:85%,refuse:90%`.
   */
  thresholds?: Thresholds | string;
  /**
   * Whether `any` disk or `all` disks must be above `clean` for expired segments to be deleted
   * outside `deleteHours`. Default: as saved, or `any`.
   */
  cleanOn?: 'any' | 'all';
  /**
   * Whether `any` writable disk or `all` of them must be above `force` for segments to be deleted
   * before they expire. Default: as saved, or `all`.
   */
  forceOn?: 'any' | 'all';
  /**
   * Whether `any` writable disk or `all` of them must be above `refuse` for appends to be refused.
   * Default: as saved, or `all`.
   */
  refuseOn?: 'any' | 'all';
  /**
   * Whether reads fail with the error `full` too while appends are refused because of `refuse`;
   * only cursors with a hold continue, because cleaning waits for them. Default: as saved, or
   * `false`.
   */
  refuseReads?: boolean;
  /**
   * Time for which a segment is kept after its last record was stored. With `unlimited`, only
   * `trim` and the retention of topics delete segments, and appends are refused once the disks are
   * full. Default: as saved, or `72h`.
   */
  retention?: Duration | 'unlimited';
  /**
   * Hours of the day, in local time, during which expired segments are deleted even if no disk is
   * above `clean`: from 0 to 23 and separated by semicolons, as in `4;16`, or `never`. Default: as
   * saved, or `4`.
   */
  deleteHours?: string;
  /**
   * Whether segments may be deleted before they expire when disks are above `force`; if not,
   * appends are refused once the disks are full. Default: as saved, or `true`.
   */
  forcedClean?: boolean;
  /**
   * Time for which the id of a message is remembered, so that an append with the same topic and id
   * stores nothing. Default: as saved, or `10m`; range: `1s` to `365d`.
   */
  idWindow?: Duration;
  /**
   * Age at which a segment moves to a directory with the role `cold`, if there is one. Default: as
   * saved, or `24h`.
   */
  coldAfter?: Duration | 'unlimited';
  /**
   * Maximum number of bytes per second that are copied to move segments between directories, or to
   * rebuild their redundancy; 0 selects no limit. Default: as saved, or `100MiB`.
   */
  moveRate?: number | Size;
  /**
   * Time in which the store reads its whole log from the disks once, to find damage and to repair
   * the indexes; 0 or `unlimited` turns that off. Default: as saved, or `30d`.
   */
  scrubInterval?: Duration | 'unlimited';
  /**
   * Whether each record contains a checksum of the whole record, in addition to that of the body.
   * Default: as saved, or `true`.
   */
  recordChecksum?: boolean;
  /**
   * How the bodies of new messages are compressed: `none`, `lz4` (faster) or `zlib` (smaller).
   * Readers get the original body. Bodies of less than 256 bytes, and those that shrink by less
   * than an eighth, are stored as they are. Default: as saved, or `none`.
   */
  compression?: 'none' | 'lz4' | 'zlib';
  /**
   * Maximum length of a message body; a record must also fit into one segment. Default: as saved,
   * or `4MiB`; range: `1B` to `2147483647`.
   */
  maxBody?: number | Size;
  /**
   * IP address and port stored in every record and message id as those of the broker. Default: as
   * saved, or `127.0.0.1:10911`.
   */
  storeHost?: string;
  /**
   * How to handle corrupt records before the end of the log: `refuse` (fail), `skip` (continue
   * after them) or `truncate` (delete everything after them). Default: `refuse`.
   */
  onDamage?: 'refuse' | 'skip' | 'truncate';
  /**
   * Whether the store opens whatever directories or segments are missing, even if it cannot append
   * then. Without it, a store opens if it can continue without the missing directories. Reads of
   * their messages fail with the error `offline`. Default: `false`.
   */
  allowOffline?: boolean;
  /**
   * Whether to take over the segment directories if the store's registry is missing or corrupt, or
   * if the store is a copy whose original still uses them. The given directories are added, and get
   * the given roles. A new root gets the options of the old one from them. Default: `false`.
   */
  adopt?: boolean;
  /**
   * Whether to open the store read-only, even while another process writes to it; nothing on disk
   * changes, and `create` is ignored. Default: `false`.
   */
  readOnly?: boolean;
  /**
   * Whether to create the store if it does not exist. Default: `true`.
   */
  create?: boolean;
  /**
   * Whether the store runs its background tasks in threads of its own; otherwise the caller runs
   * them by calling `run`. Default: `true`.
   */
  background?: boolean;
  /**
   * The delays of the levels with which a RocketMQ broker has stored messages, starting with level
   * 1: its `messageDelayLevel`. Default: as saved, or `1s 5s 10s 30s 1m 2m 3m 4m 5m 6m 7m 8m 9m 10m
   * 20m 30m 1h 2h`.
   */
  delayLevels?: string;
  /**
   * Whether several processes may have the store open for writing, so that the command `spanlog`
   * works beside a program. One of them serves the others, and another one takes over when it ends.
   * Default: as saved, or `false`.
   */
  shared?: boolean;
  /**
   * Time after which a call fails with the error `unresponsive` if the owner of a shared store has
   * not answered. Default: `20s`; range: `100ms` to `1d`.
   */
  ownerTimeout?: Duration;
  /**
   * Whether delayed messages are delivered when they are due; otherwise they stay parked, and
   * retention keeps the log from the first parked message on. Default: `true`.
   */
  deliver?: boolean;
  /**
   * Whether `advanceClock` is allowed, with which tests skip delays. Default: `false`.
   */
  testClock?: boolean;
  /**
   * Name of the replication group of which the store is a member. It refuses appends until the
   * group makes it the leader. `spanlog serve --etcd` connects it with the group. Default: `none`.
   */
  group?: string;
  /**
   * Address of a leader without a group, which the store follows until it is promoted. Default:
   * `none`.
   */
  leader?: string;
  /**
   * Address of the HA port of a RocketMQ master, which the store follows until it is promoted.
   * Default: `none`.
   */
  master?: string;
  /**
   * Number of followers that must have a message before its append returns; more than 0 implies
   * group durability. Default: `0`; range: `0` to `64`.
   */
  minFollowers?: number;
  /**
   * Time after which an append that waits for followers fails with the error `unreplicated`.
   * Default: `10s`; range: `0ms` to `1d`.
   */
  replicationTimeout?: Duration;
  /**
   * Address on which the store serves its log to followers: an IP address and a port, or only a
   * port on 127.0.0.1. Port 0 selects a free port. Default: `none`.
   */
  peerListen?: number | string;
  /**
   * Time after which connecting to another node, the TLS handshake, a read or a write fails.
   * Default: `5s`; range: `10ms` to `1d`.
   */
  peerTimeout?: Duration;
  /**
   * PEM file with the certificate chain of this node, valid for the host name or IP address by
   * which others reach it. With `peerKey` and `peerCa`, it enables mutual TLS between nodes.
   * Default: `none`.
   */
  peerCert?: string;
  /**
   * PEM file with the private key of `peerCert`. Default: `none`.
   */
  peerKey?: string;
  /**
   * PEM file with the certificate authorities that sign the certificates of all nodes. Default:
   * `none`.
   */
  peerCa?: string;
  /**
   * IP addresses and networks, separated by commas, that `peerListen` serves without TLS and
   * without authentication: nodes and RocketMQ slaves. Every user there can read the whole log.
   * Default: `none`.
   */
  peerAllowPlain?: string;
  /**
   * Length of the consume queue files of a new store, a multiple of 20 bytes (the length of an
   * index entry). A `capacity` below 12 GB reduces the default. An existing store keeps its length,
   * unless the expired entries in its files take a sixteenth of its capacity. Default: `6MB`;
   * range: `20B` to `2147483647`.
   */
  queueFileSize?: number | Size;
  /**
   * Number of hash slots in each key index file; changing it rebuilds the index. `auto` selects
   * that of the existing index, or 5,000,000 per GiB of segment length for a new one. A small
   * `capacity` lowers it. Default: as saved, or `auto`; range: `1` to `536870811`.
   */
  indexSlots?: number | 'auto';
  /**
   * Number of entries in each key index file; changing it rebuilds the index. `auto` selects that
   * of the existing index, or 20,000,000 per GiB of segment length for a new one. A small
   * `capacity` lowers it. Default: as saved, or `auto`; range: `2` to `107374082`.
   */
  indexEntries?: number | 'auto';
  /**
   * Whether messages that are read refer to the mapped files instead of being copied. Reads are
   * faster, but a message keeps the space of its file, and the process ends with `SIGBUS` if a disk
   * fails under one. Default: `false`.
   */
  zeroCopy?: boolean;
  /**
   * Maximum number of files that are mapped or open at a time; Linux allows a process 65,530
   * mappings by default. Default: `1024`; range: `4` to `60000`.
   */
  maxMaps?: number;
  /**
   * Maximum number of bytes after the end of the log whose memory pages are prefaulted, so that
   * frequent appends do not wait for page faults. Default: `64MiB`; range: `0B` to `2147483647`.
   */
  prefault?: number | Size;
  /**
   * Minimum time between two checkpoints; recovery after a crash starts at the last one. Default:
   * `1s`; range: `10ms` to `1d`.
   */
  checkpointInterval?: Duration;
  /**
   * Growth of the log that justifies the writes of a checkpoint; a quarter is added for each queue
   * with new messages. With 0, every change does; a new segment always does. Default: `256KiB`;
   * range: `0B` to `1GiB`.
   */
  checkpointBytes?: number | Size;
  /**
   * Time between two measurements of disk usage; near a threshold they are up to ten times as
   * frequent. Default: as saved, or `10s`; range: `10ms` to `1d`.
   */
  probeInterval?: Duration;
  /**
   * Time between the starts of two cleaning rounds while there is enough space. Default: as saved,
   * or `10s`; range: `10ms` to `1d`.
   */
  cleanInterval?: Duration;
  /**
   * Maximum number of segments deleted before they expire in one cleaning round; if more space is
   * needed, the next round starts at once. Default: as saved, or `10`; range: `1` to `4294967295`.
   */
  maxForcedPerRound?: number;
  // End of the generated lines.
}

/** A directory for segment files, with its own options. */
export interface Directory {
  /** Path of the directory. Relative paths, symbolic links and trailing slashes are resolved. */
  path: string | URL;
  /**
   * How the directory is used. Default: its registered role, or `read-write` for a new directory.
   */
  role?: Role;
  /** Disk usage thresholds of this directory. Default: the store's `thresholds`. */
  thresholds?: Thresholds;
}

/**
 * Disk usage thresholds, as ratios of used space: used / (used + available). Usage is above a
 * threshold if it is strictly greater.
 */
export interface Thresholds {
  /**
   * Used ratio above which expired segments are deleted at any hour, not only during `deleteHours`.
   * Default: 0.75; range: 0.10 to 1.
   */
  clean?: number;
  /**
   * Used ratio above which new segments go to other directories; if all disks are above it,
   * segments are deleted before they expire. Default: 0.85; range: 0.30 to 1.
   */
  force?: number;
  /**
   * Used ratio above which the directory receives no new segments; if all disks are above it,
   * appends are refused. Default: 0.90; range: 0.35 to 1.
   */
  refuse?: number;
  /** Unless 0, replaces `clean`, which is then exceeded if fewer bytes are free. */
  cleanFreeBytes?: number;
  /** Unless 0, replaces `force`, which is then exceeded if fewer bytes are free. */
  forceFreeBytes?: number;
  /** Unless 0, replaces `refuse`, which is then exceeded if fewer bytes are free. */
  refuseFreeBytes?: number;
  /**
   * How far usage must fall below a threshold before the threshold is no longer in effect, as a
   * ratio. Default: 0.01; range: 0 to 0.05.
   */
  hysteresis?: number;
}

/** Background work of a store: see {@link Store.run}. */
export type Task =
  /** Flushes appended records if the flush interval has elapsed or enough bytes are waiting. */
  | 'flush'
  /** Adds appended records to their queues and to the key index. */
  | 'index'
  /** Saves the watermarks and the queues' offsets, so that the next open has less to recover. */
  | 'checkpoint'
  /** Measures disk usage and compares it with the thresholds. */
  | 'probe'
  /** Deletes segments that retention no longer keeps, one per run. */
  | 'clean'
  /** Preallocates the next segment and prefaults the pages ahead of the writer. */
  | 'prepare'
  /** Appends delayed messages that are due to their topics. */
  | 'deliver'
  /** Moves segments to other directories, a part of one per run. */
  | 'move'
  /** Reads a piece of the log to find damage, if one is due, and repairs the indexes. */
  | 'scrub';

/**
 * Reads and compares all files of the store at `root`: records, index entries, watermarks and
 * cursors. Changes nothing.
 *
 * @throws `SPANLOG_INVALID` if there is no store at `root`.
 * @throws `SPANLOG_FOREIGN` if a directory belongs to another store.
 * @throws `SPANLOG_VERSION` if a later release of spanlog wrote the store.
 * @throws `SPANLOG_CORRUPT` if the registry is corrupt and the options do not name the directories.
 * @throws `SPANLOG_LOCKED` if damage was found, but the store was opened in the meantime: the
 * findings are unreliable then.
 * @throws `SPANLOG_IO` if a directory cannot be read.
 */
export function verify(
  root: string | URL,
  options?: Options & VerifyOptions,
): Promise<VerificationReport>;

/**
 * Deletes the store at `root`: its segments, queues, indexes and metadata, in all directories that
 * the options name or the store has registered.
 *
 * Other files are kept, and so are the directories that contain them. If the deletion is
 * interrupted, call this again to finish it.
 *
 * @throws `SPANLOG_INVALID` if no store exists at `root`.
 * @throws `SPANLOG_LOCKED` if the store is open.
 * @throws `SPANLOG_OFFLINE` if a directory is offline, so its segments cannot be deleted.
 * @throws `SPANLOG_FOREIGN` if `root` is a copy of a store, and a directory belongs to the
 * original.
 * @throws `SPANLOG_IO` if a file cannot be deleted.
 */
export function destroy(root: string | URL, options?: Options): Promise<void>;

/**
 * Converts any name to a topic: `a/b.c` becomes `a%2Fb%2Ec`. Different names give different topics.
 *
 * @throws `SPANLOG_INVALID` if the name is empty, or the topic would exceed 255 bytes.
 */
export function escapeTopic(name: string): string;

/**
 * Returns the name that `escapeTopic` converts to `topic`.
 *
 * @throws `SPANLOG_INVALID` if there is no such name.
 */
export function unescapeTopic(topic: string): string;

/** The severity of a log message. */
export type LogLevel = 'error' | 'warn' | 'info' | 'debug';

/**
 * Sets the function that receives the log messages of all stores and queues of the process, up to
 * `level` (default: `info`). `undefined` removes it. Each worker thread can have its own.
 *
 * It is called from the event loop and at exit, and does not keep the process running. If 1024
 * messages are waiting, further ones are dropped and counted.
 */
export function setLogger(
  logger: ((level: LogLevel, message: string) => void) | undefined,
  level?: LogLevel,
): void;

/** Options for verifying a store. */
export interface VerifyOptions {
  /** Stops the verification. */
  signal?: AbortSignal;
  /** Called after each step. */
  onProgress?: (progress: Progress) => void;
}

/**
 * An error of spanlog. `code` determines how the caller should react; the message is for people and
 * may change.
 */
export class SpanlogError extends Error {
  readonly name: 'SpanlogError';
  /** Code of the error. */
  readonly code: ErrorCode;
  /** Path of the affected file or directory. */
  readonly path?: string;
  /** Byte offset in the file, or position in the log. */
  readonly offset?: bigint;
  /**
   * The limit that was exceeded. With `SPANLOG_GONE`, the position or offset at which reading can
   * continue.
   */
  readonly limit?: bigint;
  /** Range of the log that is offline, corrupt or deleted. */
  readonly range?: Range;
  /** With `SPANLOG_FULL`, the topic whose quota has refused an append. */
  readonly topic?: string;
  /** The operating system's error number, if a call to it failed. */
  readonly errno?: number;
}

/** The code of an error, which determines how the caller should react. */
export type ErrorCode =
  /** An argument or option is invalid. Nothing was changed. */
  | 'SPANLOG_INVALID'
  /**
   * The message exceeds a size limit; nothing was written. Split the message or raise the limit.
   */
  | 'SPANLOG_TOO_LARGE'
  /**
   * No space is left on the disks or in the queue, or a resource limit was reached. Free or add
   * space, then retry.
   */
  | 'SPANLOG_FULL'
  /**
   * The data was deleted by retention, or dropped because a queue was full. Continue reading at
   * `limit`.
   */
  | 'SPANLOG_GONE'
  /**
   * The data is in a directory that is offline, for example on a disk that is not mounted. `range`
   * is the range of the log.
   */
  | 'SPANLOG_OFFLINE'
  /** The directory belongs to another store. */
  | 'SPANLOG_FOREIGN'
  /** The store is already open, in another process or by another handle in this one. */
  | 'SPANLOG_LOCKED'
  /** The files were written by a newer version of spanlog. */
  | 'SPANLOG_VERSION'
  /** Stored data is corrupt. `path` and `offset` are the location. */
  | 'SPANLOG_CORRUPT'
  /** An operating system call failed and changed nothing. `errno` is its error number. */
  | 'SPANLOG_IO'
  /**
   * An earlier flush failed, so durability can no longer be guaranteed. Close and reopen the store.
   */
  | 'SPANLOG_POISONED'
  /** The handle is closed. */
  | 'SPANLOG_CLOSED'
  /** The store is not the leader of its group; nothing was written. Append at the leader. */
  | 'SPANLOG_NOT_LEADER'
  /**
   * Too few followers acknowledged an append in time. Its records are in the local log, and may or
   * may not survive a change of the leader.
   */
  | 'SPANLOG_UNREPLICATED'
  /**
   * The owner of a shared store did not answer in time, for example because it is
   * suspended. The call may or may not take effect. The handle remains usable.
   */
  | 'SPANLOG_UNRESPONSIVE'
  /**
   * The delivery of a job has ended, and another worker may have the job now. Nothing was changed.
   * Stop processing it.
   */
  | 'SPANLOG_LEASE_LOST'
  /** A bug in spanlog. */
  | 'SPANLOG_INTERNAL';

/** A position or queue offset as an argument. A number must be an integer up to 2^53 - 1. */
export type Offset = bigint | number;

// Generated from the reports (interfaces):

/** What a backup or its update has copied. */
export interface BackupReport {
  /** Number of new records. */
  records: number;
  /** Their length in bytes. */
  bytes: number;
  /** The position up to which the backup has the log. */
  end: bigint;
}

/** The range of offsets of a queue. */
export interface Bounds {
  /** Offset of the first message that still exists; equal to `max` if there is none. */
  min: bigint;
  /** One past the offset of the last message that can be read. */
  max: bigint;
}

/**
 * The decisions about all segments. A dry run prints them, and a cleaning round carries them out. A
 * plan that deletes nothing is valid, not an error.
 */
export interface CleanPlan {
  /** Number of segments to delete, starting with the oldest. */
  deleteCount: number;
  /** Position of the new start of the log, if any segments are deleted. */
  start?: bigint;
  /** The decision about each segment, oldest first. */
  decisions: SegmentDecision[];
}

/** Progress of a cursor in one queue. */
export interface CursorQueue {
  /** Number of the queue. */
  queue: number;
  /** All messages before this offset are acknowledged. */
  acknowledged: bigint;
  /** The first offset that has not been delivered. */
  next: bigint;
  /** First offset kept and end of the queue. */
  bounds: Bounds;
  /** Lag in this queue. */
  lag: Lag;
}

/** State of a cursor. */
export interface CursorReport {
  /** Topic of the cursor. */
  topic: string;
  /** Name of the cursor. */
  name: string;
  /** True if the cursor is open in this process, or in one that shares the store. */
  isOpen: boolean;
  /**
   * If set, it holds unacknowledged messages only until the last record of their segment is older
   * than this, in milliseconds.
   */
  holdAgeMs?: number;
  /**
   * If set, it holds unacknowledged messages only until their segment is followed by this many
   * bytes of the log. With 0, it holds none.
   */
  holdBytes?: number;
  /** Time after which a message that was not acknowledged is delivered again, in milliseconds. */
  visibilityMs: number;
  /** Maximum number of messages per queue that may be in process. */
  maxPending: number;
  /** Maximum number of times that a message is delivered, if there is a limit. */
  maxAttempts?: number;
  /** True if queues with higher numbers are served first. */
  byPriority: boolean;
  /** True if each queue is processed in order. */
  ordered: boolean;
  /** Total lag over all queues. */
  lag: Lag;
  /** Number of its jobs in each state. */
  counts: JobCounts;
  /** Position of the first message that it has not acknowledged, if there is one. */
  position?: bigint;
  /** Progress in each queue, ordered by queue number. */
  queues: CursorQueue[];
}

/** A range of the log that contains no valid records. */
export interface Damaged {
  /** The range, in positions of the log. */
  range: Range;
  /** The file in which it begins. */
  path: string;
  /** What is wrong at its first byte. */
  reason: string;
}

/** A segment that cleaning deleted. */
export interface DeletedSegment {
  /** Position of its first byte. */
  base: bigint;
  /** Path of its file. */
  path: string;
  /** When it was deleted, in milliseconds since 1970. */
  atMs: number;
  /** True if it was deleted before it expired, because the store was full. */
  isForced: boolean;
  /** Why it was deleted, for people. */
  reason: string;
}

/** State of a directory. */
export interface DirectoryReport {
  /** Path of the directory. */
  path: string;
  /** Role of the directory. */
  role: Role;
  /** Id of its file system. Directories with the same id share their free space. */
  device: bigint;
  /**
   * The thresholds that apply to its disk. Those in free bytes have their ratios too. If the store
   * has a capacity, they only keep the disk from running out of space.
   */
  thresholds: Required<Thresholds>;
  /** Used space of the disk, from 0 to 1, if known. */
  usedRatio?: number;
  /** Used space of the disk in bytes, if known. */
  usedBytes?: number;
  /** Free space of the disk in bytes, if known. */
  availableBytes?: number;
  /** Highest threshold in effect on its disk. */
  pressure: Pressure;
  /**
   * Why the directory is offline, if it is: it is missing, or its disk is read-only, fails or
   * hangs. It is used again once it passes a write test.
   */
  offline?: string;
  /** True if the next segment can be placed here. */
  takesSegments: boolean;
  /** True if its segments can be read. An offline directory that is readable can be drained. */
  isReadable: boolean;
  /** Number of segments. */
  segments: number;
  /** The space that the segments take, in bytes. */
  segmentBytes: number;
  /** Number of mirrors and parities that it has for the segments of other directories. */
  mirrors: number;
  /** Why the directory cannot be removed even without segments, if that is so. */
  stillNeeded?: string;
  /**
   * Why its disk counts as much slower than the others, if it does. Until it recovers, it only
   * takes segments for which they have no room.
   */
  slow?: string;
  /** Number of reads that its disk has failed since the store was opened. */
  readErrors: number;
  /**
   * Number of writes and flushes that its disk has failed since the store was opened. A lack of
   * space is not counted.
   */
  writeErrors: number;
  /** The last of these errors, if it is less than a minute old. */
  recentError?: string;
  /**
   * The records in its segments that were found to be corrupt or unreadable. They are listed until
   * they can be read again, are removed by a repair, or are deleted.
   */
  damaged: Damaged[];
  /** Number of flushes of its files since the store was opened. */
  flushes: number;
  /** Total duration of these flushes, in microseconds. */
  flushTimeUs: number;
  /** Median duration of the last five flushes in microseconds, if there were any. */
  recentFlushUs?: number;
}

/** The space that the files of a store take, by kind. */
export interface FileSpace {
  /** The segments of the log, in bytes. */
  logBytes: number;
  /** Their mirrors, in bytes. */
  mirrorBytes: number;
  /** The consume queues, with their directories, in bytes. */
  queueBytes: number;
  /** The key index, in bytes. */
  keyBytes: number;
  /** The journal, which has the cursors and the state, in bytes. */
  journalBytes: number;
  /**
   * What recovery, truncations and repairs have saved, in bytes. Each file is deleted with the
   * segment at its position, or earlier by hand.
   */
  savedBytes: number;
  /** The other files in `.spanlog`, in bytes. Most are reserves for a full disk. */
  otherBytes: number;
}

/** A finding of a verification: what is wrong, and where. */
export interface Finding {
  /** The type of the finding. */
  kind: FindingKind;
  /**
   * True if the store is damaged. False for the normal effects of a crash, and for unused bytes.
   */
  isDamage: boolean;
  /** True if a repair can correct it. */
  isRepairable: boolean;
  /** The file or directory. */
  path: string;
  /** The offset of the first affected byte in the file. */
  offset: bigint;
  /** The number of affected bytes; 0 if the finding is about the whole file. */
  lenBytes: number;
  /** The affected range of the log, if there is one. */
  range?: Range;
  /** Description for people. */
  text: string;
}

/** The type of a finding. */
export type FindingKind =
  /** Bytes in the middle of the log that are not a valid record. */
  | 'record'
  /**
   * A torn write that a crash left at the end of the log. The next open truncates it. This is not
   * damage.
   */
  | 'torn_tail'
  /** Unused bytes after the last record or index entry. This is not damage. */
  | 'leftover'
  /** A file that has the name of a segment but is invalid. */
  | 'segment'
  /** A directory that is offline, or a range of the log without a segment. */
  | 'missing'
  /** Messages that were lost with their disk. This is not damage. */
  | 'lost'
  /** A range that the device failed to read. */
  | 'unreadable'
  /** An index entry of a consume queue that is missing or does not match the log. */
  | 'index_entry'
  /** A file of a consume queue that is unusable. */
  | 'queue_file'
  /** The registry of the store. */
  | 'registry'
  /** The saved watermarks. */
  | 'watermarks'
  /** The queue offsets at the last checkpoint. */
  | 'offset_table'
  /** RocketMQ's checkpoint file. */
  | 'checkpoint'
  /** An entry, slot or header of the key index that is missing or does not match the log. */
  | 'key'
  /** A file of the key index that is unusable. */
  | 'key_file'
  /** The journal, which has the cursors and the state of the host. */
  | 'journal'
  /** The list of deleted topics. */
  | 'deletions'
  /** The role of a replicated store. */
  | 'replication'
  /** Any other file of the store, or one that cannot be read and is rebuilt. */
  | 'file';

/** A follower, as its leader sees it. */
export interface FollowerReport {
  /** The address from which it has connected, or an empty text. */
  address: string;
  /** The address on which it listens, if it does and is connected. */
  listenAddress?: string;
  /** Its incarnation; 0 for a RocketMQ slave. */
  incarnation: number;
  /** The position that it has acknowledged. */
  position: bigint;
  /** True if it is a RocketMQ slave, which acknowledges before it flushes. */
  isRocketmq: boolean;
  /** True if it is connected. */
  isConnected: boolean;
  /** In a group, true if appends wait for it. Otherwise true if it counts toward `minFollowers`. */
  isInSync: boolean;
  /** True if its log has reached all records that any leader has acknowledged. */
  isCaughtUp: boolean;
  /**
   * True if it also lacks none of them because of a damaged or lost disk, and has all cursors and
   * the state.
   */
  isComplete: boolean;
  /** Time since it last had the leader's whole log, in milliseconds. */
  lagMs: number;
}

/** Complete state of a store. */
export interface Inspection {
  /** Root directory of the store. */
  root: string;
  /** True if the store had been closed cleanly when it was opened. */
  wasClean: boolean;
  /** The watermarks. */
  watermarks: Watermarks;
  /** Length of each segment, in bytes. */
  segmentSize: number;
  /** Space that the files of the store take, in bytes. The holes of segments do not count. */
  storeBytes: number;
  /** That space by kind of file. */
  files: FileSpace;
  /**
   * The option `capacity`, if it is set. It limits `storeBytes`, apart from some saved files, and
   * from mirrors and parities that were replaced.
   */
  capacityBytes?: number;
  /** The time since the moment that the last complete backup has copied, if one was made. */
  backupAgeMs?: number;
  /** The part of `storeBytes` that the entries of the indexes take in the root. */
  indexBytes: number;
  /** The disk of the root. It has no segments, unless a directory has the same `device`. */
  rootDisk: DirectoryReport;
  /** The directories. */
  directories: DirectoryReport[];
  /** The segments, ordered by position. Deleted segments that are still in use come first. */
  segments: SegmentReport[];
  /** The queues, ordered by topic and number. */
  queues: QueueReport[];
  /** Ranges of the log that are in offline directories, as positions. */
  offline: Range[];
  /** The messages that are lost or offline. May be empty while the root is offline. */
  losses: Loss[];
  /** The progress and the results of scrubbing. */
  scrub: ScrubReport;
  /** The protection against the loss of a disk. */
  redundancy: RedundancyReport;
  /**
   * The length of the log that has yet to be indexed for a new root, or for queues that have lost
   * their files, in bytes. Otherwise 0.
   */
  backfillBytes: number;
  /** Number of files that are mapped into memory. */
  maps: number;
  /** Why appends are refused, if they are. */
  refused?: string;
  /** The likely cause if deleting segments frees no space. */
  unfreed?: string;
  /** Why the store is poisoned, if it is. It must then be reopened. */
  poisoned?: string;
  /**
   * What is wrong with the journal of the cursors and the state, if it is corrupt or unreadable, or
   * has lost changes. A read-only store checks a long journal only every few minutes.
   */
  journalDamage?: string;
}

/** The number of a cursor's jobs in each state. */
export interface JobCounts {
  /**
   * Jobs that wait for a worker, including those that came back. Messages that the next poll skips,
   * for example because of a filter, count until then.
   */
  ready: number;
  /** Jobs that a worker has, and whose leases have not expired. */
  running: number;
  /** Jobs that wait for a retry, or for the delay with which they were appended. */
  delayed: number;
  /** Dead letters that were neither sent back nor purged. */
  dead: number;
}

/** A job in a listing. */
export interface JobReport {
  /** Its state. */
  state: JobState;
  /** Number of its queue. */
  queue: number;
  /** Its offset in that queue, unless it is dead or was not appended to the queue yet. */
  queueOffset?: bigint;
  /** Position of its record in the log, at which the whole message can be read. */
  position: bigint;
  /** Its unique id, if it has one. */
  id?: string;
  /** Its keys. */
  keys: string[];
  /** Number of attempts that it has used. */
  attempts: number;
  /**
   * When its record was stored, in milliseconds since 1970. For a dead letter, this is when it
   * failed.
   */
  storeMs: number;
  /**
   * When the lease of a running job or the delay of a delayed one ends, in milliseconds since 1970.
   */
  dueMs?: number;
  /** Why a dead job failed, if that is known. */
  reason?: string;
  /** The first 1024 bytes of its body, as text. Bytes that are not UTF-8 are replaced. */
  text: string;
}

/** The state of a job that a cursor has not finished. */
export type JobState =
  /** Waits for a worker. It is new, or it came back. */
  | 'ready'
  /** A worker has it, and its lease has not expired. */
  | 'running'
  /** Waits for a retry, or for the delay with which it was appended. */
  | 'delayed'
  /** A dead letter that was neither sent back nor purged. */
  | 'dead';

/** Lag of a cursor: the messages that it has not acknowledged. */
export interface Lag {
  /** Number of messages. */
  messages: number;
  /**
   * Total length of their records, in bytes. If a queue has more than 4096 messages that were
   * delivered and not acknowledged, their length is estimated.
   */
  bytes: number;
  /** Time since the oldest message was stored, in milliseconds, or `None` if there is none. */
  ageMs?: number;
}

/** A part of the log that was lost with its disk, or whose disk is offline. */
export interface Loss {
  /**
   * True if the messages are only offline. They return with their directory, and are lost if it is
   * removed.
   */
  isOffline: boolean;
  /** The offline directory that has the messages, if it is known. */
  directory?: string;
  /** The positions in the log, from the first missing byte to the last. */
  positions: Range;
  /**
   * Number of bytes of the missing segments. A segment that was restored in part does not count.
   */
  bytes: number;
  /**
   * Number of missing messages. It may be 0: after a crash, it lacks unflushed ones that were the
   * last of their queues, and after a repair, a message may count for an earlier loss.
   */
  messages: number;
  /**
   * Store time of a message just before the missing ones, in milliseconds since 1970, if there is
   * one.
   */
  fromMs?: number;
  /**
   * Store time of the last missing message or of one just after it, in milliseconds since 1970, if
   * it is known.
   */
  toMs?: number;
  /** The missing messages of each queue, ordered by topic and number. */
  queues: LostMessages[];
}

/** The messages of one queue that are missing. */
export interface LostMessages {
  /** Topic of the queue. */
  topic: string;
  /** Number of the queue within its topic. */
  queue: number;
  /** The offsets, from the first missing message to the last. */
  offsets: Range;
  /**
   * Number of missing messages. If it is less than the number of offsets, the others can be read.
   */
  messages: number;
}

/**
 * The metrics of a store. Counters start at 0 when the store is opened, except for those of
 * appended messages and bytes.
 */
export interface Metrics {
  /**
   * True if the metrics come from the writing process. A store opened read-only counts only its own
   * reads.
   */
  isWriter: boolean;
  /** True if appends are refused because the disks or the capacity are full. */
  isFull: boolean;
  /** True if the store is poisoned. It must then be reopened. */
  isPoisoned: boolean;
  /** Space that the files of the store take, in bytes. The holes of segments do not count. */
  storeBytes: number;
  /** That space by kind of file. */
  files: FileSpace;
  /**
   * The option `capacity`, if it is set. It limits `storeBytes`, apart from some saved files, and
   * from mirrors and parities that were replaced.
   */
  capacityBytes?: number;
  /** The time since the moment that the last complete backup has copied, if one was made. */
  backupAgeMs?: number;
  /** Number of messages that were ever appended to queues. */
  appendedMessages: number;
  /** Number of bytes that were ever appended to the log, including the padding of segments. */
  appendedBytes: number;
  /** Number of appends that failed for lack of space. A batch counts once. */
  refusedAppends: number;
  /** Number of appends that the quota of their topic has refused. They are not among those. */
  quotaRefusals: number;
  /** Number of messages that reads and lookups returned. */
  readMessages: number;
  /** Total length of the records that reads and lookups returned, in bytes. */
  readBytes: number;
  /** Number of messages that cursors delivered, including redeliveries. */
  deliveredMessages: number;
  /** Total length of the records that cursors delivered, in bytes. */
  deliveredBytes: number;
  /** Number of deliveries of messages that the same cursor had delivered before. */
  redeliveredMessages: number;
  /** Number of messages that cursors moved to dead-letter topics. */
  deadLetters: number;
  /** Number of messages that cursors did not deliver because their time to live had ended. */
  expiredMessages: number;
  /** Number of messages that were lost with their disks, and are neither restored nor expired. */
  lostMessages: number;
  /** Number of bytes of the log that are lost. */
  lostBytes: number;
  /** Number of messages in offline directories. */
  offlineMessages: number;
  /** Number of bytes of the log in offline directories. */
  offlineBytes: number;
  /** Number of flushes of the log. */
  flushes: number;
  /** Total duration of the flushes, in microseconds. */
  flushTimeUs: number;
  /**
   * Number of flushes by duration: up to 0.1 ms, 1 ms, 10 ms, 100 ms, 1 s, 10 s, and longer. Each
   * flush counts once.
   */
  flushBuckets: number[];
  /** The watermarks. */
  watermarks: Watermarks;
  /** The moves of segments between directories. */
  moves: MoveReport;
  /** The progress and the results of scrubbing. */
  scrub: ScrubReport;
  /** The protection against the loss of a disk. */
  redundancy: RedundancyReport;
  /** The cursors with their lag. */
  cursors: CursorReport[];
  /** The directories with their disk usage. */
  directories: DirectoryReport[];
  /** The disk of the root. While it is offline, cursors and missing messages may be left out. */
  rootDisk: DirectoryReport;
  /**
   * The 20 largest topics, followed by the 20 others that are closest to their quotas. Empty if the
   * topics cannot be measured.
   */
  topics: TopicReport[];
  /** The role and the progress of a store that is replicated. */
  replication?: Replication;
}

/**
 * Messages that retention deleted, or that were lost with their disk, before the cursor
 * acknowledged them. The cursor continues after them. One without an order also reports damaged and
 * offline messages, and delivers them once they can be read.
 */
export interface MissedRange {
  /** Number of the queue. */
  queue: number;
  /** Their offsets. Some of them may have been acknowledged out of order. */
  offsets: Range;
}

/** The move of a segment to another directory. */
export interface Move {
  /** Position of the first byte of the segment. */
  base: bigint;
  /** The space that the segment takes, in bytes. */
  lenBytes: number;
  /** The directory that has the segment. */
  from: string;
  /** The directory that receives it. */
  to: string;
}

/** The progress of the moves of segments between directories. */
export interface MoveReport {
  /** The segment that is being copied, if any. */
  current?: Move;
  /** Number of its bytes that are copied. */
  copiedBytes: number;
  /** Number of segments that are planned to move, including the current one. */
  remainingSegments: number;
  /** Number of their bytes that are not copied yet. */
  remainingBytes: number;
  /** Number of segments that were moved since the store was opened. */
  movedSegments: number;
  /** The space that they take, in bytes. */
  movedBytes: number;
  /** Why segments that should move cannot, if that is the case. The store keeps trying. */
  blocked?: string;
}

/** A change of a saved option, or of a directory. */
export interface OptionChange {
  /** Name of the option, or `directory` and a path. */
  name: string;
  /** The value before the change. */
  old: string;
  /** The value after the change. */
  new: string;
  /** True if the new value is saved, but takes effect only when the files are opened again. */
  needsReopen: boolean;
}

/** A delayed or prepared message that is not in its topic yet. */
export interface ParkedMessage {
  /** Its unique id. For a prepared message, this is the id of the transaction. */
  id: string;
  /** The topic to which it will be appended. */
  topic: string;
  /** The queue to which it will be appended. */
  queue: number;
  /** Its keys. */
  keys: string[];
  /**
   * When a delayed message is due, or when a prepared one was created, in milliseconds since 1970.
   */
  timeMs: number;
  /** Current position of its record in the log, at which the whole message can be read. */
  position: bigint;
}

/** The highest threshold in effect on a disk. Each level includes the lower ones. */
export type Pressure =
  /** Usage is below all thresholds, or unknown. */
  | 'none'
  /** `clean` is in effect: expired segments are deleted at any hour. */
  | 'clean'
  /** `force` is in effect: new segments go to other directories if possible. */
  | 'force'
  /** `refuse` is in effect: the disk receives no new segments. */
  | 'refuse';

/** The progress of a verification or a copy. */
export interface Progress {
  /** The amount of work done: bytes of the log and, in a verification, queues and other files. */
  done: number;
  /** The total amount, as far as it is known. */
  total: number;
}

/** Whether a caller waits for a member of a group to become its leader. */
export type Promotion =
  /** No caller does. */
  | 'none'
  /** The leader is to hand over, once the store is in sync. */
  | 'planned'
  /** The store is to lead even if acknowledged messages are lost. */
  | 'forced';

/** Whether a store would survive the loss of any one disk. */
export type Protection =
  /** It would not: the option `redundancy` is `none`. */
  | 'unprotected'
  /** It would: every durable message has a mirror or a parity on another disk. */
  | 'protected'
  /** Some messages have neither, and nothing is being done about that. */
  | 'degraded'
  /** Some messages have neither, and are being rebuilt. */
  | 'rebuilding';

/** The result of recovery when a queue was opened. */
export interface QueueRecovery {
  /** True if the queue had been closed cleanly. */
  wasClean: boolean;
  /** True if the meta page was lost, so that the queue was recovered only from its segments. */
  metaLost: boolean;
  /** Number of records recovered after the last position known to be durable. */
  foundRecords: number;
  /**
   * Names of readers that continue at the end of the queue, because records that they had
   * acknowledged were lost in a power loss.
   */
  clamped: string[];
  /**
   * Files in the directories that are not part of the queue. They were renamed or left in place.
   */
  ignored: string[];
}

/** State of a consume queue. */
export interface QueueReport {
  /** Topic of the queue. */
  topic: string;
  /** Number of the queue within its topic. */
  queue: number;
  /** First offset kept and end of the queue. */
  bounds: Bounds;
  /**
   * The reason why index entries cannot be written to files, if writing failed. They are kept in
   * memory until it succeeds.
   */
  failure?: string;
}

/** Statistics of a `Queue`. */
export interface QueueStat {
  /** Position of the start of the oldest record kept. */
  start: bigint;
  /** Position of the end of the newest record. */
  end: bigint;
  /** Position before which all records are durable. */
  flushed: bigint;
  /**
   * Number of records pushed since the queue was created, without those lost in a power loss. It
   * includes the numbers that were skipped after a crash without the last segment.
   */
  pushed: number;
  /** Number of records kept because a reader has not acknowledged them. */
  records: number;
  /** Number of bytes from `start` to `end`, including record headers. */
  bytes: number;
  /** Number of records dropped because the queue was full. */
  dropped: number;
  /** Length of each segment in bytes. */
  segmentSize: number;
  /** Maximum number of segment files. */
  capacitySegments: number;
  /** Number of segment files. */
  segments: number;
  /** Number of segments that are mapped into memory. */
  mappedSegments: number;
  /** The readers, in the order of their creation. */
  readers: ReaderStat[];
}

/** Statistics of a `QueueReader`. */
export interface ReaderStat {
  /** Name of the reader. */
  name: string;
  /** Position before which all records are acknowledged. */
  acknowledged: bigint;
  /** Position of the next record to be popped. */
  reading: bigint;
  /** Number of records that the reader has not acknowledged. */
  records: number;
  /** Number of records that the reader has not popped. */
  unreadRecords: number;
  /** Number of bytes that the reader has not popped, including record headers. */
  unreadBytes: number;
}

/**
 * The reason why a segment is deleted or kept. Ages are measured from the time at which the last
 * record was stored, in milliseconds.
 */
export type Reason =
  /** Deleted: it has expired. */
  | 'expired'
  /** Deleted before it expired, because the disks or the capacity are full. */
  | 'forced'
  /** Deleted: all its messages have expired by the retention of their topics. */
  | 'topics_expired'
  /** Deleted: the caller has trimmed the log. */
  | 'trimmed'
  /** Deleted: the store is a follower, and its leader has deleted the segment. */
  | 'deleted_by_leader'
  /** Kept: the store is a follower, and its leader decides what is deleted. */
  | 'kept_for_leader'
  /** Kept: followers have not acknowledged all of its records. */
  | 'kept_unacknowledged'
  /** Kept: it is the last segment, which receives appends. */
  | 'kept_last'
  /** Kept: an earlier segment is kept, and only the oldest segments are deleted. */
  | 'kept_not_oldest'
  /** Kept: its directory is read-only. */
  | 'kept_read_only'
  /** Kept: it has unfinished jobs or dead letters of a cursor, which were not moved. */
  | 'kept_for_cursor'
  /** Kept: the journal cannot be read, so any record may be an unfinished job. */
  | 'kept_for_unreadable_cursors'
  /**
   * Kept until its delayed or prepared messages have ended, or were moved to the end of the log.
   */
  | 'kept_for_parked'
  /** Kept: it has not expired. */
  | 'kept_young'
  /** Kept: its age is unknown, and so are the ages of all later segments. */
  | 'kept_undated'
  /**
   * Kept: it has expired, but the hour is not in `deleteHours`, disks are below `clean`, and the
   * round was not requested.
   */
  | 'kept_no_pressure'
  /** Kept in this round: the maximum number of unexpired segments was deleted. */
  | 'kept_round_limit'
  /**
   * Kept although the disks are full: the segments that were deleted before it have freed no space
   * yet.
   */
  | 'kept_frees_nothing'
  /** Kept: earlier segments may be in a cold or read-only directory that is missing. */
  | 'kept_for_missing';

/** Where a message was stored. For a batch, position and offset are those of the first message. */
export interface Receipt {
  /** Position of the record in the log. */
  position: bigint;
  /**
   * Offset in the queue. The messages of a batch have consecutive offsets. Prepared and rolled-back
   * transactions are not in the queue and have 0.
   */
  queueOffset: bigint;
  /** Position after the last record. */
  end: bigint;
  /** Store time, in milliseconds since 1970. */
  storeMs: number;
  /**
   * True if nothing was stored, because the id of the message was known. The other fields then
   * describe the first message with that id.
   */
  isDuplicate: boolean;
}

/** The result of recovery when a store was opened: what was found and repaired. */
export interface Recovery {
  /** True if the store had been closed cleanly. */
  wasClean: boolean;
  /** Position from which the log was read. Everything before it was already indexed. */
  scannedFrom: bigint;
  /** End of the log. */
  end: bigint;
  /** Number of records read. */
  records: number;
  /** True if the consume queues were rebuilt from the whole log. */
  rebuiltQueues: boolean;
  /**
   * Invalid bytes that a crash left at the end of the log. They were truncated, unless the store
   * was opened read-only.
   */
  tornTail?: Damaged;
  /**
   * Number of valid records found after the end of the log. They were saved to a file before
   * truncating.
   */
  salvagedRecords: number;
  /**
   * The file that contains the salvaged records, one after the other, if there are any. Each record
   * contains its former position.
   */
  salvagedPath?: string;
  /** Corrupt ranges that were skipped, with `onDamage=skip`. */
  skipped: Damaged[];
  /** Ranges of the log that are in offline directories, as positions. */
  offline: Range[];
  /** Files in the segment directories that do not belong to the store. They were not changed. */
  ignored: string[];
}

/** The protection of a store against the loss of a disk. */
export interface RedundancyReport {
  /** The state. */
  protection: Protection;
  /** Number of segments that are on only one disk, although the store has redundancy. */
  remainingSegments: number;
  /** The space that they take, in bytes. */
  remainingBytes: number;
  /** The bytes that have got a second copy since the store was last protected or opened. */
  rebuiltBytes: number;
  /** The time that the rest will take at the rate so far, while it is being copied. */
  remainingMs?: number;
  /** Why it is not being copied, if the store knows that. It keeps trying. */
  blocked?: string;
}

/** The role of a store in its replication group, and its progress. */
export interface Replication {
  /** What the store does. */
  state: ReplicationState;
  /** Why the store neither leads nor follows, or lacks followers or records, for people. */
  problem?: string;
  /** The option `group`. */
  group?: string;
  /** The id of the group whose log the store has, or 0. */
  groupId: number;
  /** A random number that changes whenever the store is opened for writing. */
  incarnation: number;
  /** The latest epoch that the store knows. Each change of the leader starts a new one. */
  epoch: number;
  /**
   * The latest epoch that its log has reached. The log with the highest one, and then with the
   * highest `flushed`, is the most advanced.
   */
  logEpoch: number;
  /** The option `minFollowers`. */
  minFollowers: number;
  /**
   * False if the store lacks records, cursors or state that a leader needs, or its disk has failed
   * or hangs.
   */
  canLead: boolean;
  /**
   * Time for which successive reports have found its log writing without progress, in milliseconds.
   * It stops at half of `peerTimeout`.
   */
  stalledMs: number;
  /**
   * True while a long response of its leader is arriving slowly. The leader cannot see that
   * progress.
   */
  isReceiving: boolean;
  /** The bytes of its log that are damaged, offline or lost. It fetches them from other nodes. */
  missingBytes: number;
  /** The bytes that it has fetched in place of such ones since it was opened. */
  fetchedBytes: number;
  /** True if the store is poisoned, and has to be opened again. */
  isPoisoned: boolean;
  /** True if the store has no space for appends. */
  isFull: boolean;
  /**
   * True in a group whose coordinator has not confirmed the role for five seconds: etcd or `spanlog
   * serve` is down. The store keeps its role, but no failover is possible.
   */
  lacksCoordinator: boolean;
  /** Whether a caller of `promote` waits. */
  promotion: Promotion;
  /** The address on which the store accepts connections. */
  address?: string;
  /** The address of the leader or master that the store follows. */
  leader?: string;
  /**
   * Start of the log of the last leader that has answered, until the store leads. It is before
   * `start` if the store had too little room for all of that log.
   */
  leaderStart?: bigint;
  /** End of the leader's log when it last answered. A RocketMQ master does not report it. */
  leaderEnd?: bigint;
  /** Start of this store's log. */
  start: bigint;
  /**
   * End of the durable part of this store's log. A read-only store reports the end of the log in
   * its files, which a promotion would keep.
   */
  flushed: bigint;
  /** The position up to which readers see the log, if records have to be acknowledged first. */
  acknowledged?: bigint;
  /** With the state `diverged`, the position at which the logs differ. */
  divergedAt?: bigint;
  /** At a leader, the followers that are connected or in sync. */
  followers: FollowerReport[];
}

/** What a store does in its replication group. */
export type ReplicationState =
  /** It accepts appends. */
  | 'leading'
  /** It copies the log of a leader or of a RocketMQ master. */
  | 'following'
  /**
   * It has no role yet, cannot reach its leader or store its records, or waits for followers before
   * it leads. It keeps trying.
   */
  | 'waiting'
  /** It has acknowledged records that the leader lacks. An operator must decide which log stays. */
  | 'diverged';

/** The result of a restore. */
export interface Restoration {
  /** Number of messages that can be read again. */
  messages: number;
  /** Number of segments that were restored or healed. */
  segments: number;
  /** Number of bytes of the log that were written again. */
  bytes: number;
  /** What is still lost or offline, because the backup lacks it. */
  missing: Loss[];
  /** The ranges that are still corrupt or unreadable, because the backup lacks them. */
  damaged: Damaged[];
}

/** How a directory is used. */
export type Role =
  /** Receives new segments. */
  | 'read-write'
  /**
   * Receives no new segments, and the store moves its segments to the other directories. Once
   * empty, the directory can be removed from the store.
   */
  | 'draining'
  /**
   * Its content is never changed; for file systems that are mounted read-only. Its segments are
   * never deleted, and neither are any later ones, so use `Role.Retiring` if the directory is
   * writable. Only a follower passes over them, once its leader has deleted them.
   */
  | 'read-only'
  /**
   * For large, slow disks: receives the segments of read-write directories after `coldAfter`, or
   * earlier if their disk is above `clean`. Receives new segments only if those cannot.
   */
  | 'cold'
  /**
   * Receives no new segments, and keeps those that it has until retention deletes them, like a path
   * in RocketMQ's `readOnlyCommitLogStorePaths`.
   */
  | 'retiring';

/**
 * The progress and the results of scrubbing, which reads the whole log in passes to find damage.
 */
export interface ScrubReport {
  /** Milliseconds since the end of the last pass that has skipped nothing, if there was one. */
  ageMs?: number;
  /** The option `scrubInterval` in milliseconds, unless it turns scrubbing off. */
  intervalMs?: number;
  /** Length of the log when the latest pass began, in bytes. */
  totalBytes: number;
  /** Number of these bytes that it has yet to read. */
  remainingBytes: number;
  /**
   * Number of bytes that the last pass that has ended could not check, for example because their
   * disk was offline.
   */
  skippedBytes: number;
  /**
   * Total length of the records that are known to be damaged, in bytes. The reports of the
   * directories list them.
   */
  damagedBytes: number;
  /**
   * Number of index entries that were repaired since the store was opened. A rebuild of the key
   * index counts once.
   */
  indexRepairs: number;
  /** What is wrong with an index, if one is damaged and not repaired yet. */
  indexDamage?: string;
}

/** The decision about one segment. */
export interface SegmentDecision {
  /** Position of its first byte. */
  base: bigint;
  /** Length in bytes. */
  lenBytes: number;
  /** The space that it takes, in bytes. It is less than the length if the file is sparse. */
  allocatedBytes: number;
  /** Store time of its last record, in milliseconds since 1970, if known. */
  lastStoreMs?: number;
  /** True if a message or batch is using it. Its space is then freed later. */
  held: boolean;
  /** True if the segment is deleted. */
  deletes: boolean;
  /** The reason why it is deleted or kept. */
  reason: Reason;
  /** The reason, for people. */
  text: string;
}

/** State of a segment. */
export interface SegmentReport {
  /** Position of its first byte. */
  base: bigint;
  /** Length in bytes. */
  lenBytes: number;
  /** The space that it takes, in bytes. It is less than the length if the file is sparse. */
  allocatedBytes: number;
  /** Path of its file. */
  path: string;
  /** Store time of its last record, in milliseconds since 1970, if known. */
  lastStoreMs?: number;
  /** True if a message or batch is using it. */
  held: boolean;
  /** True if retention has deleted it. Its disk space is freed when nothing uses it. */
  deleted: boolean;
}

/** The space that a topic takes in the log, and its limits. */
export interface TopicReport {
  /** Name of the topic. */
  topic: string;
  /** Number of messages that can be read. */
  messages: number;
  /** Length of these messages and of its moved jobs, plus `parkedBytes`. */
  bytes: number;
  /** Length of its delayed and prepared messages, in bytes. */
  parkedBytes: number;
  /**
   * Length of the messages that cursors hold, in bytes: in each queue, those from the first
   * unfinished job on, and the jobs that were moved.
   */
  heldBytes: number;
  /** The cursor that holds the most, if any holds a message. */
  heldBy?: string;
  /**
   * What counts against a quota: `bytes` without the finished messages that are older than
   * `retentionMs`. If the topic has a quota, the retention of the store applies too, and the dead
   * letters that its cursors hold are added.
   */
  countedBytes: number;
  /** The quota of the topic in bytes, if it has one. */
  quotaBytes?: number;
  /** The retention of the topic in milliseconds, if it has one. */
  retentionMs?: number;
}

/** Result of a verification. */
export interface VerificationReport {
  /** True if no damage was found. A torn tail is not damage. */
  isSound: boolean;
  /** True if the store had been closed cleanly when the verification began. */
  wasClosed: boolean;
  /** Number of valid records. */
  records: number;
  /** Range of the log that was checked. */
  range: Range;
  /** The findings, oldest first and at most ten thousand. */
  findings: Finding[];
  /** Number of findings that are not in `findings`. */
  moreFindings: number;
}

/** The positions that describe the progress of a store. */
export interface Watermarks {
  /** Start of the log: the first position that retention has not deleted. */
  start: bigint;
  /** Everything before this position is durable. */
  flushed: bigint;
  /** Everything before this position is in the consume queues. */
  indexed: bigint;
  /** End of the log. */
  appended: bigint;
}

// End of the generated lines.

/** A half-open range of positions or offsets: `end` is not included. */
export interface Range {
  readonly start: bigint;
  readonly end: bigint;
}
