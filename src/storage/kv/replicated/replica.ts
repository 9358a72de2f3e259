import { assert } from '../../../common/base/assert.js';
import { ByteWriter } from '../../../common/base/bytes.js';
import type { Env } from '../../../common/base/env.js';
import type { SnapshotEngine } from '../engine/engine.js';
import type { Boundary, StoreParts } from '../kv.js';
import { NOBODY, type ReplicaId } from '../raft/configuration.js';
import { entryBytes } from '../raft/log.js';
import { Raft } from '../raft/raft.js';
import type { Entry, HardState, Ready, Refusal, RefusalReason } from '../raft/ready.js';
import type { RaftLimits, RaftTiming } from '../raft/settings.js';
import {
  commandsInOrder,
  IN_ORDER_HEAD_BYTES,
  isInOrder,
  OUTCOME,
  type Outcome,
  serviceCommand,
  targetOf,
} from './commands.js';
import { type Descriptor, memberOf, writeDescriptor } from './descriptor.js';
import type { EntryHolder, EntryMemory } from './entry-memory.js';
import { Install } from './install.js';
import { LagMeter } from './lag.js';
import { LARGE_ENTRY_BYTES, type LogLimits, type RangeLog } from './log.js';
import { LogRetention, type RetentionLimits } from './log-retention.js';
import { Pending } from './pending.js';
import { KEPT_ENTRIES_VERSION } from './records.js';
import type { ReplicaTable } from './replica-table.js';
import type { RangeState } from './state.js';
import { NO_OUTCOME, type OutcomeSink, type Turn, WAITS } from './turn.js';

export interface ReplicaLimits extends LogLimits, RetentionLimits {
  /** A replica counts as behind while it has more than this many bytes of committed entries to apply. */
  readonly lagBytesMin: number;
  /** One turn deletes at most this many log records. */
  readonly trimRecordsMax: number;
  /** A proposal that has no outcome after this long is reported as UNKNOWN. */
  readonly proposalTimeoutMs: number;
}

/** Receives the events of a store's ranges. It is called between turns, never during a write. */
export interface RangeSink extends OutcomeSink {
  /** The requested read may now run on the current state, provided that the range still has the expected epoch. */
  readable(range: number, context: number): void;
  readRefused(
    range: number,
    context: number,
    reason: RefusalReason | 'wrong-range',
    leaderStore: number,
  ): void;
  /** Reports a change of the range's descriptor, leader or term, or that its replica is restored, current or gone. */
  changed(range: number): void;
}

/** The estimated size of a range's keys and values, at its leader and on this store. An unknown size is 0. */
export interface RangeSizes {
  readonly bytes: number;
  readonly ownBytes: number;
}

/** The services that a store provides to its replicas. */
export interface ReplicaHost {
  readonly engine: SnapshotEngine;
  readonly env: Env;
  readonly timing: RaftTiming;
  readonly raftLimits: RaftLimits;
  readonly limits: ReplicaLimits;
  readonly sink: RangeSink;
  readonly table: ReplicaTable;
  readonly parts: StoreParts;
  readonly memory: EntryMemory;
  /** The totals of what all replicas have applied since the store opened. */
  readonly applied: { entries: number; commands: number; ms: number };
  /** The ranges whose replicas have not caught up since a restore. */
  readonly restoredRanges: ReadonlySet<number>;
  /** The size by which the logs of all replicas exceed `limits.logBytesMax`. */
  readonly keptLogBytes: number;
  /** The slack of the node's other stores (spare-space.ts), or undefined if it has no others. */
  readonly othersSlackBytes: number | undefined;
  /** True once the store stops. It then leaves long work to its next start. */
  readonly isClosing: boolean;
  sizesOf(range: number): RangeSizes;
  storeOf(replica: Replica, id: ReplicaId): number;
  reportsOutputsOf(range: Descriptor): boolean;
}

