import { ByteReader } from '../../common/base/bytes.js';
import type { Env } from '../../common/base/env.js';
import { ShoalError } from '../../common/base/errors.js';
import type { QueueSettings } from '../../common/base/queue-policy.js';
import { DEFAULT_GRACE } from '../../common/base/reconnect-grace.js';
import { isInboxRequest, OP, type Op, type Status } from '../../common/contract/contract.js';
import type { HostList } from '../../common/contract/hosts.js';
import type { RetainedPrefixes } from '../../common/contract/retained-prefixes.js';
import { BACKEND_STATE } from '../../common/contract/store-proxy.js';
import type { ClientCounters } from '../../common/contract/stored-clients.js';
import type { Marks } from '../../common/contract/stores.js';
import type { HashKeys } from '../../common/topic/hash.js';
import { InboxCoprocessor } from '../inbox/inbox.js';
import { LagReader } from '../inbox/operator/lag-reader.js';
import { SessionReader, type SessionReaderOptions } from '../inbox/operator/session-reader.js';
import { InboxService, type InboxServiceOptions } from '../inbox/service/service.js';
import { ExpiryLimits } from '../inbox/state/expiry-limits.js';
import { type JournalLimits, QueueJournal } from '../inbox/state/journal.js';
import { Sessions } from '../inbox/state/sessions.js';
import type { ClusterView } from '../kv/balance/cluster-view.js';
import { Attempts } from '../kv/client/attempts.js';
import type { FrameSender } from '../kv/coprocessor/frame-batch.js';
import type { SnapshotEngine } from '../kv/engine/engine.js';
import { SERVICE, TENANT_SERVICES } from '../kv/keys.js';
import { type Coprocessor, wholeService } from '../kv/kv.js';
import { MapCoprocessor } from '../kv/map/map.js';
import { convertAlone } from '../kv/migrate/conversion.js';
import { DueWork } from '../kv/propose/due-work.js';
import { GatewayWire } from '../kv/propose/gateway-wire.js';
import { RangeProposer } from '../kv/propose/range-proposer.js';
import type { RangeReads } from '../kv/propose/range-reads.js';
import { ReadBarrier } from '../kv/propose/read-barrier.js';
import {
  type PendingWrites,
  type Rings,
  WriteBarrier,
  type WriteBarrierWire,
} from '../kv/propose/write-barrier.js';
import { firstRange } from '../kv/replicated/descriptor.js';
import type { PartsSender, StoreSender } from '../kv/replicated/frames.js';
import { randomU53 } from '../kv/replicated/identity.js';
import { RaftStore } from '../kv/replicated/raft-store.js';
import { RANGE_VERSION } from '../kv/replicated/records.js';
import type { RangeSink, Replica } from '../kv/replicated/replica.js';
import type { RaftStoreOptions } from '../kv/replicated/store-options.js';
import type { TimeMark } from '../kv/replicated/time-mark.js';
import type { RetainLimits } from '../retain/commands.js';
import { LateWills } from '../retain/late-wills.js';
import { OrphanedWills } from '../retain/orphaned-wills.js';
import { OvertakenNotes } from '../retain/overtaken-notes.js';
import { RetainCoprocessor } from '../retain/retain.js';
import { RetainService } from '../retain/service.js';
import { exchangeSlack, type SlackSlot } from './shared-slack.js';
import { Survey } from './transfer/survey.js';

