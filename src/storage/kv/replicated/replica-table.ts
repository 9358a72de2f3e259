import { assert } from '../../../common/base/assert.js';
import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { Engine, KvWriter } from '../engine/engine.js';
import { copyOf, RECORD_RANGE_AT, readOrdered53, recordKey, recordSpan } from '../keys.js';
import { type Coprocessor, overlap } from '../kv.js';
import type { Configuration, ReplicaId } from '../raft/configuration.js';
import type { HardState } from '../raft/ready.js';
import {
  type Descriptor,
  descriptorError,
  getDescriptor,
  memberOf,
  putDescriptor,
  wantedConfiguration,
} from './descriptor.js';
import { Garbage } from './garbage.js';
import { Install } from './install.js';
import { RangeLog } from './log.js';
import { readVersion } from './log-records.js';
import { RECORD, RECORDS_VERSION } from './records.js';
import { Replica, type ReplicaHost } from './replica.js';
import { ownSpans, type Span, stateSpans } from './spans.js';
import { RangeState } from './state.js';
import type { TransitionHost } from './transitions.js';
import type { Turn } from './turn.js';

/** Creates the coprocessor of a range. */
export type CoprocessorFactory = (service: number, range: number) => Coprocessor;

/** The record that remains after this store's replica of a range was destroyed. */
export interface Tombstone {
  /** Replicas with an id up to this one are never created here again. */
  readonly floor: ReplicaId;
  /** The range that absorbed the destroyed replica's range, or 0 if there was no merge. */
  readonly target: number;
}

/** A replica that the next turn creates. */
export interface Creation {
  readonly descriptor: Descriptor;
  /** Writes the range's initial data. */
  readonly prepare: ((writer: KvWriter) => void) | undefined;
  /** The cluster's time, if the range replaces lost ones. */
  readonly recoveredAtMs?: number;
}

/** A replica that the next turn destroys. */
export interface Destruction {
  readonly replica: Replica;
  /** The range that absorbed the replica's range, or 0. */
  readonly target: number;
}

/** A new range starts as if entry 1 had been applied and compacted, so that later members must get a snapshot. */
const FIRST_INDEX = 1;
const FINAL_FLOOR = Number.MAX_SAFE_INTEGER;
const EMPTY_CONFIGURATION: Configuration = { voters: [], outgoing: [], learners: [] };

interface Removed {
  readonly replica: Replica;
  readonly target: Descriptor | undefined;
}

/**
 * Holds the replicas of a store, and creates and destroys them.
 *
 * A replica is created by `bootstrap`, by a split (`createChild`), or by a leader's or a candidate's first message to a
 * replica id above the tombstone's floor (`createEmpty`). An empty replica votes, and gets a snapshot from the leader.
 * A replica is destroyed when it is no longer a member, when its range is merged into another, or when a received
 * snapshot shows such a merge.
 *
 * No key belongs to two replicas. A received snapshot stays in the staging area until no other replica, installation or
 * garbage on this store holds a key of its boundary. Splits and merges pass keys directly from one replica to another.
 */
export class ReplicaTable implements TransitionHost {
  readonly byRange = new Map<number, Replica>();
  readonly garbage = new Garbage();
  /** The replicas that were destroyed in this turn. */
  removed: Removed[] = [];
  /** The replicas that splits created in this turn. A child campaigns at once where its parent is the leader. */
  splitOff: { readonly replica: Replica; readonly campaigns: boolean }[] = [];
  private readonly store: number;
  private readonly engine: Engine;
  private readonly host: ReplicaHost;
  private readonly coprocessors: CoprocessorFactory;

  constructor(store: number, engine: Engine, host: ReplicaHost, coprocessors: CoprocessorFactory) {
    this.store = store;
    this.engine = engine;
    this.host = host;
    this.coprocessors = coprocessors;
  }

