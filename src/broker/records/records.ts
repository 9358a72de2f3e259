/**
 * Component `records` stores small operator-managed records, such as API keys and bans, and keeps a copy of all of them
 * on every node. Reading a record is a lookup in memory.
 *
 * | file | purpose |
 * | --- | --- |
 * | records.ts | `Records`: the node's copy, and atomic updates |
 * | replication.ts | keeps the copy equal to the cluster's map |
 * | versions.ts | the versions by which a change of settings notices another one |
 * | sorted-keys.ts | the order of the keys, for pages and prefixes |
 * | budgets.ts | the limits on the number and size of records |
 * | lease.ts | decides whether the copy is current |
 * | announcements.ts | detects announcements of changes that have not arrived |
 * | bans.ts | the kind `ban`, and the matching of clients against bans |
 * | access.ts | the kinds `user`, `rules`, `unmatched` and `open`, for logins and rights |
 * | tenants.ts | the kind `tenant`: a tenant's state and settings |
 * | definitions.ts | the kinds `bridge` and `chain`: settings that need no configuration file; the kinds `dates`, `clientid` and `pause` of bridges |
 * | io/journal.ts | the file in the data directory that holds the copy |
 *
 * A record is a JSON value with a kind and an id. In a cluster, the map (kv/map) is the authority, and has the record
 * under the key `$records/KIND/ID`. The node that changes a record sends its key to all nodes by an overlay message,
 * and they read it from the map. On a standalone node, the journal is the authority.
 *
 * Invariants
 * - An update is a linearizable read-modify-write of one record. It is durable, and in the updating node's copy, before
 *   it resolves.
 * - After a start, a stall or a loss of contact with the map, the copy is not `current` before the node has listed all
 *   records again. Meanwhile the node is not ready, and logins wait (mqtt/auth/records-gate.ts).
 * - A record stays in a node's copy until the map says that it is gone, also across restarts.
 * - A record that a standalone node has written is added to the map when that node first runs in a cluster.
 * - A record that its kind cannot read counts as absent.
 */
import type { Log } from '../../common/base/env.js';
import { Fifo } from '../../common/base/fifo.js';
import { MAP_VALUE_BYTES_MAX, mapKeyError } from '../../storage/kv/map/map-codec.js';
import { Budgets, bytesOf } from './budgets.js';
import type { CopyState } from './lease.js';
import { SortedKeys } from './sorted-keys.js';
import { requireVersion, type Versioned } from './versions.js';

export const RECORD_PREFIX = '$records/';

export interface RecordKind<Value> extends Versioned<Value> {
  /** The name consists of lower-case letters. */
  readonly name: string;
  /** Returns the value of a stored record, or undefined if the record is invalid. */
  read(json: unknown): Value | undefined;
}

/** A record's key with its JSON text, or with undefined if the record was deleted. */
export type RecordChange = readonly [key: string, text: string | undefined];

export interface StoredRecord {
  readonly text: string;
  /** True if a standalone node wrote the record, so that no cluster's map has it yet. */
  readonly isLocal: boolean;
}

/** The durable copy of the records (io/journal.ts). */
export interface Journal {
  /** The records that were saved when the journal was opened. */
  readonly initial: ReadonlyMap<string, StoredRecord>;
  /** Resolves when the change is durable. `record` is undefined for a deletion. */
  save(key: string, record: StoredRecord | undefined): Promise<void>;
}

/** Returns the new text of a record, given its present text. Undefined stands for an absent record. */
export type TextUpdate = (text: string | undefined) => string | undefined;

/** The source of truth for the records. Its methods reject with a RecordsError. */
export interface Authority {
  /** The state of the node's copy. */
  readonly state: CopyState;
  /** Reads a record linearizably. */
  read(key: string): Promise<string | undefined>;
  /** Applies an update, and resolves to the previous text. */
  commit(key: string, update: TextUpdate): Promise<string | undefined>;
}

/** The failure of an update. Its message is a sentence for the operator. */
export class RecordsError extends Error {
  override readonly name = 'RecordsError';
  /** After `unavailable`, the update may still take effect. */
  readonly kind: 'invalid' | 'not-found' | 'conflict' | 'full' | 'unavailable';

  constructor(kind: RecordsError['kind'], message: string) {
    super(message);
    this.kind = kind;
  }
}

export function prefixOf({ name }: RecordKind<unknown>): string {
  return `${RECORD_PREFIX}${name}/`;
}

export function readRecord<Value>(kind: RecordKind<Value>, text: string | undefined): Value | undefined {
  try {
    return text === undefined ? undefined : kind.read(JSON.parse(text));
  } catch {
    return undefined;
  }
}

interface LocalUpdate {
  readonly key: string;
  readonly update: TextUpdate;
  readonly resolve: (previous: string | undefined) => void;
  readonly reject: (error: unknown) => void;
}