/**
 * Component `store` gives a node's mqtt threads their persistent sessions and retained messages. It joins `kv`, `inbox` and
 * `retain` into the core of a store thread.
 *
 * A store has two roles. It holds replicas of some of the
 * cluster's ranges, and it is the gateway through which its mqtt threads use all ranges. `StoreRanges` has no threads or
 * timers. Its owner passes frames in, ends turns and calls the ticks, so the simulator runs the same code as a real node.
 *
 * | file | purpose |
 * | --- | --- |
 * | store.ts | `StoreRanges`, which joins Raft, the proposers, the barriers, the inbox and the retained messages |
 * | peer-links.ts | frames between the store threads of different nodes |
 * | siblings.ts | frames between the store threads of one node |
 * | shared-slack.ts | the disk space that the stores of one node keep from each other |
 * | proxy/ | serving a node that lacks a module from another node's store |
 * | transfer/ | export and import, for backups and for moving tenants |
 * | io/driver.ts | the timers of the store and of its manager |
 * | io/disk-guard.ts | refusing new messages while the disk is nearly full |
 *
 * A turn has four steps.
 * 1. The messages of other gateways, and the responses of remote replicas, are handled (kv/propose/gateway-wire.ts).
 *    Connections get the stored messages that they have pulled.
 * 2. The requests that arrived since the last turn become one log entry per range (`RangeProposer`). Under a
 *    steady load of single requests they first wait a moment for more (kv/replicated/commit-pacer.ts).
 * 3. All replicas append and apply their entries in one transaction of the storage engine.
 * 4. The services send the replies and pushes that the applied entries have produced.
 *
 * Invariants
 * - No reply or push leaves before its command is committed by a majority and applied by the serving replica. That is
 *   the local replica if there is one, and otherwise the leader (kv/propose/range-directory.ts).
 * - A store that keeps retained messages has a replica of all their ranges, so lookups are local. `WriteBarrier` delays
 *   a lookup until those replicas are recent enough.
 * - Memory is bounded. Under a large backlog the thread stops reading its rings (`isBehind`), and above a limit it
 *   refuses requests. Commands that record facts, such as acknowledgements and DETACH, are never dropped.
 */

export interface StoreTuning
  extends Pick<RaftStoreOptions, 'timing' | 'limits' | 'snapshots' | 'commitDelayMs'> {
  /** The number of sessions for which one log entry queues a message. */
  readonly chunkSessions?: number | undefined;
  readonly journalLimits?: Partial<JournalLimits> | undefined;
}

export interface StoreRangesOptions {
  readonly engine: SnapshotEngine;
  readonly env: Env;
  /** Returns the time that this node's threads use for timestamps, in milliseconds. */
  readonly nowMs: () => number;
  readonly timeMark?: TimeMark;
  readonly limits: { readonly inbox: QueueSettings; readonly retain: RetainLimits };
  readonly hashKeys: HashKeys;
  readonly onSessionEnded?: InboxServiceOptions['onSessionEnded'];
  /** The shared filter of the clients that have stored state. It is omitted in a cluster. */
  readonly stored?: ClientCounters | undefined;
  /** The shared filter of the retained topics. It is omitted in a cluster. */
  readonly retainedPrefixes?: RetainedPrefixes | undefined;
  readonly mqttPeers: readonly number[];
  readonly choosingPeers?: InboxServiceOptions['choosingPeers'];
  /** The match thread to which stored filters are announced, or undefined if there is none. */
  readonly matchPeer: number | undefined;
  /** The services whose ranges this store replicates. The default is all of {@link TENANT_SERVICES}. */
  readonly services?: ReadonlySet<number>;
  /** Sends a frame to another thread of this node. */
  readonly send: FrameSender;
  readonly congested: (peer: number) => boolean;
  readonly rings: Rings;
  /** Sends a Raft frame to the store of another node. */
  readonly sendFrame: StoreSender;
  readonly sendParts?: PartsSender | undefined;
  readonly writeBarrierWire: WriteBarrierWire;
  readonly isInCluster?: boolean;
  /** The writes that this node has forwarded to other nodes' stores. */
  readonly proxiedWrites?: PendingWrites | undefined;
  /** Flushes the outgoing frames. It is called just before the thread waits for the disk. */
  readonly flush: () => void;
  /** Returns true if a store of the cluster is known to be gone. */
  readonly isGone: (store: number) => boolean;
  readonly grace?: InboxServiceOptions['grace'];
  readonly previousStop?: InboxServiceOptions['previousStop'];
  /** Returns the statuses of all stores, from which this one learns of the ranges that it does not hold. */
  readonly clusterView?: () => ClusterView | undefined;
  /** Returns the nodes of the cluster. It is omitted on a standalone node. */
  readonly hosts?: (() => HostList) | undefined;
  readonly isDiskFull?: () => boolean;
  readonly freeDiskBytes?: InboxServiceOptions['freeDiskBytes'];
  readonly sharedUsage?: InboxServiceOptions['sharedUsage'];
  /** It is omitted for a node's only store. */
  readonly sharedSlack?: SlackSlot | undefined;
  readonly onFillingQueues?: InboxServiceOptions['onFillingQueues'];
  readonly onOfflineReport?: InboxServiceOptions['onOfflineReport'];
  /** True if the node runs without a cluster, so that its ranges are bootstrapped at once. */
  readonly isLone: boolean;
  /** True if other stores of this node share the ranges of sessions with this one. */
  readonly hasSiblings?: boolean;
  /** True for a store besides its group's first, which creates the first ranges and reports their key space. */
  readonly isExtra?: boolean;
  /** Overrides of timings and limits. A node sets only the commit delay and those of the journal. */
  readonly tuning?: StoreTuning;
}