  /** Discards all in-memory replicas except `kept`, and opens the others from the engine. */
  open(kept: Iterable<Replica> = []): void {
    const { engine, host } = this;
    this.byRange.clear();
    for (const replica of kept) this.byRange.set(replica.rangeId, replica);
    this.removed = [];
    this.splitOff = [];
    this.garbage.open(engine);
    const ranges: number[] = [];
    const { start, end } = recordSpan(RECORD.STATE);
    engine.scan(start, end, key => {
      ranges.push(readOrdered53(key, RECORD_RANGE_AT));
      return true;
    });
    for (const rangeId of ranges) {
      if (this.byRange.has(rangeId)) continue;
      const log = RangeLog.open(rangeId, engine, host.limits)!;
      const replica = new Replica(host, log.replica, log);
      if (host.restoredRanges.has(rangeId)) replica.restored();
      replica.install = Install.open(rangeId, engine);
      if (replica.install?.isCommitted !== true) {
        if (getDescriptor(engine, rangeId) !== undefined) replica.state = this.openState(rangeId, log);
        else if (log.applied > 0) replica.raft.stateDropped();
      }
      this.byRange.set(rangeId, replica);
    }
  }

  /** True if replicas were destroyed or split off in this turn. */
  get hasChanges(): boolean {
    return this.removed.length + this.splitOff.length > 0;
  }

  /** Returns and clears the lists of replicas that were destroyed or split off in this turn. */
  takeChanges(): Pick<ReplicaTable, 'removed' | 'splitOff'> {
    const { removed, splitOff } = this;
    this.removed = [];
    this.splitOff = [];
    return { removed, splitOff };
  }

  openState(rangeId: number, log: RangeLog): RangeState {
    const descriptor = getDescriptor(this.engine, rangeId);
    assert(descriptor !== undefined, 'a state has a descriptor');
    const coprocessor = this.coprocessors(descriptor.service, rangeId);
    const state = new RangeState(descriptor, log.configurationAt(log.applied), coprocessor);
    state.open(this.engine);
    return state;
  }

  /** Returns the range that absorbed this one, 0 if it was discarded, or undefined if it may still exist. */
  successorOf(rangeId: number): number | undefined {
    const { floor, target } = this.tombstone(rangeId);
    return floor === FINAL_FLOOR ? target : undefined;
  }

  /** Returns whether this store has ever destroyed a replica of the range. */
  wasHere(rangeId: number): boolean {
    return this.tombstone(rangeId).floor > 0;
  }

  private tombstone(rangeId: number): Tombstone {
    const stored = this.engine.get(recordKey(new ByteWriter(16), RECORD.TOMBSTONE, rangeId).view());
    if (stored === undefined) return { floor: 0, target: 0 };
    const record = new ByteReader(copyOf(stored));
    readVersion(record);
    return { floor: record.u53(), target: record.u53() };
  }

  /** Creates this store's replica of a new range. All stores of the range must use the same descriptor. */
  bootstrap(writer: KvWriter, { descriptor, prepare, recoveredAtMs }: Creation): Replica {
    const error = descriptorError(descriptor);
    assert(error === undefined, `a new range has a valid descriptor: ${error}`);
    const member = descriptor.members.find(({ store }) => store === this.store);
    assert(
      member !== undefined && !this.byRange.has(descriptor.id),
      'a store bootstraps only its own replica, and only once',
    );
    prepare?.(writer);
    putDescriptor(writer, descriptor);
    const replica = this.begin(
      writer,
      descriptor,
      wantedConfiguration(descriptor),
      member.replica,
      NO_HARD_STATE,
    );
    if (recoveredAtMs === undefined) return replica;
    replica.state!.coprocessor.recover?.(recoveredAtMs, writer);
    replica.state!.coprocessor.finish(writer);
    return replica;
  }

  private begin(
    writer: KvWriter,
    descriptor: Descriptor,
    configuration: Configuration,
    id: ReplicaId,
    hardState: HardState,
    isSplitOff = false,
  ): Replica {
    const log = this.logOf(descriptor.id, id, FIRST_INDEX, configuration, hardState);
    log.finish(writer);
    const replica = new Replica(this.host, id, log);
    const coprocessor = this.coprocessors(descriptor.service, descriptor.id);
    replica.state = new RangeState(descriptor, configuration, coprocessor);
    replica.state.open(writer, isSplitOff);
    this.byRange.set(descriptor.id, replica);
    return replica;
  }

  private logOf(
    rangeId: number,
    replica: ReplicaId,
    index: number,
    configuration: Configuration,
    hardState: HardState,
  ): RangeLog {
    const snapshot = { index, term: 0, configuration };
    const state = { replica, hardState, snapshot, applied: index };
    return RangeLog.create(rangeId, this.engine, state, this.host.limits);
  }

