import type { Options, Store } from 'spanlog';

/**
 * Limits of the queues, and options of the store. The default `segmentSize` is 16 MiB. New messages
 * are refused above the threshold `force`.
 */
export interface PersistenceOptions
  extends Pick<Options, 'directories' | 'placement' | 'segmentSize' | 'thresholds' | 'adopt'> {
  /** Maximum number of unacknowledged messages of one persistent session. Default: 50,000. */
  maxQueued?: number;
  /**
   * What a message for a full queue does: `refuse` fails with `SPANLOG_FULL` and disconnects the
   * publisher, and `drop-oldest` deletes the oldest message of that queue. Default: `refuse`.
   */
  onFull?: 'refuse' | 'drop-oldest';
}

/**
 * Stores the sessions, retained messages and wills of one aedes broker. Pass it as the option
 * `persistence`. The methods that only aedes calls are not declared here.
 */
export class SpanlogPersistence {
  /** @throws `SPANLOG_INVALID` if `maxQueued` or `onFull` is invalid. */
  constructor(root: string | URL, options?: PersistenceOptions);
  /** The store, after `setup`: for metrics and directories. Do not append to it or trim it. */
  readonly store: Store | undefined;
  /**
   * Opens or creates the store, and replays its log. `Aedes.createBroker` calls this.
   *
   * @throws `SPANLOG_GONE` if required records were deleted or are missing from a backup.
   * @throws `SPANLOG_VERSION` if the records have an unknown format, or any error of `open`.
   */
  setup(broker: { id: string }): Promise<void>;
  /** Makes all earlier changes durable, including those of QoS 0. Requires `setup`. */
  flush(): Promise<void>;
  /** Flushes and closes the store. Deletes nothing. Call this after the broker has closed. */
  destroy(): Promise<void>;
}