/** Holds a store's replicas and services, and runs their turns. */
export class StoreRanges {
  readonly raft: RaftStore;
  readonly journal: QueueJournal;
  readonly attempts: Attempts;
  readonly inbox: InboxService;
  readonly retain: RetainService;
  readonly writeBarrier: WriteBarrier;
  /** Asks the ranges of sessions, local or remote, and serves such requests. */
  readonly reads: RangeReads;
  readonly survey: Survey;
  private readonly wire: GatewayWire;
  private readonly dueWork: DueWork;
  private readonly orphanedWills: OrphanedWills | undefined;
  private readonly lateWills = new LateWills();
  private readonly overtaken = new OvertakenNotes();
  /** The number of requests received from mqtt threads. */
  requests = 0;
  readonly expiryLimits = new ExpiryLimits();
  private readonly options: StoreRangesOptions;
  private readonly proposers: readonly RangeProposer[] = [];
  /** The proposers of the services whose ranges this store replicates. */
  private readonly replicated: readonly RangeProposer[];
  private readonly readBarrier: ReadBarrier;
  private readonly reader = new ByteReader();
  /** The proposal session under which the storage format is upgraded, and its last sequence number. */
  private readonly conversionSession: number;
  private conversionSequence = 0;

  /** Opens the store, and throws the same errors as the `RaftStore` constructor. */
  constructor(options: StoreRangesOptions) {
    const { engine, env, sendFrame, tuning, matchPeer } = options;
    this.options = options;
    this.journal = new QueueJournal(tuning?.journalLimits);
    this.attempts = new Attempts(env.clock, 'lease');
    this.writeBarrier = new WriteBarrier(options.rings, options.writeBarrierWire, this, () =>
      env.clock.monotonicMs(),
    );
    this.dueWork = new DueWork(env.clock, () => this.isBehind);
    const seed = env.random.u32();
    this.conversionSession = randomU53(env.random) || 1;
    const memory = new Sessions(this.journal, options.hashKeys, options.stored);
    this.retain = this.openRetain(options);
    this.raft = new RaftStore({
      engine,
      env,
      nowMs: options.nowMs,
      timeMark: options.timeMark,
      send: sendFrame,
      sendParts: options.sendParts,
      sink: this.sink,
      journal: this.journal,
      cache: memory.loader,
      shared: this.journal.bodies,
      reportsOutputsOf: ({ service }) => service === SERVICE.SESSIONS,
      ...tuning,
      coprocessors: (service, range) => this.coprocessorOf(service, range, memory),
    });
    this.wire = new GatewayWire(this.raft);
    this.readBarrier = new ReadBarrier(this.raft, () => this.readReplicas, env.clock);
    this.inbox = this.openInbox(options, memory, seed);
    this.reads = this.inbox.reads;
    const sessions = this.inbox.proposer;
    const retained = new RangeProposer<RetainCoprocessor>(this.raft, SERVICE.RETAINED, this.retain);
    this.proposers = [sessions, retained];
    const { services = TENANT_SERVICES } = options;
    // Without the service, another node's store reports to the match thread through the proxy.
    const reportsKeySpace = services.has(SERVICE.SESSIONS) && !options.isExtra;
    if (matchPeer !== undefined && reportsKeySpace) this.inbox.keySpaceReports.join(matchPeer);
    this.replicated = [
      ...(services.has(SERVICE.SESSIONS) ? [sessions] : []),
      ...(services.has(SERVICE.RETAINED) ? [retained] : []),
    ];
    this.retain.proposer = retained;
    this.orphanedWills = this.openOrphanedWills(options);
    this.survey = new Survey(this);
    // A fleet returns within the first second, so the engine must decide at once whether it may write in steps.
    engine.second?.();
    if (options.isLone && !options.isExtra) this.bootstrapAll();
  }