  /** Creates an empty replica that another replica has addressed, or returns undefined if it must not be created. */
  createEmpty(rangeId: number, id: ReplicaId): Replica | undefined {
    if (this.byRange.has(rangeId) || this.garbage.has(rangeId)) return undefined;
    if (id <= this.tombstone(rangeId).floor) return undefined;
    const replica = new Replica(
      this.host,
      id,
      this.logOf(rangeId, id, 0, EMPTY_CONFIGURATION, NO_HARD_STATE),
    );
    // The replica may have existed, and voted, after the copy was made.
    if (this.host.restoredRanges.size > 0) replica.restored();
    this.byRange.set(rangeId, replica);
    return replica;
  }

  /** Returns whether the replica's received snapshot may be installed now. */
  admits({ rangeId, id, install }: Replica): boolean {
    const { descriptor, meta } = install!.head!;
    const { boundary, absorbed } = descriptor;
    if (descriptor.id !== rangeId || descriptorError(descriptor) !== undefined) return false;
    const { voters, outgoing, learners } = meta.configuration;
    const isWanted =
      memberOf(descriptor, id) !== undefined || [voters, outgoing, learners].flat().includes(id);
    if (!isWanted || this.garbage.has(rangeId) || this.garbage.overlaps(boundary)) return false;
    const isReplaced = (id: number) => id === rangeId || absorbed.some(({ range }) => range === id);
    for (const other of this.byRange.values()) {
      if (other.rangeId === rangeId) continue;
      if (isReplaced(other.rangeId)) {
        // The snapshot may be of a range split off from the merge target, whose local replica has yet to apply the
        // merge.
        const target = other.lastTarget;
        if (this.byRange.has(target) && !isReplaced(target)) return false;
        continue;
      }
      if (other.state !== undefined && overlap(other.state.descriptor.boundary, boundary)) return false;
      if (other.install?.occupies(boundary)) return false;
    }
    return true;
  }

  /**
   * Returns the spans that a received snapshot replaces, and destroys the local replicas of ranges that it has
   * absorbed.
   */
  replaced({ rangeId, state, install }: Replica, turn: Turn): readonly Span[] {
    const spans: Span[] = state === undefined ? [] : [...stateSpans(state.descriptor)];
    const { descriptor } = install!.head!;
    for (const { range } of descriptor.absorbed) {
      const other = this.byRange.get(range);
      if (other === undefined || other.rangeId === rangeId) continue;
      const held = other.state?.descriptor ?? other.install?.head?.descriptor;
      if (held !== undefined) spans.push(...stateSpans(held));
      this.remove(other, turn.writer, { floor: FINAL_FLOOR, target: rangeId }, ownSpans(range), descriptor);
    }
    for (const span of spans) this.host.parts.journal?.discard(span, turn.writer);
    return spans;
  }

  /** Deletes a replica's state in steps. Its descriptor goes at once, so that no restart opens the rest. */
  deleteState(descriptor: Descriptor, writer: KvWriter): void {
    writer.remove(recordKey(new ByteWriter(16), RECORD.DESCRIPTOR, descriptor.id).view());
    this.addGarbage(writer, descriptor.id, stateSpans(descriptor));
  }

  /** Removes a replica in this turn and writes its tombstone. Later turns delete the `garbage` spans. */
  private remove(
    replica: Replica,
    writer: KvWriter,
    { floor, target }: Tombstone,
    garbage: readonly Span[],
    absorber?: Descriptor,
  ): void {
    const { rangeId } = replica;
    const value = new ByteWriter(32).u8(RECORDS_VERSION).u53(floor).u53(target);
    writer.put(recordKey(new ByteWriter(16), RECORD.TOMBSTONE, rangeId).view(), value.view());
    for (const kind of [RECORD.STATE, RECORD.DESCRIPTOR, RECORD.RECEIVED])
      writer.remove(recordKey(new ByteWriter(16), kind, rangeId).view());
    this.addGarbage(writer, rangeId, garbage);
    this.byRange.delete(rangeId);
    replica.isDestroyed = true;
    this.removed.push({ replica, target: absorber });
  }

