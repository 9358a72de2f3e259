import type { Log } from '../base/env.js';
import { type Records, RecordsError, type TextUpdate } from './records.js';

/** The records in the cluster's map. Each method rejects with a RecordsError if the map does not answer in time. */
export interface RecordMap {
  /** Reads a key. An absent key has the revision 0. */
  get(key: string): Promise<{ readonly text: string | undefined; readonly revision: number }>;
  /** Writes or deletes a key. Resolves to false, and changes nothing, if the key has another revision. */
  write(key: string, text: string | undefined, revision: number): Promise<boolean>;
  /** Yields all records, page by page. */
  pages(): AsyncIterable<readonly (readonly [key: string, text: string])[]>;
}

export interface ReplicationOptions {
  readonly records: Records;
  readonly map: RecordMap;
  readonly log: Log;
  /** Tells the other nodes that a key may have changed. */
  readonly announce: (key: string) => void;
  /** Waits before a failed read is repeated. */
  readonly pause: () => Promise<void>;
}

/** Beyond this number of stale keys, one listing is cheaper than a read for each. */
const STALE_KEYS_MAX = 256;
const UPDATE_ATTEMPTS_MAX = 16;

/**
 * Commits updates to the cluster's map, and keeps a node's copy equal to the map. Messages only mark keys as stale, so
 * their order does not matter. One loop reads the stale keys, and ignores an answer if the key was marked again
 * meanwhile. An old answer therefore never replaces a newer value.
 */
export class Replication {
  private readonly options: ReplicationOptions;
  private readonly stale = new Set<string>();
  private isAllStale = false;
  private isReading = false;
  private isClosed = false;

  constructor(options: ReplicationOptions) {
    this.options = options;
  }

  /** Updates a record by compare-and-set, and resolves to its previous text. @throws RecordsError. */
  async commit(key: string, update: TextUpdate): Promise<string | undefined> {
    const { records, map, announce } = this.options;
    for (let attempt = 0; attempt < UPDATE_ATTEMPTS_MAX; attempt++) {
      const { text: previous, revision } = await map.get(key);
      const text = update(previous);
      let isConflict = false;
      try {
        isConflict = text !== previous && !(await map.write(key, text, revision));
        if (isConflict) continue;
        records.cache(key, text);
        return previous;
      } finally {
        // A write that failed may still be applied, so it is announced too.
        if (!isConflict) {
          this.refresh(key);
          announce(key);
        }
      }
    }
    throw new RecordsError('unavailable', 'other requests keep changing this record: try again');
  }

  /** Reads one record again, or all records if `key` is left out. */
  refresh(key?: string): void {
    if (key === undefined) this.isAllStale = true;
    else this.stale.add(key);
    if (!this.isReading) void this.readStale();
  }

  private async readStale(): Promise<void> {
    this.isReading = true;
    while (!this.isClosed && (this.isAllStale || this.stale.size > 0)) {
      try {
        if (this.isAllStale || this.stale.size > STALE_KEYS_MAX) await this.readAll();
        else await this.readOne(this.stale.values().next().value!);
      } catch (error) {
        if (!(error instanceof RecordsError)) throw error;
        // The node may miss messages while it cannot reach the map, so it reads everything afterwards.
        this.isAllStale = true;
        await this.options.pause();
      }
    }
    this.isReading = false;
  }

  private async readOne(key: string): Promise<void> {
    this.stale.delete(key);
    this.take(key, (await this.options.map.get(key)).text);
  }

  private async readAll(): Promise<void> {
    const { records, map } = this.options;
    this.isAllStale = false;
    this.stale.clear();
    await this.addLocalRecords();
    const absent = new Set(records.stored.keys());
    for await (const page of map.pages())
      for (const [key, text] of page) {
        absent.delete(key);
        this.take(key, text);
      }
    for (const key of absent) this.take(key, undefined);
  }

  private take(key: string, text: string | undefined): void {
    if (!this.stale.has(key) && !this.isClosed) this.options.records.cache(key, text);
  }

  /** Adds the records that this node wrote while it was standalone. A record that the cluster already has wins. */
  private async addLocalRecords(): Promise<void> {
    const { records, log } = this.options;
    const local = [...records.stored].filter(([, { isLocal }]) => isLocal);
    for (const [key, { text }] of local)
      await this.commit(key, present => present ?? (records.stored.get(key)?.isLocal ? text : undefined));
    if (local.length > 0)
      log.info(
        { records: local.length },
        'the records of this formerly standalone node were added to the cluster',
      );
  }

  close(): void {
    this.isClosed = true;
  }
}
