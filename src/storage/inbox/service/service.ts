import { ByteWriter } from '../../../common/base/bytes.js';
import type { Log } from '../../../common/base/env.js';
import { LimitedLog } from '../../../common/base/limited-log.js';
import {
  type CounterBlock,
  DROP,
  DROPS,
  type Drop,
  UNDELETED_BYTES,
  UNDELETED_ENTRIES,
} from '../../../common/base/metrics.js';
import type { QueueSettings } from '../../../common/base/queue-policy.js';
import { DEFAULT_GRACE, type GraceSettings } from '../../../common/base/reconnect-grace.js';
import type { StoredQueue } from '../../../common/clients/forecast.js';
import { DELAYED_ADDRESS } from '../../../common/contract/delayed.js';
import { type InsertReader, writeSeqs } from '../../../common/contract/inbox-messages.js';
import type { Placement } from '../../../common/contract/placement.js';
import type { Shortage, ShortageKind } from '../../../common/contract/shortages.js';
import type { NodeStop } from '../../../common/contract/stop.js';
import type { ClientCounters } from '../../../common/contract/stored-clients.js';
import type { ClusterView } from '../../kv/balance/cluster-view.js';
import { FrameBatch } from '../../kv/coprocessor/frame-batch.js';
import { stepsInAll } from '../../kv/coprocessor/import-progress.js';
import type { Placements } from '../../kv/coprocessor/placements.js';
import type { SnapshotEngine } from '../../kv/engine/engine.js';
import { SERVICE } from '../../kv/keys.js';
import { type Boundary, onlyKey } from '../../kv/kv.js';
import type { DueWork } from '../../kv/propose/due-work.js';
import type { GatewayWire } from '../../kv/propose/gateway-wire.js';
import { RangeProposer, type RangeProposerOwner } from '../../kv/propose/range-proposer.js';
import { RangeReads } from '../../kv/propose/range-reads.js';
import type { ReadBarrier } from '../../kv/propose/read-barrier.js';
import type { RaftStore } from '../../kv/replicated/raft-store.js';
import { KeySpaceReports } from '../announce/key-space-reports.js';
import { RangeFilters, type RangeFiltersOptions } from '../announce/range-filters.js';
import { ServedReports } from '../announce/served-reports.js';
import { Restart } from '../attach/restart.js';
import { DueMessages } from '../background/due-messages.js';
import type { Evictions } from '../background/evictions.js';
import { GroupReturns } from '../background/group-returns.js';
import { HeldWills } from '../background/held-wills.js';
import { Sweeper } from '../background/sweeper.js';
import { ThreadCalls } from '../background/thread-calls.js';
import { Backlogs, type BacklogsContext } from '../backlog/backlogs.js';
import { CapacityGrants, type CapacityGrantsContext } from '../backlog/capacity-grants.js';
import { ProposalLimits } from '../backlog/proposal-limits.js';
import { INBOX_COMMAND } from '../format/commands.js';
import type { Client } from '../format/keys.js';
import { READ } from '../format/read-kinds.js';
import { placeCommand } from '../format/session-commands.js';
import type { DelayedTotals } from '../format/values.js';
import type { InboxCoprocessor } from '../inbox.js';
import { serveBounds } from '../insert/chunked-fanout.js';
import { serveMember } from '../insert/group-members.js';
import { serveNote } from '../insert/note-sweep.js';
import { measureDelayed, measureSessions } from '../operator/gauges.js';
import { Attachments } from '../push/attachments.js';
import { PushDispatcher } from '../push/dispatcher.js';
import { PullServer } from '../push/pull-server.js';
import type { ApplyListener, SessionEnd } from '../state/apply-listener.js';
import { messageOf } from '../state/bodies.js';
import type { EntryRun } from '../state/entry-run.js';
import type { ExpiryLimits } from '../state/expiry-limits.js';
import type { QueueJournal } from '../state/journal.js';
import type { SessionRecord } from '../state/session-record.js';
import type { Sessions } from '../state/sessions.js';
import { InboxRequests } from './requests.js';
import { ShortageWatch, type ShortageWatchContext } from './shortage-watch.js';