  private openInbox(options: StoreRangesOptions, memory: Sessions, seed: number): InboxService {
    const { raft, readBarrier, wire } = this;
    const inboxOptions = {
      ...options,
      journal: this.journal,
      // Slack takes no capacity from backlogs while as much space is free (kv/replicated/spare-space.ts).
      freeDiskBytes: () => {
        const freeBytes = options.freeDiskBytes?.() ?? 0;
        return freeBytes + Math.min(freeBytes, raft.keptLogBytes + (raft.othersSlackBytes ?? 0));
      },
      hasDisk: options.freeDiskBytes !== undefined,
      dueWork: this.dueWork,
      isOnlyStore: options.isLone && options.hasSiblings !== true,
      seed,
      log: options.env.log,
      limits: options.limits.inbox,
      expiryLimits: this.expiryLimits,
      store: () => raft.id,
      chunkSessions: options.tuning?.chunkSessions,
      monotonicMs: () => options.env.clock.monotonicMs(),
    };
    return new InboxService(inboxOptions, { store: raft, memory, readBarrier, wire });
  }

  private openRetain(options: StoreRangesOptions): RetainService {
    return new RetainService({
      engine: options.engine,
      congested: options.congested,
      send: options.send,
      clock: options.env.clock,
      writeBarrier: this.writeBarrier,
      dueWork: this.dueWork,
      nowMs: options.nowMs,
      limits: options.limits.retain,
      overtaken: this.overtaken,
      isInCluster: options.isInCluster ?? false,
      prefixes: options.retainedPrefixes,
    });
  }

  private openOrphanedWills({
    hosts,
    engine,
    env,
    grace = DEFAULT_GRACE,
  }: StoreRangesOptions): OrphanedWills | undefined {
    if (hosts === undefined) return undefined;
    const { dueWork, retain, inbox } = this;
    const parts = { dueWork, proposer: retain.proposer, threads: inbox.threads };
    return new OrphanedWills({ ...parts, hosts, engine, grace, clock: env.clock });
  }

  /** The replicas of sessions that local readers wait for, or undefined while one that they need is missing. */
  private get readReplicas(): readonly Replica[] | undefined {
    const { directory } = this.inbox.proposer;
    return directory.ranges.length > 0 ? directory.replicas : undefined;
  }

  private coprocessorOf(service: number, range: number, memory: Sessions): Coprocessor {
    if (service === SERVICE.SESSIONS) return new InboxCoprocessor(range, memory);
    if (service === SERVICE.RETAINED)
      return new RetainCoprocessor(
        range,
        this.options.env.clock,
        this.options.retainedPrefixes,
        this.options.isLone,
        this.lateWills,
        this.overtaken,
      );
    if (service === SERVICE.MAP) return new MapCoprocessor(range);
    const name = `0x${service.toString(16)}`;
    throw new ShoalError(
      'SHOAL_STORAGE_VERSION',
      `the store holds a range of the unknown service ${name}; run the release that wrote this data directory`,
    );
  }

  private bootstrapAll(): void {
    const { raft, options } = this;
    const held = new Set([...raft.replicas].map(({ descriptor }) => descriptor?.service));
    // After the first start, the siblings may hold all sessions.
    if (options.hasSiblings && held.size > 0) return;
    for (const service of TENANT_SERVICES)
      if (!held.has(service)) raft.bootstrap(firstRange(wholeService(service), raft.id, options.env.random));
  }

  private readonly sink: RangeSink = {
    outcome: (range, session, sequence, outcome, bytes, start, end) => {
      const output = bytes.subarray(start, end);
      for (const proposer of this.proposers) proposer.outcome(range, session, sequence, outcome, output);
      this.attempts.outcome(range, session, sequence, outcome, bytes, start, end);
    },
    readable: (range, context) => {
      if (ReadBarrier.owns(context)) this.readBarrier.readable(range, context);
      else this.attempts.readable(range, context);
    },
    readRefused: (range, context, reason) => {
      if (ReadBarrier.owns(context)) this.readBarrier.refused(context);
      else this.attempts.readRefused(range, context, reason);
    },
    changed: () => {
      for (const proposer of this.proposers) proposer.changed();
      this.attempts.changed();
    },
  };