/**
 * This store's replica of a range, made of the Raft machine, its log, and the state that applied entries produce.
 *
 * A turn collects the machine's pending work (`take`), writes it in the store's transaction (`write`), and reports it
 * once it is durable (`settle`). Committed entries are applied in order, in the transaction that takes them. They wait
 * only while a snapshot is being installed (install.ts), for this range or for a range that it is about to absorb.
 *
 * In a group of one, entries are applied in the transaction that would store them, and are not stored. A turn then
 * commits only the data, the sessions, and one record with the applied index.
 *
 * A read runs once all entries that were committed at the time of the request have been applied. The reader then checks
 * the epoch. Any split or merge that has taken effect elsewhere was committed earlier, so the check detects it.
 */
export class Replica implements EntryHolder {
  readonly rangeId: number;
  readonly id: ReplicaId;
  readonly raft: Raft;
  readonly log: RangeLog;
  readonly retention: LogRetention;
  readonly lag: LagMeter;
  state: RangeState | undefined;
  install: Install | undefined;
  isDestroyed = false;
  /** Maps each replica that sent a message to its store, for replies while no descriptor names that store. */
  readonly routes = new Map<ReplicaId, number>();
  /** Maps each follower that is being sent a snapshot to the snapshot's index. */
  readonly snapshotsInFlight = new Map<ReplicaId, number>();
  /** Maps each follower to the time at which it last took a chunk, or until which it has no room for one. */
  readonly copyingUntilMs = new Map<ReplicaId, number>();
  /** The id of the last snapshot transfer that was accepted or declined. */
  lastTransfer = -1;
  /** The ticks since the replica last received a message or sent an inquiry. */
  silentTicks = 0;
  /** The store that sent the last snapshot chunk. */
  chunksFrom = 0;
  /** The time at which the replica noticed that it is no longer a member, or 0 while it is one. */
  private removedAtMs = 0;
  private isVerifying = false;
  private throttledTicks = 0;
  private wasRestoredAlone = false;
  ready: Ready | undefined;
  private readonly host: ReplicaHost;
  private readonly pending = new Pending();
  private queue: Entry[] = [];
  /** Maps each pending read to the index that must be applied first, or to -1 until Raft has confirmed the read. */
  private readonly reads = new Map<number, number>();
  private readsConfirmed = 0;
  private compactedTo: number;
  /** The next turn compacts the log up to this index, unless it is 0. */
  private compactableTo = 0;
  private yieldsAtMs = 0;
  private appliedTo: number;
  private reportedTerm = -1;
  private reportedLeader = -1;
  private reportedRestored = false;
  private reportedCatchingUp = false;
  private reportedDescriptor: Descriptor | undefined;

  constructor(host: ReplicaHost, id: ReplicaId, log: RangeLog) {
    const { env, timing, raftLimits: limits } = host;
    this.host = host;
    this.rangeId = log.rangeId;
    this.id = id;
    this.log = log;
    this.compactedTo = log.snapshot.index;
    this.appliedTo = log.applied;
    this.raft = new Raft({ id, log, timing, limits, env });
    this.retention = new LogRetention(this, host);
    this.lag = new LagMeter(this, host);
  }

  get descriptor(): Descriptor | undefined {
    return this.state?.descriptor;
  }

  /** The coprocessor's `mergeFingerprint`, if it has one. */
  get mergeFingerprint(): number | undefined {
    return this.state?.coprocessor.mergeFingerprint?.(this.host.engine);
  }

  get isLeader(): boolean {
    return this.raft.isLeader;
  }

  /** The store of the current leader, or 0 if it is unknown. */
  get leaderStore(): number {
    return this.raft.leader === 0 ? 0 : this.host.storeOf(this, this.raft.leader);
  }

  /** Returns the store of a member, or 0 if `id` is not a member. */
  memberStore(id: ReplicaId): number {
    return (this.descriptor && memberOf(this.descriptor, id)?.store) ?? 0;
  }

  /** True if the replica has work left that no incoming message will trigger. */
  get hasBacklog(): boolean {
    if (this.queue.length > 0 || this.install?.hasWork === true || this.mustDropState) return true;
    return !this.host.isClosing && (this.compactableTo > 0 || this.log.hasTrimmable);
  }

  // -- Local requests ------------------------------------------------------------------------------------------