/** An update that has been decided, and is not durable yet. */
interface LocalChange extends LocalUpdate {
  readonly previous: string | undefined;
  readonly text: string | undefined;
}

interface RecordUsage {
  count: number;
  bytes: number;
}

export class Records {
  /** Receives every change of the copy. */
  onChange: (change: RecordChange) => void = () => undefined;
  /** A standalone node is its own authority. A cluster node replaces this with the map. */
  authority: Authority = {
    state: 'current',
    read: async key => this.copy.get(key)?.text,
    commit: (key, update) => this.commitLocally(key, update),
  };
  private readonly copy: Map<string, StoredRecord>;
  private readonly order: SortedKeys;
  private readonly journal: Journal | undefined;
  private readonly log: Log;
  /** The updates of a standalone node that wait for the running flush. Each has a caller that awaits it. */
  private readonly waiting = new Fifo<LocalUpdate>();
  private isCommitting = false;
  /** The keys of the records that the journal has failed to save. The next listing of the map tries again. */
  readonly unsaved = new Set<string>();
  private hasSaveFailed = false;
  private readonly watchers: ((change: RecordChange) => void)[] = [];
  readonly budgets = new Budgets();
  /** The records by their key up to the id's first slash, which for users and rules is `$records/KIND/TENANT/`. */
  readonly usageByPrefix = new Map<string, RecordUsage>();

  /** Without a journal, the copy is kept in memory only. */
  constructor(journal: Journal | undefined, log: Log) {
    this.journal = journal;
    this.log = log;
    this.order = new SortedKeys(journal?.initial.keys() ?? []);
    this.copy = new Map(journal?.initial);
    for (const [key, { text }] of this.copy) this.count(key, undefined, text);
  }

  /** All records of all kinds, by key. */
  get stored(): ReadonlyMap<string, StoredRecord> {
    return this.copy;
  }

  get<Value>(kind: RecordKind<Value>, id: string): Value | undefined {
    return readRecord(kind, this.copy.get(prefixOf(kind) + id)?.text);
  }

  /** Calls `listen` for each record of a kind, and later for each change. The value is undefined for a deletion. */
  watch<Value>(kind: RecordKind<Value>, listen: (key: string, value: Value | undefined) => void): void {
    const prefix = prefixOf(kind);
    const watcher = ([key, text]: RecordChange) => {
      if (key.startsWith(prefix)) listen(key, readRecord(kind, text));
    };
    this.watchers.push(watcher);
    for (const key of this.keys(prefix)) watcher([key, this.copy.get(key)!.text]);
  }

  /** Reads a record from the authority instead of the copy. @throws RecordsError. */
  async getLatest<Value>(kind: RecordKind<Value>, id: string): Promise<Value | undefined> {
    return readRecord(kind, await this.authority.read(prefixOf(kind) + id));
  }

  /** Yields the keys that begin with `prefix` and come after `after`, in order. Records may change meanwhile. */
  *keys(prefix: string, after = ''): Generator<string> {
    let key = this.order.firstFrom(after < prefix ? prefix : `${after}\0`);
    for (; key?.startsWith(prefix); key = this.order.firstFrom(`${key}\0`)) yield key;
  }

  /** Yields the records of a kind whose ids begin with `idPrefix` and come after `afterId`, sorted by id. */
  *list<Value>(kind: RecordKind<Value>, idPrefix = '', afterId = ''): Generator<Value> {
    for (const key of this.keys(prefixOf(kind) + idPrefix, prefixOf(kind) + afterId)) {
      const value = readRecord(kind, this.copy.get(key)?.text);
      if (value !== undefined) yield value;
    }
  }

  /**
   * Replaces a record with the result of `decide`, and resolves to its previous value. Undefined stands for an absent
   * record. `decide` may be called several times, and returns its argument to change nothing.
   *
   * @param version The version that the record must have. It is checked atomically with the change.
   * @throws RecordsError or VersionConflict.
   */
  async update<Value>(
    kind: RecordKind<Value>,
    id: string,
    decide: (present: Value | undefined) => Value | undefined,
    version?: string,
  ): Promise<Value | undefined> {
    const previous = await this.updateText(prefixOf(kind) + id, text => {
      const present = readRecord(kind, text);
      requireVersion(kind, present, version);
      const next = decide(present);
      return next === present ? text : JSON.stringify(next);
    });
    return readRecord(kind, previous);
  }

  /** Says why these records, by their ids, would not all fit beside the present ones. */
  lackOfCapacity<Value>(kind: RecordKind<Value>, values: ReadonlyMap<string, Value>): string | undefined {
    const budgets = this.budgets.copy();
    for (const [id, value] of values) {
      const key = prefixOf(kind) + id;
      const [previous, next] = [this.copy.get(key)?.text, JSON.stringify(value)];
      const lack = budgets.error(key, previous, next);
      if (lack !== undefined) return lack;
      budgets.count(key, previous, next);
    }
    return undefined;
  }