  /** Answers an operator's requests about sessions. */
  get sessionReader(): SessionReader {
    const { raft, journal, readBarrier, inbox } = this;
    const { engine, env, nowMs, isDiskFull } = this.options;
    const memory = () => inbox.localSessions;
    const queueOf: SessionReaderOptions['queueOf'] = session =>
      inbox.queueOf(session, isDiskFull?.() ?? false);
    return new SessionReader({
      engine,
      journal,
      raft,
      readBarrier,
      clock: env.clock,
      nowMs,
      memory,
      queueOf,
      isAbandoned: session => this.inbox.evictions.isAbandoned(session),
      expiryLimits: this.expiryLimits,
    });
  }

  newLagReader(): LagReader {
    const { raft, inbox, options } = this;
    const memory = () => inbox.localSessions;
    return new LagReader({ engine: options.engine, raft, memory, sessionReader: () => this.sessionReader });
  }

  serviceOf(service: number): InboxService | RetainService {
    return service === SERVICE.SESSIONS ? this.inbox : this.retain;
  }

  /** Returns true if all ranges of the service have local replicas. */
  has(service: number): boolean {
    return TENANT_SERVICES.has(service) && this.serviceOf(service).proposer.hasAllRanges;
  }

  /** True once the store can serve its threads, and its retained messages include those from before its start. */
  get isStored(): boolean {
    const { inbox, retain, replicated } = this;
    return (
      this.raft.restoredRanges.size === 0 &&
      !this.awaitsUpgrade &&
      (inbox.isComplete || !replicated.includes(inbox.proposer)) &&
      (retain.proposer.directory.ranges.length > 0 || !replicated.includes(retain.proposer))
    );
  }

  /** True if every service has leaders, which implies that a majority is reachable. */
  get isLed(): boolean {
    return this.replicated.every(({ isLed }) => isLed);
  }

  /**
   * Returns the BACKEND_STATE bits for the sessions if `services` contains them, and otherwise for the retained
   * messages.
   */
  stateOf(services: ReadonlySet<number>): number {
    const [sessions, retained] = this.proposers;
    const proposer = services.has(SERVICE.SESSIONS) ? sessions! : retained!;
    if (proposer.directory.ranges.length === 0) return 0;
    const isStored = proposer !== sessions || this.inbox.isComplete;
    const { STORED, LED } = BACKEND_STATE;
    return (isStored ? STORED : 0) | (proposer.isLed ? LED : 0);
  }

  /** True while any proposal is unapplied, so the store needs ticks for retries and time-outs. */
  get hasPendingProposals(): boolean {
    return this.proposers.some(({ isEmpty }) => !isEmpty);
  }

  /** True if the proposal backlog is so large that the thread should stop reading requests for a while. */
  get isBehind(): boolean {
    return this.proposers.some(({ isBehind }) => isBehind);
  }

  get hasBacklog(): boolean {
    return this.proposers.some(({ hasBacklog }) => hasBacklog);
  }

  // -- Frames of this node's threads -----------------------------------------------------------------------------

  /** Handles a frame from a thread that this store serves. The bytes need only be valid during the call. */
  handle(peer: number, bytes: Uint8Array, start: number, end: number): void {
    const body = this.reader.over(bytes, start, end);
    const op = body.u8() as Op;
    const callId = body.u32();
    if (op === OP.REPLY) return this.inbox.threads.onResponse(peer, callId, body.u8() as Status);
    if (op === OP.ROUTES_RANGE) return this.inbox.rangeFilters.handle(body);
    this.requests++;
    if (isInboxRequest(op)) this.inbox.requests.handle(peer, op, callId, body);
    else if (this.retain.owns(op)) this.retain.handle(peer, op, callId, body);
  }

  // -- Turns ---------------------------------------------------------------------------------------------------

  /** True if the store needs another turn even if no frame arrives. It also needs one at `raft.pacer.dueMs`. */
  get pending(): boolean {
    const { raft, readBarrier, proposers, inbox, retain, writeBarrier } = this;
    if (raft.pending || readBarrier.pending || proposers.some(({ pending }) => pending)) return true;
    return (
      raft.pacer.pending ||
      this.wire.pending ||
      this.dueWork.pending ||
      inbox.behind ||
      inbox.memory.tallies.hasWork ||
      retain.behind ||
      writeBarrier.isWaiting
    );
  }