  /** Proposes a coprocessor command. The `OutcomeSink` always gets an outcome, which may be UNKNOWN. */
  propose(session: number, sequence: number, lowest: number, epoch: number, body: Uint8Array): void {
    const behind = lowest === 0 ? undefined : sequence - lowest;
    this.proposeCommand(session, sequence, serviceCommand(epoch, body, behind));
  }

  /** Proposes a batch of commands that must apply in session order (kv/propose/proposal-queue.ts). */
  proposeInOrder(
    session: number,
    sequence: number,
    lowest: number,
    epoch: number,
    commands: Uint8Array,
    data: Uint8Array = this.host.memory.copyOf(commands, IN_ORDER_HEAD_BYTES),
  ): void {
    this.proposeCommand(session, sequence, commandsInOrder(epoch, sequence - lowest, data));
  }

  proposeCommand(session: number, sequence: number, data: Uint8Array): void {
    this.pending.add(session, sequence, this.host.env.clock.monotonicMs());
    this.raft.propose(session, sequence, data);
  }

  /** Requests a linearizable read. `context` must be unique among this replica's pending reads. */
  read(context: number, mode: 'index' | 'lease'): void {
    this.reads.set(context, -1);
    this.raft.read(context, mode);
  }

  /** True if the replica is alone in its group and idle, so that another range's failed write does not affect it. */
  get isAloneAndIdle(): boolean {
    const { raft, ready, appliedTo, log } = this;
    return (
      this.isAlone() && ready === undefined && raft.lastIndex === appliedTo && log.lastIndex === appliedTo
    );
  }

  // -- Catching up ---------------------------------------------------------------------------------------------

  /** Makes {@link isCatchingUp} true until the replica has applied everything that is committed by now. */
  verify(): void {
    this.isVerifying = true;
  }

  /** Reports that the store's data is an older copy. */
  restored(): void {
    this.raft.restored();
    this.wasRestoredAlone = this.raft.isSoleVoter;
  }

  /** True until a linearizable read has shown that the replica is current, after `verify` or a restore. */
  get isCatchingUp(): boolean {
    return this.isVerifying || this.raft.isRestored;
  }

  /** True if the restored copy was its range's only voter, and may thus have committed entries of its own since. */
  get isForked(): boolean {
    return this.wasRestoredAlone && this.raft.isRestored;
  }

  /** Deletes the outdated state from the next turn on, to make room for a copy. The log and the vote stay. */
  dropState(): void {
    this.host.env.log.warn(
      { range: this.rangeId.toString(36) },
      'the outdated data of a range is deleted to make room for its copy',
    );
    this.raft.stateDropped();
    this.verify();
  }

  /** True from {@link dropState} until the last key is deleted. */
  get isDroppingState(): boolean {
    return this.mustDropState || (this.raft.needsSnapshot && this.host.table.garbage.has(this.rangeId));
  }

  private get mustDropState(): boolean {
    return this.raft.needsSnapshot && this.state !== undefined;
  }

  /** Returns whether this replica may be unable to apply an entry that it has acknowledged, as after a restore. */
  hasLost(index: number): boolean {
    const { raft, state } = this;
    if (raft.needsSnapshot) return true;
    return raft.isRestored ? raft.commitIndex < index || state === undefined : raft.lastIndex < index;
  }

  private caughtUp(): void {
    // The traffic since the read was requested may be a large lag of its own.
    this.isVerifying = this.lag.isFar;
    this.wasRestoredAlone = false;
    this.raft.caughtUp();
  }

  // -- Turn ----------------------------------------------------------------------------------------------------

  /** Collects the Raft machine's pending work, and returns false if the replica has nothing to do. */
  take(): boolean {
    if (this.host.isClosing && (this.install !== undefined || this.lag.isFar)) return false;
    // Publishers wait for their entries to be applied, so this slows them down, while Raft's messages keep flowing.
    const awaitsDisk = this.host.engine.isBehind === true && !this.host.isClosing;
    if (awaitsDisk) this.throttledTicks = THROTTLED_TICKS;
    if (this.throttledTicks > 0) this.raft.applyBytesMax = APPLY_BYTES_MIN;
    this.raft.isHeldBack = this.state === undefined || this.queue.length > 0 || awaitsDisk;
    this.ready = this.raft.ready();
    if (awaitsDisk) return true;
    // A learner forgets a silent leader without any work. If that went unreported, so would the leader's return.
    return this.ready !== undefined || this.hasBacklog || this.reportedLeader !== this.raft.leader;
  }