export interface InboxServiceOptions
  extends RangeFiltersOptions,
    Pick<CapacityGrantsContext, 'freeDiskBytes' | 'sharedUsage'>,
    Pick<ShortageWatchContext, 'hasDisk' | 'onOfflineReport'>,
    Pick<BacklogsContext, 'onFillingQueues'> {
  /** True for the only store of a node without a cluster. */
  readonly isOnlyStore: boolean;
  /** The storage engine that holds the local replicas. */
  readonly engine: SnapshotEngine;
  readonly journal: QueueJournal;
  readonly dueWork: DueWork;
  /** Returns the id of the local store. */
  readonly store: () => number;
  readonly limits: QueueSettings;
  readonly log: Log;
  readonly expiryLimits: ExpiryLimits;
  /** Called on one replica when a session ends. */
  readonly onSessionEnded?: ((session: SessionRecord, reason: SessionEnd) => void) | undefined;
  /** The peers that publish wills: mqtt threads, or other nodes' stores if this node has none. The list may change. */
  readonly mqttPeers: readonly number[];
  /** The mqtt threads that may choose between this store and others of its node. */
  readonly choosingPeers?: readonly number[] | undefined;
  /** A random number that is new each time this thread starts. */
  readonly seed: number;
  /** Returns true if a store of the cluster is known to be gone. */
  readonly isGone: (store: number) => boolean;
  readonly grace?: GraceSettings | undefined;
  /** The orderly stop that ended this store's previous incarnation, if it left sessions attached. */
  readonly previousStop?: NodeStop | undefined;
  /** Returns the statuses of all stores. */
  readonly clusterView?: () => ClusterView | undefined;
  /** The shared filter that tells mqtt threads which clients have nothing stored. It is omitted in a cluster. */
  readonly stored?: ClientCounters | undefined;
  /**
   * Returns the cluster's time, for stored timestamps. It may jump when the node joins, so time-outs use `monotonicMs`.
   */
  readonly nowMs: () => number;
  readonly monotonicMs: () => number;
  /** The number of sessions for which one log entry queues a message. Only tests override the default. */
  readonly chunkSessions?: number | undefined;
}

const EXPIRY_LINES_PER_SECOND_MAX = 20;

/** The parts of the open store on which the service is built. */
export interface OpenStore {
  readonly store: RaftStore;
  /** The state that the store's replicas share. */
  readonly memory: Sessions;
  readonly readBarrier: ReadBarrier;
  readonly wire: GatewayWire;
}

/**
 * Joins the two roles that a store has for persistent sessions, and gives their parts their turns and ticks in order.
 *
 * As the *gateway* of its mqtt threads, it has `InboxRequests` turn their requests into commands, and `Attachments` get
 * the connections their messages.
 *
 * As the holder of replicas, it serves all gateways: `PushDispatcher` and `PullServer` push queued messages, and `Sweeper`
 * does the background work of the ranges that it leads.
 */
export class InboxService implements ApplyListener {
  readonly reads: RangeReads;
  readonly proposer: RangeProposer<InboxCoprocessor>;
  readonly attachments: Attachments;
  readonly rangeFilters: RangeFilters;
  readonly capacityGrants: CapacityGrants;
  readonly evictions: Evictions;
  private readonly backlogs: Backlogs;
  private readonly shortageWatch: ShortageWatch;
  private readonly pullServer: PullServer;
  private readonly restart: Restart;
  private readonly sweeper: Sweeper;
  private readonly groupReturns: GroupReturns;
  private readonly dueMessages: DueMessages;
  private readonly readBarrier: ReadBarrier;
  readonly memory: Sessions;
  readonly heldWills: HeldWills;
  private readonly options: InboxServiceOptions;
  private readonly dispatcher: PushDispatcher;
  readonly keySpaceReports: KeySpaceReports;
  private readonly servedReports: ServedReports | undefined;
  readonly requests: InboxRequests;
  readonly limits: ProposalLimits;
  private readonly out = new FrameBatch();
  /** The requests to mqtt threads, and those that are relayed for the stores of nodes without any. */
  readonly threads: ThreadCalls;
  /** The queued messages that were dropped since the last `measure`, by DROP. */
  private readonly drops: number[] = Object.values(DROP).fill(0);
  /** Is told of each drop that this store counts. */
  onDropped: ApplyListener['dropped'] | undefined;
  private readonly expiryLog: LimitedLog;
  private hasStarted = false;
  /** The attachments that may have lost their sessions. They may belong to this node or to another. */
  private lost: number[] = [];
  /** True once the local replicas hold everything that was stored before this node started. */
  private isCaughtUp = false;
  private isCatchingUp = false;