  /** Updates a record of any kind by its key. @throws RecordsError. */
  async updateText(key: string, update: TextUpdate): Promise<string | undefined> {
    const error = key.startsWith(RECORD_PREFIX)
      ? mapKeyError(key)
      : `a key has to start with ${RECORD_PREFIX}`;
    if (error !== undefined) throw new RecordsError('invalid', `the name cannot be stored: ${error}`);
    return this.authority.commit(key, text => {
      const next = update(text);
      if (next === undefined) return undefined;
      if (Buffer.byteLength(next) > MAP_VALUE_BYTES_MAX)
        throw new RecordsError('invalid', `a record has ${MAP_VALUE_BYTES_MAX} bytes at most`);
      const lack = this.budgets.error(key, text, next);
      if (lack !== undefined) throw new RecordsError('full', lack);
      return next;
    });
  }

  private commitLocally(key: string, update: TextUpdate): Promise<string | undefined> {
    return new Promise((resolve, reject) => {
      this.waiting.push({ key, update, resolve, reject });
      if (this.isCommitting) return;
      this.isCommitting = true;
      queueMicrotask(() => void this.commitWaiting());
    });
  }

  /** Commits the updates in their order. Those that wait together share a flush of the journal. */
  private async commitWaiting(): Promise<void> {
    while (this.waiting.length > 0)
      await Promise.all(this.decideBatch().map(change => this.save(change).catch(change.reject)));
    this.isCommitting = false;
  }

  /** Decides the waiting updates up to the second one of any key, which must see whether the first was saved. */
  private decideBatch(): LocalChange[] {
    const { waiting, budgets } = this;
    const changes = new Map<string, LocalChange>();
    while (waiting.length > 0 && !changes.has(waiting.at(0)!.key)) {
      const next = waiting.shift()!;
      const previous = this.copy.get(next.key)?.text;
      try {
        const text = next.update(previous);
        // The later updates of the batch must find this room taken.
        budgets.count(next.key, previous, text);
        if (text === previous) next.resolve(previous);
        else changes.set(next.key, { ...next, previous, text });
      } catch (error) {
        next.reject(error);
      }
    }
    for (const { key, previous, text } of changes.values()) budgets.count(key, text, previous);
    return [...changes.values()];
  }

  private async save({ key, previous, text, resolve }: LocalChange): Promise<void> {
    const record = text === undefined ? undefined : { text, isLocal: true };
    await this.journal?.save(key, record).catch(({ message }: Error) => {
      throw new RecordsError('unavailable', `the change cannot be written to the data directory: ${message}`);
    });
    this.apply(key, record);
    resolve(previous);
  }

  /** Sets the copy of a record to the text that the cluster's map has. */
  cache(key: string, text: string | undefined): void {
    const present = this.copy.get(key);
    const isKnown = present?.text === text && present?.isLocal !== true;
    if (isKnown && !this.unsaved.has(key)) return;
    const record = text === undefined ? undefined : { text, isLocal: false };
    if (!isKnown) this.apply(key, record);
    this.journal?.save(key, record).then(
      () => {
        this.unsaved.delete(key);
        this.hasSaveFailed = false;
      },
      (err: Error) => {
        if (!this.hasSaveFailed)
          this.log.warn({ err }, 'cannot save the copy of the records; after a restart it needs a majority');
        this.hasSaveFailed = true;
        if (record === undefined) this.unsaved.delete(key);
        else this.unsaved.add(key);
      },
    );
  }

  private count(key: string, previous: string | undefined, next: string | undefined): void {
    this.budgets.count(key, previous, next);
    const end = key.indexOf('/', key.indexOf('/', RECORD_PREFIX.length) + 1);
    if (end < 0) return;
    const prefix = key.slice(0, end + 1);
    const usage = this.usageByPrefix.get(prefix) ?? { count: 0, bytes: 0 };
    usage.count += Number(next !== undefined) - Number(previous !== undefined);
    usage.bytes += bytesOf(key, next) - bytesOf(key, previous);
    if (usage.count === 0) this.usageByPrefix.delete(prefix);
    else this.usageByPrefix.set(prefix, usage);
  }

  private apply(key: string, record: StoredRecord | undefined): void {
    const previous = this.copy.get(key);
    this.count(key, previous?.text, record?.text);
    if (previous === undefined && record !== undefined) this.order.add(key);
    else if (previous !== undefined && record === undefined) this.order.delete(key);
    if (record === undefined) this.copy.delete(key);
    else this.copy.set(key, record);
    for (const listen of [this.onChange, ...this.watchers]) listen([key, record?.text]);
  }
}