  /** True while committed entries wait for the disk. */
  get isThrottled(): boolean {
    return this.throttledTicks > 0 && this.appliedTo < this.raft.commitIndex;
  }

  /** True if the work that `take` collected needs a transaction. */
  get mustWrite(): boolean {
    const { ready } = this;
    if (this.hasBacklog || this.log.isDirty) return true;
    if (ready === undefined) return false;
    return (
      ready.hardState !== undefined ||
      ready.snapshot !== undefined ||
      ready.entries.length > 0 ||
      ready.committed.length > 0
    );
  }

  /** True if that transaction must be flushed (turn-batch.ts). */
  get mustFlush(): boolean {
    const { ready, state } = this;
    if (ready === undefined || this.install !== undefined || this.raft.isHeldBack) return true;
    if (ready.hardState !== undefined || ready.snapshot !== undefined) return true;
    for (const entry of ready.entries) if (!this.isAlone() || state!.needsFlush(entry)) return true;
    return false;
  }

  write(turn: Turn): void {
    const { ready, log } = this;
    if (ready !== undefined) {
      if (ready.snapshot !== undefined) {
        assert(this.install !== undefined, 'Raft accepts only a snapshot that was received');
        const replaced = this.host.table.replaced(this, turn);
        log.restore(turn.writer, ready.snapshot);
        this.appliedTo = log.applied;
        this.queue = [];
        this.state = undefined;
        this.install.commit(turn, replaced);
      }
      if (ready.committed.length > 0)
        this.queue = this.queue.length === 0 ? [...ready.committed] : this.queue.concat(ready.committed);
    }
    if (this.mustDropState) {
      this.host.table.deleteState(this.descriptor!, turn.writer);
      this.state = undefined;
      this.queue = [];
    }
    this.advanceInstall(turn);
    const entries = ready?.entries ?? [];
    // The entries are stored before they are applied, so that the journal can refer to their records.
    const isAlone = this.isAlone();
    if (!isAlone) log.append(turn.writer, entries);
    this.applyQueue(turn);
    if (this.isDestroyed) return;
    if (ready?.hardState !== undefined) log.setHardState(ready.hardState);
    if (isAlone) this.storeAlone(turn, entries);
    else {
      log.setApplied(this.appliedTo);
      if (this.raft.lastIndex >= log.applied) log.compact(this.compactableTo);
    }
    this.compactableTo = 0;
    log.trim(turn.writer, this.host.limits.trimRecordsMax);
    this.state?.finish(turn);
    log.finish(turn.writer);
  }

  private advanceInstall(turn: Turn): void {
    const { install } = this;
    if (install === undefined) return;
    const appendedBytes = this.ready?.entries.reduce((sum, entry) => sum + entryBytes(entry), 0) ?? 0;
    if (install.isUnwanted) {
      if (install.discard(turn.writer)) this.install = undefined;
    } else if (!install.isCommitted) install.stage(turn.writer);
    else if (install.step(turn, this.host.parts, appendedBytes)) {
      // A small snapshot is installed within one turn, before its sender has heard that it was accepted.
      this.lastTransfer = install.transfer;
      this.install = undefined;
      this.state = this.host.table.openState(this.rangeId, this.log);
    }
  }

  private applyQueue(turn: Turn): void {
    const { queue, state } = this;
    if (state === undefined || queue.length === 0) return;
    const { env, applied } = this.host;
    const { commands } = state;
    const beganMs = env.clock.monotonicMs();
    let at = 0;
    let bytes = 0;
    while (at < queue.length && !this.isDestroyed && this.applyOne(queue[at]!, turn))
      bytes += queue[at++]!.data.length;
    const tookMs = env.clock.monotonicMs() - beganMs;
    if (tookMs > 0) this.raft.applyBytesMax = Math.max(APPLY_BYTES_MIN, (bytes * APPLY_MS) / tookMs);
    state.applyMs += tookMs;
    applied.entries += at;
    applied.commands += state.commands - commands;
    applied.ms += tookMs;
    this.queue = at === queue.length ? [] : queue.slice(at);
  }