  constructor(options: InboxServiceOptions, { store, memory, readBarrier, wire }: OpenStore) {
    const { send } = options;
    const sessions = () => this.localSessions;
    this.options = options;
    this.memory = memory;
    this.readBarrier = readBarrier;
    this.keySpaceReports = new KeySpaceReports(send);
    this.servedReports = options.choosingPeers && new ServedReports(options.choosingPeers, send);
    const warn = (fields: object, message: string) => options.log.warn(fields, message);
    this.expiryLog = new LimitedLog(warn, EXPIRY_LINES_PER_SECOND_MAX, options.monotonicMs);
    const limits = (this.limits = new ProposalLimits(options.limits));
    const remote = { wire, view: () => options.clusterView?.() };
    const owner = forwardTo(() => this.requests);
    this.proposer = new RangeProposer(store, SERVICE.SESSIONS, owner, limits.prelude, remote);
    const { proposer } = this;
    const { directory } = proposer;
    const reads = (this.reads = new RangeReads(store, directory, wire, readBarrier));

    const dispatcher = (this.dispatcher = this.openDispatcher(options));
    const lost = (attachment: number) => this.sessionLost(attachment);
    const pullServer = new PullServer({ store, directory, wire, readBarrier, dispatcher, sessions, lost });
    this.pullServer = pullServer;
    this.attachments = new Attachments({ ...options, store, directory, wire, dispatcher, pullServer });
    this.rangeFilters = new RangeFilters(options, directory, reads, memory, sessions);
    this.restart = new Restart({ ...options, proposer, reads, sessions });

    const heldWills = (this.heldWills = new HeldWills(options.grace ?? DEFAULT_GRACE));
    const threads = (this.threads = new ThreadCalls(options.mqttPeers, options.seed, this.out));
    const sweeper = (this.sweeper = new Sweeper({ ...options, proposer, threads, sessions, heldWills }));
    const publishesFor = (client: Client) => sweeper.publishesFor(client);
    this.groupReturns = new GroupReturns({ ...options, proposer, threads, sessions, publishesFor });
    this.dueMessages = new DueMessages({ ...options, proposer, threads, sessions, publishesFor });
    const replicaOf = (client: Client) => sweeper.replicaOf(client);
    const grants = (this.capacityGrants = new CapacityGrants({ ...options, proposer, memory, limits }));
    this.backlogs = new Backlogs({ ...options, reads, limits, grants, sessions, replicaOf });

    const { attachments, backlogs, rangeFilters } = this;
    this.shortageWatch = new ShortageWatch({ ...options, proposer, grants, backlogs, sessions, replicaOf });
    this.evictions = this.shortageWatch.evictions;
    const parts = { store, proposer, reads, attachments, sweeper, backlogs, rangeFilters, memory, sessions };
    this.requests = new InboxRequests(options, this.out, { ...parts, abandoned: this.shortageWatch.load });
    this.listen();
  }

  private openDispatcher({ send, congested }: InboxServiceOptions): PushDispatcher {
    return new PushDispatcher({
      send: (peer, bytes, start, end) =>
        peer < 0 ? this.pullServer.send(peer, bytes, start, end) : send(peer, bytes, start, end),
      congested: peer => (peer < 0 ? this.pullServer.congested(peer) : congested(peer)),
      expired: (session, seqs) => this.removeExpired(session, seqs),
    });
  }

