import { ByteReader } from '../base/bytes.js';
import type { Env } from '../base/env.js';
import { ShoalError } from '../base/errors.js';
import { OP } from '../contract/contract.js';
import { BACKEND_STATE } from '../contract/store-proxy.js';
import type { StoredClients } from '../contract/stored-clients.js';
import type { Marks } from '../contract/stores.js';
import { InboxCoprocessor } from '../inbox/inbox.js';
import { InboxService } from '../inbox/service/service.js';
import type { InboxLimits } from '../inbox/state/queue.js';
import { Attempts } from '../kv/client/attempts.js';
import type { FrameSender } from '../kv/coprocessor/frame-batch.js';
import type { SnapshotEngine } from '../kv/engine/engine.js';
import { FULLY_REPLICATED, SERVICE } from '../kv/keys.js';
import { type Coprocessor, wholeService } from '../kv/kv.js';
import { MapCoprocessor } from '../kv/map/map.js';
import { RangeProposer } from '../kv/propose/range-proposer.js';
import { ReadBarrier } from '../kv/propose/read-barrier.js';
import { type Fenced, type Rings, WriteBarrier, type WriteBarrierWire } from '../kv/propose/write-barrier.js';
import { raiseCommand } from '../kv/replicated/commands.js';
import { firstRange } from '../kv/replicated/descriptor.js';
import type { StoreSender } from '../kv/replicated/frames.js';
import { randomU53 } from '../kv/replicated/identity.js';
import { RaftStore } from '../kv/replicated/raft-store.js';
import { RANGE_VERSION } from '../kv/replicated/records.js';
import type { RangeSink, Replica } from '../kv/replicated/replica.js';
import type { RaftStoreOptions } from '../kv/replicated/store-options.js';
import { RetainCoprocessor, type RetainLimits } from '../retain/retain.js';
import { RetainService } from '../retain/service.js';
import type { HashKeys } from '../topic/hash.js';

export interface StoreTuning extends Pick<RaftStoreOptions, 'timing' | 'limits' | 'snapshots'> {
  /** Sessions that one entry puts a message into. */
  readonly chunkSessions?: number | undefined;
}

export interface StoreRangesOptions {
  readonly engine: SnapshotEngine;
  readonly env: Env;
  /** The time by which the node's threads say when something was, in milliseconds. */
  readonly nowMs: () => number;
  readonly limits: { readonly inbox: InboxLimits; readonly retain: RetainLimits };
  readonly hashKeys: HashKeys;
  /** Left out in a cluster. */
  readonly stored?: StoredClients | undefined;
  readonly mqttPeers: readonly number[];
  /** The thread that knows who receives a topic; undefined where another store tells it what is stored, or there is none. */
  readonly matchPeer: number | undefined;
  /** Of which services this store takes ranges; all of {@link FULLY_REPLICATED} unless told otherwise. */
  readonly services?: ReadonlySet<number>;
  /** To other threads of this node. */
  readonly send: FrameSender;
  readonly congested: (peer: number) => boolean;
  readonly rings: Rings;
  /** To the stores of other nodes. */
  readonly sendFrame: StoreSender;
  readonly writeBarrierWire: WriteBarrierWire;
  /** What this node has under way by other stores. */
  readonly elsewhere?: Fenced | undefined;
  /** Has what was sent on its way now: the thread is about to wait for the disk. */
  readonly flush: () => void;
  /** Whether a store of the cluster is known to be gone. */
  readonly isGone: (store: number) => boolean;
  /** No other store will ever come: what there is begins at once. */
  readonly isLone: boolean;
  /** Only tests have others than the defaults. */
  readonly tuning?: StoreTuning;
}

/**
 * What the store thread of a node has: its replicas of the cluster's ranges, and what serves the node's mqtt threads from
 * them. Free of threads and timers: whoever has it hands in frames, ends turns and lets time pass.
 *
 * A turn: what has come in becomes one entry for each range (`RangeProposer`), the replicas do what there is to be done in one
 * transaction, and what that has brought goes out.
 */
export class StoreRanges {
  readonly raft: RaftStore;
  readonly attempts: Attempts;
  readonly inbox: InboxService;
  readonly retain: RetainService;
  readonly writeBarrier: WriteBarrier;
  /** Requests of mqtt threads. */
  requests = 0;
  private readonly options: StoreRangesOptions;
  private readonly proposer: readonly RangeProposer[];
  /** Of the services that this store takes ranges of. */
  private readonly taken: readonly RangeProposer[];
  private readonly reads: ReadBarrier;
  private readonly reader = new ByteReader();
  /** Under which number levels are raised, and how often that was tried. */
  private readonly raiser: number;
  private raises = 0;