  /** Applies one entry. It returns false if the entry cannot be applied yet. */
  private applyOne(entry: Entry, turn: Turn): boolean {
    if (entry.index <= this.appliedTo) return true;
    const { data } = entry;
    const mayBeKept =
      data.length >= LARGE_ENTRY_BYTES && this.state!.descriptor.version >= KEPT_ENTRIES_VERSION;
    const journal = mayBeKept ? this.host.parts.journal : undefined;
    journal?.applying({ data, record: this.log.recordOf(entry), writer: turn.writer });
    const outcome = this.state!.apply(entry, turn, this.host.table);
    journal?.applying(undefined);
    if (outcome === WAITS) return false;
    this.appliedTo = entry.index;
    if (outcome === NO_OUTCOME) return true;
    const { session, sequence } = entry;
    const isKept =
      outcome === OUTCOME.DONE && isInOrder(data) && this.host.reportsOutputsOf(this.state!.descriptor);
    if (this.pending.take(session, sequence) || isKept)
      turn.outcomes.add(this.rangeId, session, sequence, outcome);
    else turn.outcomes.drop();
    return true;
  }

  /** Applies the stored entries up to `index`, for a merge. It returns false if one of them cannot be applied yet. */
  catchUp(index: number, turn: Turn): boolean {
    while (this.appliedTo < index) {
      const entries = this.log.entries(this.appliedTo + 1, index, CATCH_UP_BYTES);
      for (const entry of entries) if (!this.applyOne(entry, turn)) return false;
    }
    return true;
  }

  /** The target of the last PREPARE_MERGE in this replica's log, applied or not, or 0 if there is none. */
  get lastTarget(): number {
    const { log } = this;
    let target = this.descriptor?.merging?.target ?? 0;
    for (let next = this.appliedTo + 1; next <= log.lastIndex;)
      for (const entry of log.entries(next, log.lastIndex, CATCH_UP_BYTES)) {
        target = targetOf(entry) || target;
        next++;
      }
    return target;
  }

  /** Stores only those entries of a group of one that have not been applied. */
  private storeAlone(turn: Turn, entries: readonly Entry[]): void {
    const { log, appliedTo } = this;
    // The old entries that are being replaced were never applied, although new ones at their indices may have been.
    const kept = entries.length === 0 ? log.lastIndex : Math.min(log.lastIndex, entries[0]!.index - 1);
    log.setApplied(Math.max(log.applied, Math.min(appliedTo, kept)));
    if (log.applied === log.lastIndex) {
      let at = 0;
      while (at < entries.length && entries[at]!.index <= appliedTo) at++;
      log.compact(log.applied);
      log.skip(at === entries.length ? entries : entries.slice(0, at));
      log.append(turn.writer, at === 0 ? entries : entries.slice(at));
      return;
    }
    log.append(turn.writer, entries);
    log.setApplied(appliedTo);
    log.compact(log.applied);
  }

  listBuffers(used: Set<ArrayBufferLike>): void {
    this.raft.listBuffers(used);
    this.log.listBuffers(used);
    for (const { data } of this.queue) used.add(data.buffer);
  }

  private isAlone(): boolean {
    const { voters, outgoing, learners } = this.raft.configuration;
    return (
      this.state !== undefined &&
      this.raft.isLeader &&
      voters.length === 1 &&
      outgoing.length === 0 &&
      learners.length === 0
    );
  }

  /** Tells Raft that the turn's writes are durable, and runs the reads that have become ready. */
  settle(): void {
    const { ready, raft, log } = this;
    if (ready !== undefined) {
      this.ready = undefined;
      raft.durable(ready.number);
      for (const { context, index } of ready.reads) this.reads.set(context, index);
      this.readsConfirmed += ready.reads.length;
      for (const refusal of ready.refusals) this.refused(refusal);
    }
    raft.applied(this.appliedTo);
    if (log.snapshot.index > this.compactedTo) {
      this.compactedTo = log.snapshot.index;
      raft.compacted(this.compactedTo);
    }
    this.runReads();
    this.reportChanges();
  }