  turn(): void {
    const { raft, proposers, writeBarrier } = this;
    writeBarrier.polled();
    this.reads.flush();
    this.wire.deliver();
    if (!raft.isCommitting) this.inbox.pushPulled();
    this.dueWork.turn();
    raft.pacer.turn();
    for (const proposer of proposers) proposer.flush();
    this.readBarrier.flush();
    if (raft.begin()) {
      this.options.flush();
      raft.commit();
    }
    // If the engine commits asynchronously, this turn's results are sent in a later turn.
    if (!raft.isCommitting) {
      writeBarrier.checkApplied();
      this.readBarrier.turned();
      this.inbox.memory.tallies.step(this.options.engine);
      this.inbox.turned();
      this.retain.turned();
      this.journal.turned();
    }
    this.wire.flush();
  }

  /** Handles retries and time-outs. Call it ten times a second. */
  tick(): void {
    for (const proposer of this.proposers) proposer.tick();
    this.dueWork.tick();
    if (this.raft.keptLogBytes > 0) this.shareSlack();
    this.reads.tick();
    this.inbox.tick();
    this.readBarrier.tick();
    this.writeBarrier.tick();
  }

  /** Takes the next step of a standalone node's format upgrade. In a cluster, a balancer does that. */
  convert(): void {
    if (this.options.isLone) convertAlone(this.raft, this.conversionSession, () => ++this.conversionSequence);
  }

  /** True while a standalone node has a range of an older storage format. Its clients wait, because they may need the newest format. */
  private get awaitsUpgrade(): boolean {
    return this.options.isLone && this.replicated.some(({ directory }) => directory.version < RANGE_VERSION);
  }

  /** Runs the periodic work of the services. Call it once a second. */
  second(): void {
    this.options.engine.second?.();
    this.convert();
    this.journal.second();
    this.raft.sweep();
    this.shareSlack();
    this.inbox.second();
    this.retain.tick();
    this.orphanedWills?.second();
  }

  private shareSlack(): void {
    const { engine, sharedSlack } = this.options;
    if (sharedSlack === undefined) return;
    const ownBytes = this.raft.keptLogBytes + (engine.fileSizes?.().unusedBytes ?? 0);
    this.raft.othersSlackBytes = exchangeSlack(ownBytes, sharedSlack);
  }

  /** Cleans up after the death of a thread that this store serves. */
  peerLost(peer: number): void {
    const { inbox } = this;
    // A restarted match thread needs all stored filters again.
    inbox.rangeFilters.peerLost(peer);
    if (inbox.keySpaceReports.has(peer)) inbox.keySpaceReports.join(peer);
    else inbox.peerLost(peer);
    this.retain.peerLost(peer);
    for (const proposer of this.proposers) proposer.forget(peer);
  }

  // -- Write barriers ------------------------------------------------------------------------------------------

  whenDone(run: () => void, timeoutMs: number): void {
    const { proxiedWrites } = this.options;
    const all = proxiedWrites === undefined ? this.proposers : [...this.proposers, proxiedWrites];
    let waits = all.length;
    for (const one of all)
      one.whenDone(() => {
        if (--waits === 0) run();
      }, timeoutMs);
  }

  marks(): Marks {
    const marks = new Map(this.options.proxiedWrites?.marks());
    for (const { rangeId, descriptor, appliedIndex } of this.raft.replicas)
      if (TENANT_SERVICES.has(descriptor?.service ?? 0)) marks.set(rangeId, appliedIndex);
    return marks;
  }

  /**
   * Returns true if the local replica of a range has not applied `index` yet. An unknown range can be ignored: it was
   * split from a known range, whose own mark lies after the split.
   */
  lacks(id: number, index: number): boolean {
    const isBehind = ({ rangeId, appliedIndex }: Replica) => rangeId === id && appliedIndex < index;
    const isHere = this.raft.replica(id)?.state !== undefined;
    return this.replicated.some(({ directory }) =>
      directory.ranges.length === 0 ? !isHere : directory.replicas.some(isBehind),
    );
  }
}
