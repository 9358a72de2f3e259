import type { Log } from '../../common/base/env.js';
import { type CopyStatus, Lease } from './lease.js';
import { RECORD_PREFIX, type Records, RecordsError, type TextUpdate } from './records.js';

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
  readonly nowMs: () => number;
  /** Called at each tick, and whenever the state of the copy may have changed. */
  readonly onStatus: () => void;
  /** Tells the other nodes that a key may have changed. */
  readonly announce: (key: string) => void;
  /** Waits before a failed read is repeated. */
  readonly pause: () => Promise<void>;
}

/** This many stale keys are read at once. */
const READS_MAX = 256; // @tiny 1 2
/** If more keys are stale, and more than this share of all, one listing is cheaper than a read for each. */
const STALE_SHARE_MAX = 1 / 8;
const UPDATE_ATTEMPTS_MAX = 16;
/** A node with a current copy probes the map this often. Other nodes probe it at each tick. */
const PROBE_MS = 900;

/**
 * Commits updates to the cluster's map, and keeps a node's copy equal to the map. Messages only mark keys as stale, so
 * their order does not matter. One loop reads the stale keys, and ignores an answer if this node has changed the key
 * meanwhile. An old answer therefore never replaces a newer value.
 *
 * A linearizable read, the probe, shows each second that the node still reaches a majority of the map's voters.
 */
export class Replication {
  private readonly options: ReplicationOptions;
  private readonly stale = new Set<string>();
  /** The keys that this node has changed since the running read began. */
  private readonly changed = new Set<string>();
  /** The keys of the standalone node's records that the map still lacks. They are added while nothing is stale. */
  private local: string[] = [];
  private lastAddition: Promise<void> = Promise.resolve();
  private readonly lease: Lease;
  private probedMs = Number.NEGATIVE_INFINITY;
  private isAllStale = false;
  private isReading = false;
  private isClosed = false;

  constructor(options: ReplicationOptions) {
    this.options = options;
    this.lease = new Lease(options.nowMs());
  }

  get status(): CopyStatus {
    return this.lease.status(this.options.nowMs());
  }

  /** Must be called every `TICK_MS`. */
  tick(): void {
    const nowMs = this.options.nowMs();
    if (this.lease.onTick(nowMs)) this.refresh();
    if (this.status.state !== 'current' || nowMs >= this.probedMs + PROBE_MS) void this.probe();
    this.options.onStatus();
  }

  onNodeJoined(): void {
    this.lease.onNodeJoined(this.options.nowMs());
    this.options.onStatus();
  }

  /** Probes overlap, so that one which went to a frozen leader does not delay the next. */
  private async probe(): Promise<void> {
    const { map, nowMs, onStatus } = this.options;
    const requestedMs = (this.probedMs = nowMs());
    try {
      await map.get(RECORD_PREFIX);
    } catch (error) {
      if (error instanceof RecordsError) return;
      throw error;
    }
    if (this.lease.onContact(requestedMs, nowMs())) this.refresh();
    onStatus();
  }

  /** Reads a record from the map, and has the copy corrected if it differs. @throws RecordsError. */
  async read(key: string): Promise<string | undefined> {
    const local = this.localText(key);
    const { text = local } = await this.options.map.get(key);
    if (text !== this.options.records.stored.get(key)?.text) this.refresh(key);
    return text;
  }

  /** Updates a record atomically, and resolves to its previous text. @throws RecordsError. */
  async commit(key: string, update: TextUpdate): Promise<string | undefined> {
    if (this.localText(key) !== undefined) await this.addLocalRecord(key);
    return this.compareAndSet(key, update);
  }

  private async compareAndSet(key: string, update: TextUpdate): Promise<string | undefined> {
    const { map, announce } = this.options;
    for (let attempt = 0; attempt < UPDATE_ATTEMPTS_MAX; attempt++) {
      const { epoch } = this.lease;
      const { text: previous, revision } = await map.get(key);
      const text = update(previous);
      let isConflict = false;
      try {
        isConflict = text !== previous && !(await map.write(key, text, revision));
        if (isConflict) continue;
        // After a gap, the record may have been changed again and the listing may have seen that.
        if (epoch === this.lease.epoch) this.takeOwn(key, text);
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
    while (!this.isClosed && (this.isAllStale || this.stale.size > 0 || this.local.length > 0)) {
      const isAdding = !this.isAllStale && this.stale.size === 0;
      try {
        if (isAdding) await this.addNextLocalRecord();
        else if (this.isAllStale || this.isListingCheaper) await this.readAll();
        else await this.readSome();
      } catch (error) {
        if (!(error instanceof RecordsError)) throw error;
        // The node may miss messages while it cannot reach the map, so it reads everything afterwards.
        this.isAllStale = true;
        if (!isAdding) this.lease.onReadFailed(this.options.nowMs());
        await this.options.pause();
      }
    }
    this.isReading = false;
  }

  private get isListingCheaper(): boolean {
    return this.stale.size > Math.max(READS_MAX, this.options.records.stored.size * STALE_SHARE_MAX);
  }

  private async readSome(): Promise<void> {
    const keys: string[] = [];
    for (const key of this.stale) if (keys.push(key) === READS_MAX) break;
    for (const key of keys) this.stale.delete(key);
    this.changed.clear();
    // If one read fails, no answer is taken, because a late one could replace what the next listing has found.
    const answers = await Promise.all(keys.map(key => this.options.map.get(key)));
    for (const [at, key] of keys.entries()) this.take(key, answers[at]!.text);
  }

  private async readAll(): Promise<void> {
    const { records, map, nowMs, onStatus } = this.options;
    const { epoch } = this.lease;
    this.isAllStale = false;
    this.stale.clear();
    this.changed.clear();
    const absent = new Set(records.stored.keys());
    for await (const page of map.pages()) {
      this.lease.onPage(nowMs());
      for (const [key, text] of page) {
        absent.delete(key);
        this.take(key, text);
      }
    }
    for (const key of absent) this.take(key, undefined);
    this.local = [...absent].filter(key => this.localText(key) !== undefined);
    this.lease.onListed(epoch);
    onStatus();
  }

  private take(key: string, text: string | undefined): void {
    const isStillToAdd = text === undefined && this.localText(key) !== undefined;
    if (!isStillToAdd && !this.changed.has(key) && !this.isClosed) this.options.records.cache(key, text);
  }

  private takeOwn(key: string, text: string | undefined): void {
    this.changed.add(key);
    this.options.records.cache(key, text);
  }

  /**
   * Adds a record that this node wrote while it was standalone. A record that the cluster already has wins. Additions run
   * one at a time, because a second one of the same record could undo a deletion that follows the first.
   */
  private addLocalRecord(key: string): Promise<void> {
    const addition = this.lastAddition.then(async () => {
      const text = this.localText(key);
      if (text !== undefined) await this.compareAndSet(key, present => present ?? text);
    });
    this.lastAddition = addition.catch(() => undefined);
    return addition;
  }

  private async addNextLocalRecord(): Promise<void> {
    await this.addLocalRecord(this.local.pop()!);
    if (this.local.length === 0)
      this.options.log.info({}, 'the records of this formerly standalone node were added to the cluster');
  }

  private localText(key: string): string | undefined {
    const record = this.options.records.stored.get(key);
    return record?.isLocal ? record.text : undefined;
  }

  close(): void {
    this.isClosed = true;
  }
}