  private reportChanges(): void {
    const { raft, host } = this;
    if (
      this.reportedTerm === raft.term &&
      this.reportedLeader === raft.leader &&
      this.reportedRestored === raft.isRestored &&
      this.reportedCatchingUp === this.isCatchingUp &&
      this.reportedDescriptor === this.descriptor
    )
      return;
    this.reportedTerm = raft.term;
    this.reportedLeader = raft.leader;
    this.reportedRestored = raft.isRestored;
    this.reportedCatchingUp = this.isCatchingUp;
    this.reportedDescriptor = this.descriptor;
    host.sink.changed(this.rangeId);
  }

  private runReads(): void {
    if (this.readsConfirmed === 0 || this.state === undefined) return;
    for (const [context, index] of this.reads) {
      if (index < 0 || index > this.appliedTo) continue;
      this.reads.delete(context);
      this.readsConfirmed--;
      if (context === CATCH_UP_READ) this.caughtUp();
      else if (this.state.descriptor.merging !== undefined)
        this.host.sink.readRefused(this.rangeId, context, 'wrong-range', 0);
      else this.host.sink.readable(this.rangeId, context);
    }
  }

  private refused({ what, session, sequence, reason, isCertain }: Refusal): void {
    const { sink } = this.host;
    if (what === 'read' && this.reads.delete(sequence) && sequence !== CATCH_UP_READ)
      sink.readRefused(this.rangeId, sequence, reason, this.leaderStore);
    if (what !== 'proposal' || !this.pending.take(session, sequence)) return;
    const bytes = LEADER.reset().u53(this.leaderStore);
    const refusal = reason === 'overloaded' ? OUTCOME.OVERLOADED : OUTCOME.NOT_LEADER;
    // A forwarded proposal may have been duplicated in transit, so a copy may still be applied.
    const outcome = isCertain ? refusal : OUTCOME.UNKNOWN;
    this.report(session, sequence, outcome, bytes);
  }

  private report(session: number, sequence: number, outcome: Outcome, bytes: ByteWriter): void {
    this.host.sink.outcome(this.rangeId, session, sequence, outcome, bytes.bytes, 0, bytes.length);
  }

  // -- Time ----------------------------------------------------------------------------------------------------

  tick(nowMs: number): void {
    this.raft.tick();
    this.silentTicks++;
    if (this.throttledTicks > 0) this.throttledTicks--;
    this.compactableTo = this.retention.tick(nowMs);
    this.tickInstall();
    this.lag.tick(nowMs);
    if (this.lag.isFar) {
      this.verify();
      if (this.isLeader) this.yieldLeadership(nowMs);
    }
    if (this.isCatchingUp && this.raft.leader !== NOBODY && !this.reads.has(CATCH_UP_READ))
      this.read(CATCH_UP_READ, 'index');
    if (this.pending.count > 0) this.giveUpBefore(nowMs - this.host.limits.proposalTimeoutMs);
  }

  /** Frees the space of a copy that the log has overtaken, or that its sender has left incomplete. */
  private tickInstall(): void {
    const { install } = this;
    if (install === undefined || install.isAdmitted || install.isUnwanted) return;
    install.silentTicks++;
    const isOvertaken = install.head !== undefined && install.head.meta.index <= this.appliedTo;
    if (isOvertaken || (!install.isActive && install.total === 0))
      this.install = Install.abandoned(this.rangeId);
  }

  /** A replica with the whole log can win an election, but serves nobody until it has applied that log. */
  private yieldLeadership(nowMs: number): void {
    const { raft } = this;
    const successor = raft.configuration.voters.find(
      id => id !== this.id && raft.progress.get(id)!.match >= raft.commitIndex,
    );
    if (successor === undefined || nowMs < this.yieldsAtMs) return;
    this.yieldsAtMs = nowMs + YIELD_PAUSE_MS;
    raft.transfer(successor);
  }