  private removeExpired(session: SessionRecord, seqs: readonly number[]): void {
    const { journal, engine } = this.options;
    const { watcher, keys } = this.memory;
    const entryAt = (seq: number) => journal.get(session, seq, engine)!;
    this.drops[DROP.EXPIRED]! += seqs.length;
    this.onDropped?.(session, DROP.EXPIRED, seqs.length, messageOf(entryAt(seqs[0]!), engine));
    if (watcher !== undefined) for (const seq of seqs) watcher.skipped(session, seq, entryAt(seq), engine);
    const command = new ByteWriter(64).u8(INBOX_COMMAND.ACKED);
    writeSeqs(command, session.attachment, seqs);
    this.proposer.submitIn(onlyKey(keys.client(session.tenant, session.clientId)), command.view(), true);
  }

  /** Registers for the events of the local replicas, and for the reads of other gateways. */
  private listen(): void {
    const { memory, reads } = this;
    memory.listener = this;
    memory.groupMessages.onReturned = client => this.groupReturns.visit(client);
    reads.serve(READ.MEMBER, read =>
      serveMember(read, this.localSessions, this.options.engine, this.options.nowMs()),
    );
    reads.serve(READ.BOUNDS, read => serveBounds(read, this.localSessions));
    reads.serve(READ.NOTE, read => serveNote(read, this.localSessions, this.options.engine));
  }

  /** Describes a session's queue with the bounds that this gateway's next proposal would give it. */
  queueOf(session: SessionRecord, isDiskFull: boolean): StoredQueue {
    const { directory } = this.proposer;
    const key = this.memory.keys.client(session.tenant, session.clientId);
    const range = directory.find(key);
    return {
      ...this.backlogs.describe(session),
      isUnavailable:
        isDiskFull || this.requests.fullRanges.isFullAt(key) || !range || directory.leaderOf(range) === 0,
    };
  }

  /** True once the store can serve its threads. A store that has all ranges waits until they have caught up. */
  get isComplete(): boolean {
    const { directory, hasAllRanges } = this.proposer;
    return this.isCaughtUp || (directory.ranges.length > 0 && !hasAllRanges);
  }

  /** True if the sessions of this thread's earlier incarnations are detached in all ranges. */
  get hasDetachedEarlier(): boolean {
    return this.hasStarted && this.restart.isSettled;
  }

  /** Returns the up-to-date sessions of the local replicas, whichever there are. */
  get localSessions(): Sessions {
    this.memory.refresh(this.options.engine);
    return this.memory;
  }

  /** Returns the tenant placements of the first range, or undefined while a range has no local replica. */
  get placements(): Placements | undefined {
    return this.proposer.coprocessors[0]?.placements;
  }

  /** Proposes one step of a tenant's move to the range that contains `key`. */
  proposePlacement(placement: Placement, key: Uint8Array): void {
    this.proposer.submitTo(key, placeCommand(placement, this.options.nowMs()));
  }

  /** Returns the number of sessions in the local replicas. */
  get storedCount(): number {
    return this.localSessions.count;
  }

  /** Returns the number of import steps from the source `store` that all ranges have applied. */
  importedSteps(store: number): number {
    return stepsInAll(this.proposer.coprocessors, store, this.options.engine);
  }

  /** The delayed messages of each tenant whose range this store leads. */
  get ledDelayed(): (readonly [tenant: string, totals: DelayedTotals])[] {
    const isLed = (tenant: string) => this.sweeper.replicaOf({ tenant, clientId: DELAYED_ADDRESS })?.isLeader;
    return [...this.memory.delayed.totals].filter(([tenant]) => isLed(tenant));
  }

  measure(counters: CounterBlock): void {
    measureSessions(this.proposer.directory.replicas, counters);
    measureDelayed(this.ledDelayed, counters);
    counters.values[UNDELETED_ENTRIES] = this.memory.undeleted.total(this.options.engine);
    counters.values[UNDELETED_BYTES] = this.memory.undeleted.bytes;
    for (const [reason, count] of this.drops.entries()) counters.values[DROPS + reason]! += count;
    this.drops.fill(0);
    this.shortageWatch.measure(counters);
  }

  /** Ends abandoned sessions if that relieves a shortage of the memory or of a tenant's quota. */
  relieve(shortage: Shortage): void {
    this.evictions.relieve(shortage);
  }

