import type { Options, Store } from 'spanlog';

/**
 * Limits of the sessions, and options of the store. The default `segmentSize` is 16 MiB. New
 * messages are refused above the threshold `force`.
 */
export interface PersistenceOptions
  extends Pick<Options, 'directories' | 'placement' | 'segmentSize' | 'thresholds' | 'adopt'> {
  /** Maximum number of unacknowledged messages of one persistent session. Default: 50,000. */
  maxQueued?: number;
  /**
   * What a message for a full queue does: `drop-oldest` deletes the oldest message of that queue
   * that was not sent yet, and `refuse` fails with `SPANLOG_FULL` and disconnects the publisher.
   * Default: `drop-oldest`.
   */
  onFull?: 'drop-oldest' | 'refuse';
  /**
   * Time after which the session of an offline client is deleted with its messages, at least 1000.
   * The deletion can be up to two minutes late. Default: `Infinity`.
   */
  sessionExpiryMs?: number;
}

/**
 * Stores the sessions, retained messages and wills of one aedes broker. Pass it as the option
 * `persistence`. The methods that only aedes calls are not declared here.
 */
export class SpanlogPersistence {
  /** @throws `SPANLOG_INVALID` if `maxQueued`, `onFull` or `sessionExpiryMs` is invalid. */
  constructor(root: string | URL, options?: PersistenceOptions);
  /** The store, after `setup`: for metrics and directories. Do not change its log or its state. */
  readonly store: Store | undefined;
  /**
   * Opens or creates the store, and loads its table. `Aedes.createBroker` calls this.
   *
   * @throws `SPANLOG_VERSION` if the store has an unknown format, or any error of `open`.
   */
  setup(broker: { id: string }): Promise<void>;
  /** Makes all earlier changes durable, including those of QoS 0. Requires `setup`. */
  flush(): Promise<void>;
  /** Flushes and closes the store. Deletes nothing. Call this after the broker has closed. */
  destroy(): Promise<void>;
}
