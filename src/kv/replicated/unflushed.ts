import { isStorageFull } from '../../base/errors.js';
import type { Engine, KvWriter } from '../engine/engine.js';
import type { Replica } from './replica.js';
import type { ReplicaTable } from './replica-table.js';
import type { TurnBatch } from './turn.js';

/** The part of the store that {@link Unflushed} uses. */
export interface UnflushedHost {
  isCommitting: boolean;
  /** Writes the current turn's changes. */
  write(writer: KvWriter): void;
  /** Reports that the turn's transaction was rolled back, together with all unflushed turns. */
  failed(): void;
}

/**
 * Defers the flush of turns that only apply committed entries.
 *
 * In a group of several replicas, an entry is on the disks of a majority before it is committed. Its effects need not
 * be on disk before its outcome is reported, because after a crash the entry is applied again with the same result. A
 * turn that only applies such entries therefore keeps its transaction open (`Engine.hold`), reports outcomes and serves
 * reads. Its writes are flushed with the next turn's entries. A write thus costs the leader one flush in place of two,
 * and a follower needs no flush when it learns of a commit.
 *
 * Only the effects of commands stay unflushed: their records, the sessions, the applied index, and the deletions of log
 * compaction. This is safe for these reasons:
 * - The entries are durable in this store's own log. A turn that stores an entry, a term, a vote or a snapshot is
 *   flushed before its results leave the store. So is a turn of a group of one, where that flush is the commit.
 * - Transactions become durable in order, so any reply that relies on a later transaction also covers this one.
 * - Entries below `applied` are deleted in the same transaction that holds their effects.
 * - A snapshot for a follower is read from an engine snapshot, which holds only committed data and its applied index.
 * - Splits, merges, membership changes and tombstones are flushed at once, so the store never speaks for a replica that
 *   a crash would remove.
 *
 * A transaction that runs out of space also undoes the unflushed turns in it, whoever started it. Their replicas are
 * then reopened.
 */
export class Unflushed {
  private readonly engine: Engine;
  private readonly table: ReplicaTable;
  private readonly host: UnflushedHost;
  private readonly replicas = new Set<Replica>();
  private turns = 0;
  private ticks = 0;
  /** True if no other write has flushed the held turns in time, so that they need a flush of their own. */
  isDue = false;
  /** True if the held turns were rolled back. */
  isLost = false;
  /** True if the current turn's changes are already in the open transaction. */
  isWritten = false;

  constructor(engine: Engine, table: ReplicaTable, host: UnflushedHost) {
    this.engine = engine;
    this.table = table;
    this.host = host;
  }

  get isEmpty(): boolean {
    return this.replicas.size === 0;
  }

  /**
   * Tries to write a turn without flushing it. It returns false if the turn must be flushed before its results leave.
   */
  hold(batch: TurnBatch): boolean {
    const { active } = batch;
    if (!this.admits(batch)) return false;
    const before = active.map(({ descriptor }) => descriptor);
    try {
      this.engine.hold(
        writer => this.host.write(writer),
        isDurable => this.ended(isDurable),
      );
    } catch (error) {
      if (!isStorageFull(error)) throw error;
      this.host.failed();
      return true;
    }
    this.host.isCommitting = false;
    for (const replica of active) this.replicas.add(replica);
    this.turns++;
    const areSame = active.every(
      ({ descriptor, isDestroyed }, at) => !isDestroyed && descriptor === before[at],
    );
    this.isWritten = !areSame || this.table.hasChanges;
    return !this.isWritten;
  }

  /** Returns whether the turn may stay unflushed, as far as that is known before it is written. */
  private admits({ active, toDestroy, toCreate }: TurnBatch): boolean {
    if (this.isDue || this.turns >= TURNS_MAX || toDestroy.length + toCreate.length > 0) return false;
    return this.table.garbage.isEmpty && active.every(onlyApplies);
  }

  private ended(isDurable: boolean): void {
    if (isDurable) {
      this.clear();
      return;
    }
    this.isLost = true;
    // If the store is committing a turn itself, it calls `failed` on its own.
    if (!this.host.isCommitting) this.host.failed();
  }

  tick(): void {
    if (!this.isEmpty && ++this.ticks >= TICKS_MAX) this.isDue = true;
  }

  /** Forgets the held turns after they were flushed or rolled back, and returns their replicas. */
  clear(): readonly Replica[] {
    const replicas = [...this.replicas];
    this.replicas.clear();
    this.turns = this.ticks = 0;
    this.isDue = this.isLost = this.isWritten = false;
    return replicas;
  }
}

/** Returns whether the replica's only work is to apply entries that are already stored and committed. */
function onlyApplies({ ready, install, raft }: Replica): boolean {
  if (ready === undefined || install !== undefined || raft.isHeldBack) return false;
  return ready.hardState === undefined && ready.snapshot === undefined && ready.entries.length === 0;
}

/** At most this many turns are held before a flush. */
const TURNS_MAX = 16;
/** Applied entries stay unflushed for at most this many ticks, even if nothing else is written. */
const TICKS_MAX = 2;