  private addGarbage(writer: KvWriter, rangeId: number, spans: readonly Span[]): void {
    for (const span of spans) this.host.parts.journal?.discard(span, writer);
    this.garbage.add(writer, rangeId, spans);
  }

  /**
   * Destroys a replica that is no longer a member, with all its data. Its id is never used here again. If `target`
   * absorbed the range, no other replica of the range is ever created here either.
   */
  destroy(replica: Replica, writer: KvWriter, target: number): void {
    this.end(replica, writer, { floor: target === 0 ? replica.id : FINAL_FLOOR, target });
  }

  private end(replica: Replica, writer: KvWriter, tombstone: Tombstone): void {
    if (replica.isDestroyed) return;
    const { rangeId, state, install } = replica;
    const spans = [...ownSpans(rangeId), ...(install?.toClear ?? [])];
    if (state !== undefined) spans.push(...stateSpans(state.descriptor));
    this.remove(replica, writer, tombstone, spans);
  }

  // -- TransitionHost ------------------------------------------------------------------------------------------

  createChild(child: Descriptor, configuration: Configuration, parent: RangeState, turn: Turn): void {
    const { writer } = turn;
    const own = child.members.find(({ store }) => store === this.store);
    const empty = this.byRange.get(child.id);
    assert(empty?.state === undefined, 'only the parent held the keys of its child');
    const isOurs =
      own !== undefined &&
      own.replica > this.tombstone(child.id).floor &&
      (empty === undefined || (empty.id <= own.replica && !empty.raft.needsSnapshot));
    if (!isOurs) {
      // This store has no replica of the child any more, or has a newer one that will get a snapshot.
      this.addGarbage(writer, child.id, stateSpans(child));
      return;
    }
    if (empty !== undefined) {
      // An early message has already created an empty replica. Its term and vote must carry over.
      this.byRange.delete(child.id);
      empty.isDestroyed = true;
      this.removed.push({ replica: empty, target: undefined });
    }
    const promised = empty?.id === own.replica ? empty.promised : NO_HARD_STATE;
    putDescriptor(writer, child);
    const replica = this.begin(writer, child, configuration, own.replica, promised, true);
    if (empty?.install?.isAdmitted === false) replica.install = Install.abandoned(child.id);
    replica.state!.sessions.merge(parent.sessions, writer);
    const parentReplica = this.byRange.get(parent.descriptor.id);
    if (parentReplica?.raft.isRestored || empty?.raft.isRestored) replica.raft.restored();
    if (parentReplica?.isCatchingUp) replica.verify();
    const campaigns = parentReplica?.isLeader === true;
    this.splitOff.push({ replica, campaigns });
  }

  discard({ descriptor }: RangeState, turn: Turn): void {
    const replica = this.byRange.get(descriptor.id);
    assert(replica !== undefined, 'a replica that applies an entry is in the table');
    this.end(replica, turn.writer, { floor: FINAL_FLOOR, target: 0 });
  }

  preparedSource(source: number, preparedAt: number, target: number, turn: Turn): RangeState | 'waits' {
    const replica = this.byRange.get(source);
    const isLost = replica?.hasLost(preparedAt) === true;
    if (!isLost && replica?.state !== undefined && replica.catchUp(preparedAt, turn)) return replica.state;
    // The source was destroyed as obsolete before the target's replica existed here, has dropped its state, or has lost
    // its log in a restore. Destroy the target's replica too, and its leader will replace it.
    if (isLost || !this.byRange.has(source)) this.destroy(this.byRange.get(target)!, turn.writer, 0);
    return 'waits';
  }

  removeAbsorbed(source: RangeState, target: Descriptor, turn: Turn): void {
    const { id } = source.descriptor;
    const replica = this.byRange.get(id);
    assert(replica?.state === source, 'the source is a replica of this store');
    // The last span is the boundary, whose keys now belong to the target.
    const garbage = [...ownSpans(id), ...stateSpans(source.descriptor).slice(0, -1)];
    this.remove(replica, turn.writer, { floor: FINAL_FLOOR, target: target.id }, garbage, target);
  }
}

const NO_HARD_STATE: HardState = { term: 0, vote: 0, commit: 0 };