  /** Throws as `RaftStore` does. */
  constructor(options: StoreRangesOptions) {
    const { engine, env, limits, send, congested, sendFrame, tuning, mqttPeers, matchPeer } = options;
    this.options = options;
    this.attempts = new Attempts(env.clock, 'lease');
    this.writeBarrier = new WriteBarrier(options.rings, options.writeBarrierWire, this, () =>
      env.clock.monotonicMs(),
    );
    const seed = env.random.u32();
    this.raiser = randomU53(env.random) || 1;
    // The inbox has to know of what is read when the store is opened, and learns there who that store is.
    const self = { id: 0 };
    this.inbox = new InboxService({
      ...{ engine, mqttPeers, seed, send, congested, stored: options.stored, hashKeys: options.hashKeys },
      ...{ limits: limits.inbox, isGone: options.isGone, nowMs: options.nowMs },
      ...{ store: () => self.id, shareSessions: tuning?.shareSessions },
      monotonicMs: () => env.clock.monotonicMs(),
    });
    if (matchPeer !== undefined) this.inbox.filters.join(matchPeer);
    this.retain = new RetainService({
      ...{ engine, send, clock: env.clock, fence: this.fence },
      limits: limits.retain,
    });
    this.raft = new RaftStore({
      ...{ engine, env, send: sendFrame, sink: this.sink, ...tuning },
      coprocessors: (service, range) => this.coprocessorOf(service, range),
    });
    self.id = this.raft.id;
    const sessions = new RangeProposer<InboxCoprocessor>(
      this.raft,
      SERVICE.SESSIONS,
      this.inbox,
      this.inbox.prelude,
    );
    const retained = new RangeProposer<RetainCoprocessor>(this.raft, SERVICE.RETAINED, this.retain);
    this.proposer = [sessions, retained];
    const { services = FULLY_REPLICATED } = options;
    this.taken = [
      ...(services.has(SERVICE.SESSIONS) ? [sessions] : []),
      ...(services.has(SERVICE.RETAINED) ? [retained] : []),
    ];
    this.reads = new ReadBarrier(this.raft, () => sessions.ranges, env.clock);
    this.inbox.open(sessions, this.reads);
    this.retain.proposer = retained;
    if (options.isLone) this.foundAll();
  }

  private coprocessorOf(service: number, range: number): Coprocessor {
    if (service === SERVICE.SESSIONS) return new InboxCoprocessor(range, this.inbox.memory, this.inbox);
    if (service === SERVICE.RETAINED) return new RetainCoprocessor(range, this.options.env.clock);
    if (service === SERVICE.MAP) return new MapCoprocessor(range);
    const name = `0x${service.toString(16)}`;
    throw new ShoalError(
      'SHOAL_STORAGE_VERSION',
      `a range of service ${name} is stored, which nobody here serves`,
    );
  }

  private foundAll(): void {
    const { raft, options } = this;
    const held = new Set([...raft.replicas].map(({ descriptor }) => descriptor?.service));
    for (const service of FULLY_REPLICATED)
      if (!held.has(service))
        raft.bootstrap({
          ...firstRange(wholeService(service), raft.id, options.env.random),
          level: RANGE_VERSION,
        });
  }

  private readonly sink: RangeSink = {
    outcome: (range, session, sequence, outcome, bytes, start, end) => {
      const lane =
        this.inbox.proposer.proposalQueueOf(session) ?? this.retain.proposer.proposalQueueOf(session);
      if (lane !== undefined) lane.outcome(sequence, outcome, bytes, start, end);
      else this.attempts.outcome(range, session, sequence, outcome, bytes, start, end);
    },
    readable: (range, context) => {
      if (ReadBarrier.owns(context)) this.reads.readable(range, context);
      else this.attempts.readable(range, context);
    },
    readRefused: (range, context, reason) => {
      if (ReadBarrier.owns(context)) this.reads.refused(context);
      else this.attempts.readRefused(range, context, reason);
    },
    changed: () => {
      // While the store is opened nobody has a lane yet.
      for (const lane of (this.proposer as readonly RangeProposer[] | undefined) ?? []) lane.changed();
      this.attempts.changed();
    },
  };

  serviceOf(service: number): InboxService | RetainService {
    return service === SERVICE.SESSIONS ? this.inbox : this.retain;
  }

  /** All ranges of the service are here. */
  has(service: number): boolean {
    return EVERYWHERE.has(service) && this.keeperOf(service).proposer.isWhole;
  }

  /** The ranges are here with all that was done before this node came. */
  get isStored(): boolean {
    const { inbox, taken, proposer } = this;
    return (inbox.isComplete || !taken.includes(proposer[0]!)) && taken.every(({ isWhole }) => isWhole);
  }

  /** A majority of each range's voters answers, as far as is known here. */
  get isLed(): boolean {
    return this.taken.every(({ isLed }) => isLed);
  }