  /** Reports UNKNOWN for all local proposals that were made before `beforeMs`. */
  giveUpBefore(beforeMs: number): void {
    this.pending.takeBefore(beforeMs, (session, sequence) =>
      this.report(session, sequence, OUTCOME.UNKNOWN, NOTHING),
    );
  }

  /**
   * Fails all pending requests of a destroyed replica. Proposals end as UNKNOWN, or as WRONG_RANGE if the range was
   * merged into `target`.
   */
  abandon(target?: Descriptor): void {
    this.isDestroyed = true;
    this.ready = undefined;
    this.queue = [];
    if (target === undefined) this.giveUpBefore(Number.POSITIVE_INFINITY);
    else {
      // Every proposal that could be applied was applied before the merge, so the pending ones never will be.
      const bytes = writeDescriptor(new ByteWriter(256), target);
      this.pending.takeBefore(Number.POSITIVE_INFINITY, (session, sequence) =>
        this.report(session, sequence, OUTCOME.WRONG_RANGE, bytes),
      );
    }
    this.reads.delete(CATCH_UP_READ);
    for (const context of this.reads.keys())
      this.host.sink.readRefused(this.rangeId, context, 'wrong-range', 0);
    this.reads.clear();
    this.host.sink.changed(this.rangeId);
  }

  /** True unless the applied descriptor shows that this replica is no longer a member. */
  get isMember(): boolean {
    return this.state === undefined || memberOf(this.state.descriptor, this.id) !== undefined;
  }

  /** The term and vote that other replicas may already have seen. */
  get promised(): HardState {
    return this.ready?.hardState ?? this.log.hardState;
  }

  get appliedIndex(): number {
    return this.appliedTo;
  }

  /**
   * Returns whether a removed replica is due to be destroyed. It stays briefly, so that a leaving leader can tell the
   * others.
   */
  mustLeave(nowMs: number): boolean {
    if (this.removedAtMs === 0) this.removedAtMs = nowMs;
    return nowMs - this.removedAtMs >= this.host.timing.electionTimeoutMaxMs;
  }

  /** The boundary whose keys this replica holds, if it holds any. */
  get heldBoundary(): Boundary | undefined {
    if (this.descriptor !== undefined) return this.descriptor.boundary;
    return this.install?.isCommitted ? this.install.head!.descriptor.boundary : undefined;
  }

  /**
   * True, once per silent period, if an empty replica has heard nothing for a long time. Such a replica never
   * campaigns, so it must ask whether it is still a member.
   */
  get mustInquire(): boolean {
    if (this.heldBoundary !== undefined || this.silentTicks < SILENT_TICKS_MAX) return false;
    this.silentTicks = 0;
    return true;
  }

  /** True if the replica needs no ticks until its next event. */
  get canSleep(): boolean {
    if (this.pending.count + this.reads.size > 0 || this.install !== undefined) return false;
    if (this.state === undefined || this.isCatchingUp) return false;
    if (this.lag.isBehind || this.log.diskBytes > this.host.limits.logBytesMax) return false;
    return this.raft.isQuiescent && !this.hasBacklog;
  }
}

/** An empty replica sends an inquiry after this many silent ticks, which is ten seconds by default. */
const SILENT_TICKS_MAX = 100;
/** The context of the replica's own read, which shows that it has caught up. No caller uses it. */
const CATCH_UP_READ = Number.MAX_SAFE_INTEGER;
/** Two replicas that are both behind pass the leadership back and forth at most this often. */
const YIELD_PAUSE_MS = 10_000;
const CATCH_UP_BYTES = 1024 * 1024;
/**
 * A turn applies as many bytes as took this long in the previous turn, but at least the minimum. A megabyte of small
 * commands can take seconds, in which a leader would send no heartbeat.
 */
const APPLY_MS = 50;
const APPLY_BYTES_MIN = 64 * 1024;
/** Turns stay that small for so long after the disk was behind, so that it does not fall far behind again. */
const THROTTLED_TICKS = 10;
const NOTHING = new ByteWriter(0);
const LEADER = new ByteWriter(16);
