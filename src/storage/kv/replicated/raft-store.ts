import { assert } from '../../../common/base/assert.js';
import type { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { NO_BYTES } from '../../../common/base/bytes.js';
import type { Env } from '../../../common/base/env.js';
import { isStorageFull } from '../../../common/base/errors.js';
import { VarintReader, VarintWriter } from '../../../common/base/varint.js';
import type { KvWriter, SnapshotEngine } from '../engine/engine.js';
import type { StoreParts } from '../kv.js';
import { type Boundary, overlap } from '../kv.js';
import type { ReplicaId } from '../raft/configuration.js';
import { MESSAGE, type Message } from '../raft/message.js';
import { RAFT_LIMITS, RAFT_TIMING, type RaftLimits, type RaftTiming } from '../raft/settings.js';
import {
  configureCommand,
  discardCommand,
  type MemberSpec,
  mergeCommand,
  OUTCOME,
  type Outcome,
  raiseCommand,
  splitCommand,
} from './commands.js';
import { CommitPacer } from './commit-pacer.js';
import { placedBytesOf, roomFor } from './copy-room.js';
import { type Descriptor, randomId } from './descriptor.js';
import { MessageDispatch } from './dispatch.js';
import { EntryMemory } from './entry-memory.js';
import { Frames, ITEM, readFrameHead } from './frames.js';
import { openIdentity, randomU53, type StoreIdentity } from './identity.js';
import { recoverAlone, transferTo } from './leadership.js';
import { Liveness, PEER_CHANGE, peerStores, reportReachability } from './liveness.js';
import { encodeLogNotice } from './log-retention.js';
import { interceptSink, RECONFIGURER_TIMING, Reconfigurer } from './reconfigurer.js';
import type { RangeSink, RangeSizes, Replica, ReplicaHost, ReplicaLimits } from './replica.js';
import { type Creation, type Destruction, ReplicaTable } from './replica-table.js';
import { RunHistory } from './run-history.js';
import { SNAPSHOT_LIMITS, SnapshotSender } from './snapshot.js';
import { FULL_PAUSE_MS, type RaftStoreOptions, REPLICA_LIMITS } from './store-options.js';
import type { TimeMark } from './time-mark.js';
import { Turn } from './turn.js';
import { mustFlush, mustWrite, type TurnBatch } from './turn-batch.js';

/**
 * Runs all replicas of one store on one engine and one thread. It has no threads, timers or clock of its own.
 *
 * The host calls `tick` about every `timing.tickMs`, `step` for each frame from another store, and `turn` while
 * `pending` is true. A turn collects the work of all replicas that had an event, and sends the messages that need not
 * wait for the disk. It then writes everything in one transaction, with one flush for all ranges. Once that is durable,
 * it sends the remaining messages and reports the outcomes. Each peer gets at most two frames per turn. No transaction
 * starts before the previous one is durable, so nobody relies on data that a crash could undo. Some turns need no
 * flush of their own (`mustFlush` in turn-batch.ts).
 *
 * Quiescent replicas are on no work list, so a thousand of them add nothing to a tick. Heartbeats between stores show
 * that their leaders are alive (liveness.ts).
 *
 * A transaction that runs out of space leaves nothing behind. The replicas are reopened from the engine as after a
 * crash, except for idle single-replica ranges that took no part in it, and waiting proposers get the outcome UNKNOWN.
 * Any other failure of the engine is thrown.
 *
 *   log.ts, log-records.ts        a range's log and hard state
 *   state.ts, proposal-dedup.ts   the state that applied entries produce
 *   replica.ts, pending.ts        one replica: Raft machine, log and state
 *   entry-memory.ts               the buffers of entries, and when they are reused
 *   replica-table.ts              creation and destruction of replicas
 *   transitions.ts                how splits, merges and membership changes are applied
 *   reconfigurer.ts               the leader's steps that complete merges and membership changes
 *   leadership.ts                 leadership transfer and forced recovery
 *   snapshot.ts, install.ts       sending and installing snapshots
 *   log-retention.ts              the entries that stay for a replica that is behind
 *   copy-room.ts, lag.ts          the disk space that such a replica needs, and its progress
 *   spare-space.ts                the disk space that kept logs and outdated states may take
 *   garbage.ts, spans.ts          deleting the keys of destroyed replicas
 *   dispatch.ts, frames.ts        messages between stores
 *   liveness.ts                   failure detection between stores
 *   run-history.ts                detecting that the store was put back to an older copy
 *   time-mark.ts                  the cluster time from which a node continues after a crash
 *   turn.ts, turn-batch.ts        a turn's transaction, and when its flush can be deferred
 *   commit-pacer.ts               when new proposals wait for others, to share a commit
 *   descriptor.ts, commands.ts    the formats of a range's metadata and of its commands
 *   identity.ts, records.ts       the store's id, the kinds of records, and their versions
 *   store-options.ts              options and default limits
 */
export class RaftStore implements ReplicaHost {
  readonly engine: SnapshotEngine;
  readonly env: Env;
  readonly timing: RaftTiming;
  readonly raftLimits: RaftLimits;
  readonly limits: ReplicaLimits;
  readonly sink: RangeSink;
  readonly table: ReplicaTable;
  readonly parts: StoreParts;
  readonly identity: StoreIdentity;
  readonly pacer: CommitPacer;
  readonly memory = new EntryMemory();
  readonly applied = { entries: 0, commands: 0, ms: 0 };
  readonly reportsOutputsOf: (range: Descriptor) => boolean;
  readonly nowMs: () => number;
  private readonly outer: RangeSink;
  private readonly frames: Frames;
  private readonly sender: SnapshotSender;
  private readonly messageDispatch: MessageDispatch;
  private readonly liveness: Liveness;
  private readonly history: RunHistory;
  private readonly timeMark: TimeMark | undefined;
  private readonly reconfigurer: Reconfigurer;
  private readonly notice = new VarintWriter(32);
  private readonly current = new Turn();
  /** The replicas that had an event since their last turn. */
  private dirty = new Set<Replica>();
  /** The replicas that are not quiescent and therefore receive ticks. */
  private readonly awake = new Set<Replica>();
  private readonly driven = new Set<Replica>();
  /** The children of splits that have campaigned here, each with the time until which it repeats that. */
  private readonly firstCampaigns = new Map<Replica, number>();
  private toCreate: Creation[] = [];
  private toDestroy: Destruction[] = [];
  private peers: Set<number> | undefined;
  /** True while a transaction is not yet durable. No other transaction may start meanwhile. */
  isCommitting = false;
  private batch: TurnBatch | undefined;
  /** True if the changes of `batch` are written already, and lack only their flush. */
  private isWritten = false;
  private pausedUntilMs = Number.NEGATIVE_INFINITY;
  /** `commits` counts durable transactions, and `failures` counts those that ran out of space. */
  commits = 0;
  failures = 0;
  keptLogBytes = 0;
  othersSlackBytes: number | undefined;
  isClosing = false;
  /** The store's manager replaces this function, because it has the statuses of all stores. */
  sizesOf: (range: number) => RangeSizes = () => ({ bytes: 0, ownBytes: 0 });
  /** Receives the GATEWAY items of other stores. Their bytes are valid only during the call. */
  onGatewayItem: ((from: number, kind: number, body: Uint8Array) => void) | undefined;

  /** Opens the stored replicas. It throws SHOAL_STORAGE_VERSION, and passes on the engine's errors. */
  constructor(options: RaftStoreOptions) {
    const { engine, env, sink, send } = options;
    this.engine = engine;
    this.env = env;
    this.nowMs = options.nowMs ?? (() => env.clock.wallMs());
    this.outer = sink;
    this.reportsOutputsOf = options.reportsOutputsOf ?? (() => false);
    this.parts = { journal: options.journal, cache: options.cache, shared: options.shared };
    this.timing = { ...RAFT_TIMING, ...options.timing };
    this.raftLimits = { ...RAFT_LIMITS, ...options.raftLimits };
    this.limits = { ...REPLICA_LIMITS, ...options.limits };
    this.pacer = new CommitPacer(options.commitDelayMs ?? 0, env.clock);
    this.identity = openIdentity(engine, env.random);
    this.history = new RunHistory(engine, env.clock, this.timing.heartbeatMs);
    this.timeMark = options.timeMark;
    this.sink = interceptSink(
      sink,
      () => this.reconfigurer,
      range => this.rangeChanged(range),
    );
    this.frames = new Frames(this.identity.store, this.identity.starts, send, options.sendParts);
    this.table = new ReplicaTable(this.id, engine, this, options.coprocessors);
    const snapshotLimits = { ...SNAPSHOT_LIMITS, ...options.snapshots };
    this.sender = new SnapshotSender(engine, env, this.frames, snapshotLimits, this.parts);
    this.messageDispatch = new MessageDispatch(this.id, this.table, this.frames, this.sender, {
      memory: this.memory,
      touched: replica => this.touch(replica),
      destroy: (replica, target) => this.toDestroy.push({ replica, target }),
      wasRestored: () => this.history.wasRestored,
      runs: (from, body) => {
        if (this.history.receive(from, body)) this.restored(from);
      },
      defer: (bytes, propose) => this.pacer.defer(bytes, propose),
      gateway: (from, kind, body) => this.onGatewayItem?.(from, kind, body),
      rangeBytes: range => this.sizesOf(range).bytes,
      roomFor: (install, replica) => roomFor(install, replica, this),
    });
    const { heartbeatMs, electionTimeoutMinMs: silenceMs } = this.timing;
    this.liveness = new Liveness({ heartbeatMs, silenceMs });
    const session = randomU53(env.random) || 1;
    this.reconfigurer = new Reconfigurer(session, RECONFIGURER_TIMING, this.table, replica =>
      this.touch(replica),
    );
    this.parts.journal?.replay(engine, false);
    this.parts.shared?.reset(engine);
    this.table.open();
    for (const replica of this.table.byRange.values()) this.start(replica);
  }

  get id(): number {
    return this.identity.store;
  }
  replica(range: number): Replica | undefined {
    return this.table.byRange.get(range);
  }

  get replicas(): Iterable<Replica> {
    return this.table.byRange.values();
  }

  get restoredRanges(): ReadonlySet<number> {
    return this.history.restoredRanges;
  }

  /** True if `turn` has work to do. */
  get pending(): boolean {
    if (this.isCommitting || this.env.clock.monotonicMs() < this.pausedUntilMs) return false;
    if (this.dirty.size + this.toCreate.length + this.toDestroy.length > 0) return true;
    return this.isWriteDue || this.sender.hasWork;
  }

  /** True if the store must write although no replica may have work. */
  private get isWriteDue(): boolean {
    const { engine } = this;
    const isEngineBusy = engine.isBehind === true || engine.hasUpkeep === true;
    const hasUpkeep = (!this.table.garbage.isEmpty || isEngineBusy) && !this.isClosing;
    const hasRecord = this.history.isDue || this.timeMark?.isDue === true;
    return hasRecord || hasUpkeep || this.parts.journal?.hasWork === true;
  }

  /** True if the store needs ticks, for example because a replica is awake or a range is shared with other stores. */
  get needsTicks(): boolean {
    this.peers ??= peerStores(this.id, this.replicas);
    return this.awake.size + this.driven.size + this.peers.size + this.frames.waiting > 0;
  }

  // -- Local requests ------------------------------------------------------------------------------------------

  /**
   * Creates this store's replica of a new range in the next turn. Every store of the range must be given the same
   * descriptor, once. `prepare` may write the range's initial data in the same transaction.
   */
  bootstrap(descriptor: Descriptor, prepare?: (writer: KvWriter) => void): void {
    this.toCreate.push({ descriptor, prepare });
  }

  /** Like `bootstrap`, but for a range that replaces lost ones. The store must not be occupied by any of its keys. */
  recreate(descriptor: Descriptor, prepare: (writer: KvWriter) => void): void {
    this.toCreate.push({ descriptor, prepare, recoveredAtMs: Math.floor(this.nowMs()) });
  }

  /** Returns whether the store holds, receives, creates or still deletes any key of `span`. */
  isOccupied(span: Boundary): boolean {
    const coming = [...this.replicas].flatMap(({ install }) => install?.head?.descriptor ?? []);
    const held = [...this.replicas, ...this.toCreate].flatMap(({ descriptor }) => descriptor ?? []);
    return (
      [...coming, ...held].some(({ boundary }) => overlap(boundary, span)) ||
      this.table.garbage.overlaps(span)
    );
  }

  /**
   * Proposes `body` to the range's coprocessor. `epoch` is the epoch at which the proposer looked the range up. The
   * outcome is reported once through `sink.outcome`, and is UNKNOWN after `limits.proposalTimeoutMs`. A proposal that
   * is repeated with the same session and sequence is applied at most once, and never after a command with a greater
   * `lowest` has been applied. `lowest` is the session's lowest unanswered number, or 0 if the proposer does not track
   * it. `body` must not be changed afterwards.
   */
  propose(
    range: number,
    epoch: number,
    session: number,
    sequence: number,
    body: Uint8Array,
    lowest = 0,
  ): void {
    const replica = this.replicaFor(range, session, sequence);
    if (replica === undefined) return;
    replica.propose(session, sequence, lowest, epoch, body);
    this.touch(replica);
  }

  /** Requests a linearizable read. When `sink.readable` is called, the caller reads with {@link query}. */
  read(range: number, context: number, mode: 'index' | 'lease'): void {
    const replica = this.replica(range);
    if (replica === undefined) return this.outer.readRefused(range, context, 'wrong-range', 0);
    replica.read(context, mode);
    this.touch(replica);
  }

  /** Runs a query on the locally applied state. It returns false, without reading, if the range is not at `epoch`. */
  query(range: number, epoch: number, input: ByteReader, output: ByteWriter): boolean {
    const state = this.replica(range)?.state;
    if (state === undefined || state.descriptor.epoch !== epoch) return false;
    assert(!this.isCommitting, 'a query is asked between turns');
    state.coprocessor.query(input, this.engine, output);
    return true;
  }

  /** Proposes to split the range at `key`, and returns the id of the new range. */
  split(range: number, epoch: number, session: number, sequence: number, key: Uint8Array): number {
    const replica = this.replicaFor(range, session, sequence);
    const child = randomId(this.env.random);
    if (replica === undefined) return 0;
    replica.proposeCommand(session, sequence, splitCommand(epoch, child, key));
    this.touch(replica);
    return child;
  }

  /** Proposes a new set of members. The change is complete when `descriptor.changing` is false again. */
  configure(range: number, session: number, sequence: number, places: readonly MemberSpec[]): void {
    const replica = this.replicaFor(range, session, sequence);
    const descriptor = replica?.descriptor;
    if (replica === undefined) return;
    if (descriptor === undefined) return this.respond(range, session, sequence, OUTCOME.NOT_LEADER);
    const { epoch, membersAt } = descriptor;
    replica.proposeCommand(session, sequence, configureCommand(epoch, membersAt, places));
    this.touch(replica);
  }

  /**
   * Starts to merge `source` into its neighbour `target`. The outcome DONE means only that the merge is prepared. It is
   * committed when the source is gone, and rolled back when the source's descriptor has no `merging` any more. A merge
   * that cannot be committed in time is rolled back automatically.
   */
  merge(source: number, target: number, session: number, sequence: number): void {
    const replica = this.replicaFor(source, session, sequence);
    const own = replica?.descriptor;
    const other = this.replica(target)?.descriptor;
    if (replica === undefined) return;
    const data = own && other && mergeCommand(own, other);
    if (data === undefined) return this.respond(source, session, sequence, OUTCOME.REFUSED);
    replica.proposeCommand(session, sequence, data);
    this.touch(replica);
  }

  /**
   * Proposes to raise the range's storage format. It returns false for the source of a merge: each store absorbs the version that
   * its own replica has at that moment, so the replicas of the target could end with different ones.
   */
  raise(range: number, version: number, session: number, sequence: number): boolean {
    const replica = this.replica(range);
    const descriptor = replica?.descriptor;
    if (replica === undefined || descriptor === undefined || descriptor.merging !== undefined) return false;
    replica.proposeCommand(session, sequence, raiseCommand(descriptor.epoch, version));
    this.touch(replica);
    return true;
  }

  /** Abandons a prepared merge, unless it commits first. */
  giveUpMerge = (source: number): void => this.reconfigurer.giveUpMerge(source);

  /**
   * Transfers leadership to the member on `store`. It returns false if there is none or this store is not the leader.
   */
  transfer(range: number, store: number): boolean {
    const replica = this.replica(range);
    if (replica === undefined || !transferTo(replica, store)) return false;
    this.touch(replica);
    return true;
  }

  /**
   * Calls `Raft.recoverAsSoleVoterAndLoseWhatOnlyOthersHave`, and makes this replica the range's only member. The range
   * gives up its keys from `end` on.
   */
  recoverAsSoleVoterAndLoseWhatOnlyOthersHave(range: number, end: Uint8Array = NO_BYTES): boolean {
    const replica = this.replica(range);
    if (replica === undefined || !recoverAlone(replica)) return false;
    this.reconfigurer.recover(replica, {
      nowMs: Math.floor(this.nowMs()),
      end,
      child: randomId(this.env.random),
    });
    this.driven.add(replica);
    this.touch(replica);
    return true;
  }

  /**
   * Asks the members' stores, and `other` if given, whether this store's replica is still a member. If it is not, the
   * replica is destroyed. A replica that was removed while offline and never campaigns has no other way to find out.
   */
  inquire(range: number, other = 0): void {
    const replica = this.replica(range);
    if (replica !== undefined) this.messageDispatch.inquire(replica, other);
    this.frames.flush();
  }

  /**
   * Proposes to delete a range that was never written to. It returns false if the range has data or this store is not
   * its leader. The proposal may still fail.
   */
  discard(range: number): boolean {
    const replica = this.replica(range);
    if (replica?.descriptor?.isEmpty !== true || !replica.isLeader) return false;
    this.reconfigurer.propose(replica, discardCommand(replica.descriptor.epoch));
    return true;
  }

  private replicaFor(range: number, session: number, sequence: number): Replica | undefined {
    const replica = this.replica(range);
    if (replica === undefined) this.respond(range, session, sequence, OUTCOME.WRONG_RANGE);
    return replica;
  }

  private respond(range: number, session: number, sequence: number, outcome: Outcome): void {
    this.sink.outcome(range, session, sequence, outcome, NO_BYTES, 0, 0);
  }

  // -- Frames and ticks ----------------------------------------------------------------------------------------

  /** Processes a frame from a store that the transport has authenticated. The bytes need only be valid during the call. */
  step(from: number, bytes: Uint8Array): void {
    const reader = new VarintReader(bytes);
    const head = readFrameHead(reader);
    if (head === undefined || head.from !== from || head.to !== this.id) return;
    const nowMs = this.env.clock.monotonicMs();
    const change = this.liveness.heard(from, head.starts, nowMs);
    if (change === PEER_CHANGE.RESTARTED) this.notifyReplicas(from, false);
    if (change !== PEER_CHANGE.NONE) this.notifyReplicas(from, true);
    this.messageDispatch.receive(from, reader);
  }

  /** Adds a GATEWAY item to the next frame for `store`, which leaves with the next turn or `flushFrames`. */
  sendGatewayItem(store: number, kind: number, body: Uint8Array): void {
    this.frames.add(store, ITEM.GATEWAY, kind, body);
  }

  flushFrames(): void {
    this.frames.flush();
  }

  tick(): void {
    const nowMs = this.env.clock.monotonicMs();
    const stoodStillMs = this.liveness.stalledMs(nowMs);
    if (stoodStillMs > 0) for (const { raft } of this.awake) raft.stalled(stoodStillMs);
    this.peers ??= peerStores(this.id, this.replicas);
    this.history.retain(this.peers);
    this.timeMark?.tick();
    for (const store of this.liveness.tick(this.peers, nowMs, this.sendHeartbeat))
      this.notifyReplicas(store, false);
    this.repeatFirstCampaigns(nowMs);
    this.keptLogBytes = 0;
    for (const { log } of this.awake)
      this.keptLogBytes += Math.max(0, log.diskBytes - this.limits.logBytesMax);
    for (const replica of this.awake) {
      replica.tick(nowMs);
      this.dirty.add(replica);
      if (replica.mustInquire) this.messageDispatch.inquire(replica, 0);
      if (!replica.isMember) {
        if (replica.mustLeave(nowMs)) this.toDestroy.push({ replica, target: 0 });
      } else if (replica.canSleep) this.awake.delete(replica);
    }
    for (const replica of this.driven)
      if (!this.reconfigurer.drive(replica, nowMs)) this.driven.delete(replica);
    this.sender.tick();
    this.messageDispatch.tick();
    this.frames.flush();
  }

  private readonly sendHeartbeat = (store: number): void => {
    this.sendRuns(store);
    for (const replica of this.awake) this.sendNotice(replica, store);
  };

  private sendNotice({ isLeader, descriptor, raft, retention, rangeId }: Replica, store: number): void {
    const member = isLeader ? descriptor?.members.find(one => one.store === store) : undefined;
    const follower = member && raft.progress.get(member.replica);
    const notice = follower && retention.noticeFor(follower);
    if (notice) this.frames.add(store, ITEM.LOG_NOTICE, rangeId, encodeLogNotice(this.notice, notice));
  }

  private sendRuns(store: number): void {
    this.frames.add(store, ITEM.RUNS, 0, this.history.reportTo(store));
  }

  /** Marks all replicas as restored, because the store `peer` knows a later state of this one. */
  private restored(peer: number): void {
    this.env.log.warn(
      { store: this.id, peer },
      'the data directory is older than the cluster knows it, as after a restore from a copy: its replicas catch up before they vote again; if this node does not become ready, run "shoalmq cluster doctor"',
    );
    // The copy may repeat the start count of a lost run, and quiescent leaders wake only if they notice a restart.
    this.frames.starts = this.history.run;
    for (const replica of this.replicas) {
      replica.restored();
      this.sink.changed(replica.rangeId);
    }
  }

  private notifyReplicas(store: number, isReachable: boolean): void {
    for (const replica of this.replicas)
      if (reportReachability(replica, store, isReachable)) this.touch(replica);
  }

  /** Wakes a replica and schedules it for the next turn, after a request or an event. */
  touch(replica: Replica): void {
    this.dirty.add(replica);
    this.awake.add(replica);
  }

  private start(replica: Replica): void {
    this.touch(replica);
    this.driven.add(replica);
    this.peers = undefined;
    const { voters, outgoing } = replica.raft.configuration;
    if (voters.length === 1 && outgoing.length === 0) replica.raft.campaign();
  }

  // -- Turn ----------------------------------------------------------------------------------------------------

  turn(): void {
    if (this.begin()) this.commit();
  }

  /** Writes the current turn in a transaction of its own. */
  commit(): void {
    try {
      this.engine.write(
        writer => this.write(writer),
        () => this.durable(),
      );
    } catch (error) {
      // An error that is thrown after the commit is not a failure of the engine.
      if (this.batch === undefined || !isStorageFull(error)) throw error;
      this.failed();
    }
  }

  /**
   * Starts a turn and does the work that needs no transaction. If it returns true, the caller must write the turn at
   * once: either with `commit`, or by calling `write` last in its own transaction and then `durable`, or `failed` if
   * the transaction ran out of space.
   */
  begin(): boolean {
    if (!this.pending) return false;
    assert(this.batch === undefined, 'a turn ends before the next one begins');
    const active: Replica[] = [];
    const { dirty } = this;
    this.dirty = new Set();
    for (const replica of dirty) {
      if (replica.isDestroyed) continue;
      if (replica.take()) active.push(replica);
      // A complete snapshot may be waiting for other replicas to free its keys, so check it again.
      else if (!this.isClosing && this.messageDispatch.respondToSnapshot(replica)) this.dirty.add(replica);
    }
    for (const replica of active) this.post(replica, replica.ready?.messages);
    this.frames.flush();
    this.sender.turn();
    const batch: TurnBatch = { active, toDestroy: this.toDestroy, toCreate: this.toCreate };
    if (!this.isWriteDue && !mustWrite(batch)) {
      this.settle(active);
      return false;
    }
    this.toDestroy = [];
    this.toCreate = [];
    this.batch = batch;
    this.isWritten = false;
    return this.isWriteDue || mustFlush(batch) || !this.endUnflushed(batch);
  }

  /**
   * Writes and ends a turn without a flush. It returns false if the turn needs one after all, because it has changed a
   * descriptor: the store must never speak for a replica that a crash would remove.
   */
  private endUnflushed(batch: TurnBatch): boolean {
    const { active } = batch;
    const before = active.map(({ descriptor }) => descriptor);
    this.isCommitting = true;
    try {
      this.engine.writeUnflushed(writer => this.writeAll(batch, writer), !active.some(hasNewEntries));
    } catch (error) {
      if (!isStorageFull(error)) throw error;
      this.failed();
      return true;
    }
    this.isCommitting = false;
    this.isWritten = true;
    if (this.table.hasChanges || active.some((one, at) => one.isDestroyed || one.descriptor !== before[at]))
      return false;
    this.settleBatch();
    return true;
  }

  write(writer: KvWriter): void {
    this.isCommitting = true;
    // The flush of a written turn adds nothing to it, and so cannot run out of space.
    if (this.isWritten) return;
    this.writeAll(this.batch!, writer);
    this.history.write(writer, this.peers?.size !== 0);
  }

  durable(): void {
    this.isCommitting = false;
    this.commits++;
    // The run may end before its next heartbeat, and its peers must still recognise a copy from before it.
    if (this.history.durable()) for (const store of peerStores(this.id, this.replicas)) this.sendRuns(store);
    this.settleBatch();
  }

  private settleBatch(): void {
    const { active } = this.batch!;
    this.batch = undefined;
    this.settle(active);
  }

  private writeAll({ active, toDestroy, toCreate }: TurnBatch, writer: KvWriter): void {
    const { current, table, parts } = this;
    const { journal, shared } = parts;
    current.begin(writer);
    this.timeMark?.write(writer, active.some(hasNewEntries));
    if (journal?.hasWork) journal.step(writer);
    table.garbage.step(writer, parts);
    for (const { replica, target } of toDestroy) table.destroy(replica, writer, target);
    for (const range of toCreate)
      if (this.replica(range.descriptor.id) === undefined) this.start(table.bootstrap(writer, range));
    for (const replica of active) if (!replica.isDestroyed) replica.write(current);
    current.end();
    journal?.finish(writer);
    shared?.finish(writer);
  }

  private post(replica: Replica, messages: readonly Message[] | undefined): void {
    for (const message of messages ?? []) {
      const store = this.storeOf(replica, message.to);
      if (store === 0) continue;
      // A restored store must learn of its restore before it votes or counts votes.
      if (message.kind <= MESSAGE.VOTE_RESPONSE) this.sendRuns(store);
      this.frames.message(store, replica.rangeId, message);
    }
  }

  /** Finishes a turn whose writes are durable: sends the messages that had to wait, and reports the outcomes. */
  private settle(active: readonly Replica[]): void {
    for (const replica of active) {
      if (replica.isDestroyed) continue;
      const { ready } = replica;
      this.post(replica, ready?.afterDurable);
      replica.settle();
      if (!this.isClosing) for (const to of ready?.snapshotsWanted ?? []) this.sendSnapshot(replica, to);
      this.messageDispatch.respondToSnapshot(replica);
      this.dirty.add(replica);
    }
    this.settleTable();
    this.current.outcomes.deliver(this.sink);
    this.frames.flush();
    if (this.memory.isSweepDue) this.sweep();
  }

  /** Releases the memory of the entries that nothing holds. Call it once a second, so that an idle store keeps none. */
  sweep(): void {
    // No holder lists the entries of a running turn, or the proposals that wait for the end of a pause.
    if (this.batch === undefined && !this.pacer.hasDeferred) this.memory.sweep(this.replicas);
  }

  /** A notice precedes the first chunk, so that the receiver knows how much room the copy needs. */
  private sendSnapshot(replica: Replica, to: ReplicaId): void {
    const { retention, snapshotsInFlight } = replica;
    const store = replica.memberStore(to);
    this.sender.begin(replica, to, store);
    if (!snapshotsInFlight.has(to)) return;
    retention.placedBytes = placedBytesOf(replica, this);
    if (retention.placedBytes > 0) this.sendNotice(replica, store);
  }

  private settleTable(): void {
    const { removed, splitOff } = this.table.takeChanges();
    for (const { replica, target } of removed) {
      this.awake.delete(replica);
      this.driven.delete(replica);
      if (replica.raft.isRestored) this.reportEmptyLog(replica);
      replica.abandon(target);
    }
    for (const { replica, campaigns } of splitOff) {
      this.start(replica);
      if (campaigns && replica.raft.campaign())
        this.firstCampaigns.set(replica, this.env.clock.monotonicMs() + this.timing.electionTimeoutMinMs);
    }
  }

  /** A store may drop a child's pre-vote until it has applied the split, and the child must not wait for a time-out then. */
  private repeatFirstCampaigns(nowMs: number): void {
    for (const [replica, untilMs] of this.firstCampaigns) {
      if (replica.isDestroyed || replica.raft.term > 0 || nowMs >= untilMs)
        this.firstCampaigns.delete(replica);
      else replica.raft.campaign();
    }
  }

  /** Makes the leader notice that a restored replica is gone even if the range is idle, so that it is replaced. */
  private reportEmptyLog(replica: Replica): void {
    const { id: from, leader: to, term } = replica.raft;
    this.post(replica, [{ kind: MESSAGE.LOG_END, from, to, term, lastIndex: 0, lastTerm: 0 }]);
  }

  /**
   * Recovers from a transaction that ran out of space. Replicas are
   * reopened as after a crash, except for idle single-replica ranges that took no part in the transaction.
   */
  failed(): void {
    if (this.batch === undefined) return;
    const { active, toCreate } = this.batch;
    this.batch = undefined;
    this.isCommitting = false;
    this.toCreate = [...toCreate, ...this.toCreate];
    this.failures++;
    this.history.failed();
    this.timeMark?.failed();
    this.pausedUntilMs = this.env.clock.monotonicMs() + FULL_PAUSE_MS;
    this.env.log.error(
      { store: this.id },
      'a write failed because the disk is full; reopening the replicas and retrying',
    );
    this.frames.clear();
    // The reopened replicas have forgotten their leaders, and quiescent groups wake only if they notice a restart.
    this.frames.starts = this.history.run + this.failures;
    this.sender.close();
    const all = [...this.replicas, ...this.table.removed.map(({ replica }) => replica)];
    const kept = new Set(all.filter(one => !active.includes(one) && !one.isDestroyed && one.isAloneAndIdle));
    this.dirty.clear();
    this.awake.clear();
    this.driven.clear();
    this.parts.journal?.replay(this.engine, true);
    this.parts.shared?.reset(this.engine);
    this.parts.cache?.failed([...kept].map(({ descriptor }) => descriptor!.boundary));
    this.table.open(kept);
    for (const replica of this.replicas) {
      if (kept.has(replica)) continue;
      // The others may go on without this replica, so gateways must use the leader until it has caught up.
      if (!replica.raft.isSoleVoter) replica.verify();
      this.start(replica);
    }
    for (const replica of kept) this.touch(replica);
    this.current.outcomes.fail(this.sink, OUTCOME.UNKNOWN);
    for (const replica of all) if (!kept.has(replica)) replica.abandon();
  }

  // -- For the replicas ----------------------------------------------------------------------------------------

  storeOf(replica: Replica, id: ReplicaId): number {
    return replica.memberStore(id) || (replica.routes.get(id) ?? 0);
  }

  private rangeChanged(range: number): void {
    this.peers = undefined;
    const replica = this.replica(range);
    this.history.setRestored(range, replica?.raft.isRestored === true);
    if (replica === undefined) return;
    this.driven.add(replica);
    this.touch(replica);
  }

  /** Ends all snapshot transfers. Further turns only finish the pending requests. The caller closes the engine. */
  close(): void {
    this.isClosing = true;
    this.sender.close();
  }
}

function hasNewEntries({ ready }: Replica): boolean {
  return ready !== undefined && ready.entries.length > 0;
}