  /** Bits of BACKEND_STATE, of what these services keep. */
  stateOf(services: ReadonlySet<number>): number {
    const [sessions, retained] = this.proposer;
    const proposer = services.has(SERVICE.SESSIONS) ? sessions! : retained!;
    if (!proposer.isWhole) return 0;
    const isStored = proposer !== sessions || this.inbox.isComplete;
    return (isStored ? BACKEND_STATE.STORED : 0) | (proposer.isLed ? BACKEND_STATE.LED : 0);
  }

  /** Somebody waits for time to pass. */
  get hasPendingProposals(): boolean {
    return this.proposer.some(({ isEmpty }) => !isEmpty);
  }

  /** Too much has come in: more is to wait. */
  get isBehind(): boolean {
    return this.proposer.some(({ isBehind }) => isBehind);
  }

  get hasBacklog(): boolean {
    return this.proposer.some(({ holdsMuch }) => holdsMuch);
  }

  // -- Frames of this node's threads -----------------------------------------------------------------------------

  /** What is kept of the bytes is copied. */
  handle(peer: number, bytes: Uint8Array, start: number, end: number): void {
    const body = this.reader.over(bytes, start, end);
    const op = body.u8();
    const callId = body.u32();
    if (op === OP.REPLY) return this.inbox.answered(peer, callId, body);
    this.requests++;
    if (this.inbox.owns(op)) this.inbox.handle(peer, op, callId, body);
    else if (this.retain.owns(op)) this.retain.handle(peer, op, callId, body);
  }

  // -- Turns ---------------------------------------------------------------------------------------------------

  /** Whether the next turn has something to do that no frame will bring. */
  get pending(): boolean {
    const { raft, reads, proposer, inbox, retain, writeBarrier } = this;
    if (raft.pending || reads.pending || proposer.some(({ pending }) => pending)) return true;
    return inbox.behind || retain.behind || writeBarrier.isWaiting;
  }

  turn(): void {
    const { raft, proposer, writeBarrier } = this;
    writeBarrier.polled();
    for (const lane of proposer) lane.flush();
    this.reads.flush();
    if (raft.begin()) {
      this.options.flush();
      raft.commit();
    }
    // An engine may take longer: what the turn has brought goes out with the next one.
    if (raft.isCommitting) return;
    fence.look();
    this.inbox.turned();
    this.retain.turned();
  }

  /** Ten times a second. */
  tick(): void {
    for (const lane of this.proposer) lane.tick();
    this.reads.tick();
    this.writeBarrier.tick();
  }

  /** Nobody else has to follow, so what a former release has stored is at this one's level at once (kv/balance/upgrade.ts). */
  private raiseAll(): void {
    const { raft } = this;
    for (const replica of raft.replicas) {
      const { descriptor, isLeader } = replica;
      if (!isLeader || descriptor === undefined || descriptor.level >= RANGE_VERSION) continue;
      replica.proposeCommand(this.raiser, ++this.raises, raiseCommand(descriptor.epoch, RANGE_VERSION));
      raft.touch(replica);
    }
  }

  /** Once a second. */
  second(): void {
    if (this.options.isLone) this.raiseAll();
    this.inbox.tick();
    this.retain.tick(this.options.nowMs());
  }

  /** A thread died that is served here. */
  peerLost(peer: number): void {
    const { inbox } = this;
    // The successor of a match thread knows nothing of what is stored.
    if (inbox.filters.has(peer)) inbox.filters.join(peer);
    else inbox.peerLost(peer);
    this.retain.peerLost(peer);
    for (const lane of this.proposer) lane.forget(peer);
  }

  // -- For fences ----------------------------------------------------------------------------------------------

  whenDone(run: () => void, timeoutMs: number): void {
    const { proxiedWrites } = this.options;
    const all = proxiedWrites === undefined ? this.proposer : [...this.proposer, proxiedWrites];
    let waits = all.length;
    for (const one of all)
      one.whenDone(() => {
        if (--waits === 0) run();
      }, timeoutMs);
  }

  marks(): Marks {
    const marks = new Map(this.options.proxiedWrites?.marks());
    for (const { rangeId, descriptor, appliedIndex } of this.raft.replicas)
      if (FULLY_REPLICATED.has(descriptor?.service ?? 0)) marks.set(rangeId, appliedIndex);
    return marks;
  }

  /** A range that is not known here has come out of one that is, whose mark is behind that. */
  lacks(id: number, index: number): boolean {
    const isBehind = ({ rangeId, appliedIndex }: Replica) => rangeId === id && appliedIndex < index;
    const isHere = this.raft.replica(id)?.state !== undefined;
    return this.taken.some(({ ranges }) => (ranges.length === 0 ? !isHere : ranges.some(isBehind)));
  }
}