  /** Calls `done` with true when all nodes have the filters of the ranges in `span`, and with false after a time-out. */
  announceAll(span: Boundary, done: (isDone: boolean) => void): void {
    this.rangeFilters.announceAll(span, done);
  }

  // -- Events of the local replicas ----------------------------------------------------------------------------

  queued(session: SessionRecord, seq: number, entry: Uint8Array): void {
    this.dispatcher.queued(session, seq, entry);
  }

  queuedRun(session: SessionRecord, seq: number, run: EntryRun): void {
    this.dispatcher.queuedRun(session, seq, run);
  }

  filling(session: SessionRecord): void {
    this.backlogs.note(session);
  }

  offeredToAbandoned(message: InsertReader): void {
    this.shortageWatch.load.note(message);
  }

  /** A range that is being counted makes the share too low, which only postpones a split. */
  storedShare(): number {
    const { savedBytes } = this.options.journal.bodies;
    if (savedBytes === 0) return 1;
    let queuedBytes = 0;
    for (const { state } of this.proposer.directory.replicas) {
      const { tally } = state!.coprocessor as InboxCoprocessor;
      if (tally.isExact) queuedBytes += tally.total.bytes;
    }
    return Math.max(0, 1 - savedBytes / queuedBytes);
  }

  repairDue(session: SessionRecord): void {
    this.dispatcher.repairDue(session);
  }

  sessionLost(attachment: number): void {
    this.lost.push(attachment);
  }

  graceBegan(willDueMs: number): void {
    this.heldWills.add(willDueMs, this.options.nowMs());
  }

  clientReturned(willDueMs: number, connectedMs: number): void {
    this.heldWills.onReturned(willDueMs, connectedMs, this.options.nowMs());
  }

  /** Every replica sees the drop, so only the leader counts it. */
  dropped(client: Client, reason: Drop, messages: number, first?: Uint8Array): void {
    if (!this.sweeper.sweeps(this.sweeper.replicaOf(client))) return;
    this.drops[reason]! += messages;
    this.onDropped?.(client, reason, messages, first);
  }

  /** Also logs the messages that expire with a session. Every replica sees the end, so only the leader reports it. */
  sessionEnded(session: SessionRecord, reason: SessionEnd): void {
    if (!this.sweeper.sweeps(this.sweeper.replicaOf(session))) return;
    this.options.onSessionEnded?.(session, reason);
    const { tenant, clientId, queueMessages: messages, expirySeconds } = session;
    if (reason !== 'expired' || messages === 0) return;
    this.expiryLog.write(
      () => ({ tenant, clientId, messages, expirySeconds }),
      'a session has expired with messages in its queue; the client chooses the expiry in MQTT 5, and limits.sessionExpirySecondsMax bounds it in all versions; messages of shared groups go to other members',
    );
  }

  sessionEvicted(session: SessionRecord, kind: ShortageKind): void {
    this.sessionEnded(session, 'evicted');
    this.evictions.evicted(kind, session.tenant);
    if (this.sweeper.sweeps(this.sweeper.replicaOf(session))) this.shortageWatch.report(session, kind);
  }

  reset(): void {
    this.dispatcher.reset();
  }

  /** Pushes the stored messages that connections have pulled, so that they are sent while the store commits its turn. */
  pushPulled(): void {
    if (!this.dispatcher.behind) return;
    this.pullServer.follow();
    this.attachments.follow();
    this.dispatcher.settled(this.localSessions, this.options.engine);
  }

  /** Sends the replies, pushes and wills that a turn has produced. Call it after each turn of the store. */
  turned(): void {
    const { localSessions: sessions, options, out, attachments, pullServer } = this;
    this.requests.fanout.turned();
    if (!this.hasStarted && this.proposer.directory.ranges.length > 0) this.begin();
    this.catchUp();
    if (options.stored !== undefined) this.checkCounters(options.stored);
    pullServer.follow();
    attachments.follow();
    this.dispatcher.settled(sessions, options.engine);
    this.requests.claims.turned(sessions);
    this.requests.attachLines.turned();
    this.sweeper.publish(sessions, options.engine);
    this.groupReturns.loop.turned();
    this.dueMessages.loop.turned();
    this.keySpaceReports.flush(this.proposer.directory.keySpaceId);
    if (this.isComplete) this.servedReports?.flush(this.proposer.directory, options.store());
    this.rangeFilters.turned();
    if (out.count > 0) out.sendAll(options.send);
    // A connection must have the reply to its ATTACH before it can understand this.
    if (this.lost.length > 0) this.notifyLost(sessions);
    pullServer.flush();
    attachments.flush();
  }

  private notifyLost({ attached }: Sessions): void {
    for (const attachment of this.lost.splice(0)) {
      const owner = this.dispatcher.ownerOf(attachment);
      // A failed transaction may have undone the loss.
      if (owner === undefined || owner.fits(attached.get(attachment))) continue;
      this.dispatcher.notifyLost(owner);
      if (owner.peer >= 0) this.attachments.lost(attachment);
    }
  }

  private begin(): void {
    this.hasStarted = true;
    this.restart.begin();
  }

  /** Notes when all ranges are local and have applied all earlier commits. */
  private catchUp(): void {
    if (this.isCatchingUp || !this.proposer.hasAllRanges) return;
    this.isCatchingUp = true;
    this.readBarrier.after(() => {
      this.isCaughtUp = true;
      this.memory.refresh(this.options.engine);
    }, Number.POSITIVE_INFINITY);
  }

  /**
   * Says whether this store has counted all clients of its ranges. A range that is moving here may have acknowledged
   * sessions that this replica has not applied, and that its previous store forgets when the move ends.
   */
  private checkCounters(counters: ClientCounters): void {
    const { replicas } = this.proposer.directory;
    counters.isComplete = counters.isComplete
      ? replicas.every(({ raft }) => raft.isSoleVoter)
      : this.isComplete && replicas.every(({ isAloneAndIdle }) => isAloneAndIdle);
  }

  /** True if the service needs another turn even if no frame arrives. */
  get behind(): boolean {
    return (
      this.dispatcher.behind ||
      this.attachments.pending ||
      this.lost.length > 0 ||
      this.requests.fanout.behind ||
      this.sweeper.behind ||
      this.groupReturns.loop.behind ||
      this.dueMessages.loop.behind ||
      this.rangeFilters.isPending ||
      this.out.count > 0
    );
  }

  // -- Ticks and lost threads ----------------------------------------------------------------------------------

  /** Handles retries and time-outs. Call it ten times a second. */
  tick(): void {
    this.requests.fullRanges.update(this.options.clusterView?.(), this.options.store());
    this.attachments.tick();
    this.pullServer.tick();
    this.capacityGrants.tick();
    if (!this.proposer.isBehind) this.dueMessages.tick();
  }

  /** Runs the periodic work of the inbox. Call it about once a second. */
  second(): void {
    const { options } = this;
    const nowMs = options.nowMs();
    this.dispatcher.nowMs = nowMs;
    this.rangeFilters.tick();
    this.requests.second();
    if (this.hasStarted) this.restart.second();
    this.threads.tick();
    this.capacityGrants.second();
    this.backlogs.second();
    this.shortageWatch.second();
    this.heldWills.prune(nowMs);
    if (this.proposer.isBehind) return;
    this.sweeper.tick(this.localSessions, nowMs);
    this.groupReturns.tick();
    this.dueMessages.retry();
    this.requests.router.sweep(options.dueWork);
  }

  /** Detaches the sessions and drops the pending requests of an mqtt thread that has died. */
  peerLost(peer: number): void {
    this.threads.peerLost(peer);
    this.requests.peerLost(peer);
    this.servedReports?.repeat();
  }
}

/** Returns an owner that passes all calls on, because the real one needs the proposer in order to be built. */
function forwardTo(requests: () => InboxRequests): RangeProposerOwner {
  return {
    route: request => requests().route(request),
    applied: (caller, callId, command, output) => requests().applied(caller, callId, command, output),
    timedOut: (caller, callId, command) => requests().timedOut(caller, callId, command),
    get mustRoute() {
      return requests().mustRoute;
    },
  };
}
