import { assert } from '../../common/base/assert.js';
import { ByteReader, ByteWriter } from '../../common/base/bytes.js';
import { SUBSCRIBE_SECONDS } from '../../common/base/metrics.js';
import { OP, type Op, STATUS } from '../../common/contract/contract.js';
import type { HostList } from '../../common/contract/hosts.js';
import { readKeySpace } from '../../common/contract/routes.js';
import { FrameBatch, type FrameSender } from '../../storage/kv/coprocessor/frame-batch.js';
import { Interest, type InterestCaches, type InterestOptions, type RangeIndex } from './interest.js';
import { OwnRanges } from './own-ranges.js';
import { OWN_NODE } from './range-sets.js';
import { type IndexOptions, RouteIndex } from './route-index.js';
import { TableFeed } from './table-feed.js';

export interface RoutesOptions extends IndexOptions {
  /** The mesh index of each mqtt thread, by shard number. */
  readonly shardPeers: readonly number[];
  readonly send: FrameSender;
  /**
   * A random unsigned 32-bit start for call ids, so that replies to this thread's previous incarnation match no round.
   */
  readonly callIdSeed: number;
  /** The options for exchanging filters with other nodes. They are absent without a cluster. */
  readonly cluster?: RoutesCluster | undefined;
}

export type RoutesCluster = Omit<InterestOptions, 'caches' | 'index' | 'rangeIndex'>;

/**
 * The listeners of a starting node wait at most this long for the filters of stored sessions. From then on live messages
 * flow, and none is acknowledged until those filters are known (mqtt/dispatch/unknown-groups.ts).
 */
const STORED_SECONDS_MAX = 10;

/** A ROUTES_MATCH or ROUTES_CONFIRM that cannot be answered yet. */
interface Query {
  readonly peer: number;
  readonly op: Op;
  readonly callId: number;
  readonly body: Buffer;
}

/**
 * Handles the frames that this node's threads send to the match thread.
 *
 * It enforces the SUBACK barrier. The mqtt threads are sent the classes that changed in a turn, and the other nodes are
 * sent the new filters (interest.ts). The replies go out when all of them have confirmed. A thread that made all
 * requests of a turn is not waited for, because the changes precede the reply on its port.
 *
 * Queries for the receivers of a topic are parked while this thread's knowledge may be stale: at its start, and after a
 * stall.
 */
export class RoutesService implements InterestCaches, RangeIndex {
  /** The exchange of filters with other nodes, or null without a cluster. */
  readonly interest: Interest | null;
  private readonly options: RoutesOptions;
  readonly index: RouteIndex;
  private readonly ownRanges: OwnRanges;
  readonly needsRanges: boolean;
  private isOpen = false;
  private openSeconds = 0;
  /** The change requests of the current turn, or null if there are none. */
  private adds: Adds | null = null;
  private readonly feed: TableFeed;
  /** The mqtt threads that have reported all their routes. */
  private readonly syncedShards = new Set<number>();
  private parked: Query[] = [];
  private readonly outcome = new ByteWriter(1024);
  private readonly reader = new ByteReader();
  private readonly out = new FrameBatch();

  constructor(options: RoutesOptions) {
    const { shardPeers, send, callIdSeed, cluster } = options;
    this.options = options;
    this.index = new RouteIndex(options, cluster?.origin ?? null);
    this.feed = new TableFeed(this.index.table, send, callIdSeed);
    const index = this.index.hosts;
    this.needsRanges = shardPeers.length > 0;
    this.interest =
      cluster === undefined ? null : new Interest({ ...cluster, caches: this, index, rangeIndex: this });
    this.ownRanges = new OwnRanges({
      interest: this.interest,
      send,
      apply: part => this.applyRange(OWN_NODE, part),
      whenClean: done => this.feed.confirm(done),
    });
    if (cluster === undefined) this.onCurrent();
    else if (shardPeers.length === 0) this.interest!.onRoutesSynced();
  }

  /** True once the node may open its listeners, because the subscriptions of all nodes and ranges are known. */
  get isReady(): boolean {
    return this.isOpen && (this.openSeconds >= STORED_SECONDS_MAX || this.index.stored.isKnown);
  }

  /** The number of routes that this node's threads have registered. */
  get size(): number {
    return this.index.routes.size;
  }

  /** Handles a frame from another thread of this node, and copies any bytes that it keeps. */
  handleFrame(peer: number, bytes: Uint8Array, start: number, end: number): void {
    const body = this.reader.over(bytes, start, end);
    const op = body.u8();
    const callId = body.u32();
    switch (op) {
      case OP.REPLY:
        return this.feed.responded(peer, callId);
      case OP.ROUTES_LOAD:
        return this.feed.load(peer, callId);
      case OP.ROUTES_MATCH:
      case OP.ROUTES_CONFIRM:
        return this.request(peer, op, callId, body);
      case OP.ROUTES_ADD:
      case OP.ROUTES_REMOVE:
        return this.change(peer, op === OP.ROUTES_ADD, callId, body);
      case OP.ROUTES_SYNCED:
        return this.onShardSynced(peer);
      case OP.ROUTES_STORED:
        return this.onStored(peer, body);
      case OP.ROUTES_RANGE:
        return this.ownRanges.handle(peer, body);
    }
  }

  // -- Queries -------------------------------------------------------------------------------------------------

  private request(peer: number, op: Op, callId: number, body: ByteReader): void {
    if (this.interest?.isCurrent === false)
      this.parked.push({ peer, op, callId, body: Buffer.from(body.raw(body.remaining)) });
    else {
      this.response(peer, op, callId, body);
      this.out.sendAll(this.options.send);
    }
  }

  private response(peer: number, op: Op, callId: number, body: ByteReader): void {
    this.feed.flush();
    const reply = this.out.begin(peer, OP.REPLY, callId).u8(STATUS.OK);
    if (op === OP.ROUTES_MATCH) this.index.match(body, reply);
    this.out.end();
  }

  onCurrent(): void {
    this.isOpen = true;
    if (this.parked.length === 0) return;
    const { parked } = this;
    this.parked = [];
    for (const { peer, op, callId, body } of parked) this.response(peer, op, callId, this.reader.over(body));
    this.out.sendAll(this.options.send);
  }

  /** No thread routes a message before this one has answered a query, so none is waited for until then. */
  whenApplied(done: () => void): void {
    if (this.interest?.isOpen === false) done();
    else this.feed.confirm(done);
  }

  // -- Changes -------------------------------------------------------------------------------------------------

  private change(peer: number, isAdding: boolean, callId: number, body: ByteReader): void {
    const origin = this.options.cluster?.origin;
    if (origin !== undefined) origin.requiredSeq = 0;
    this.index.routes.change(isAdding, body, this.outcome.reset());
    if (callId === 0) return;
    this.adds ??= new Adds(this.options.cluster?.env.clock.monotonicMs() ?? 0);
    const reply = this.outcome.copy();
    this.adds.requests.push({ peer, callId, reply, requiredSeq: isAdding ? (origin?.requiredSeq ?? 0) : 0 });
  }

  private onStored(store: number, body: ByteReader): void {
    if (this.needsRanges && this.index.stored.setKeySpace(store, readKeySpace(body)))
      this.feed.forgetResponses();
  }

  takeRange(source: number, part: ByteReader, done: () => void): void {
    this.applyRange(source, part);
    this.whenApplied(done);
  }

  private applyRange(source: number, part: ByteReader): void {
    if (this.needsRanges && this.index.stored.takeRange(source, part)) this.feed.forgetResponses();
  }

  endRanges(host: number): void {
    if (this.index.stored.endRanges(host)) this.feed.forgetResponses();
  }

  /** Records that an mqtt thread has reported all its routes, or has died. */
  private onShardSynced(peer: number): void {
    assert(this.options.shardPeers.includes(peer), 'only mqtt threads report routes');
    this.syncedShards.add(peer);
    if (this.options.shardPeers.every(shard => this.syncedShards.has(shard))) this.interest?.onRoutesSynced();
  }

  /** True if the thread needs another turn even if no frame arrives. */
  get isPending(): boolean {
    return this.index.hasGarbage;
  }

  /** Ends a turn: announces its changes to other nodes, and sends them to the mqtt threads. */
  endTurn(): void {
    this.ownRanges.endTurn();
    const { adds, index } = this;
    if (index.hasGarbage) index.sweep();
    this.adds = null;
    if (adds === null) this.feed.flush();
    else this.feed.confirm(() => this.settle(adds), adds.onlyRequester);
  }

  /** Runs when this node's threads have the changes. Replies to each request once the other nodes have its filters. */
  private settle(adds: Adds): void {
    const { interest, out } = this;
    const { send } = this.options;
    const waiting: Add[] = [];
    for (const add of adds.requests) {
      if (interest === null || interest.hasSeen(add.requiredSeq)) out.reply(add.peer, add.callId, add.reply);
      else waiting.push(add);
    }
    out.sendAll(send);
    if (waiting.length < adds.requests.length) this.observe(adds);
    if (waiting.length === 0) return;
    interest!.whenSeen(() => {
      this.observe(adds);
      for (const { peer, callId, reply } of waiting) out.reply(peer, callId, reply);
      out.sendAll(send);
    });
  }

  private observe({ sinceMs }: Adds): void {
    const { cluster } = this.options;
    if (cluster === undefined) return;
    const { env, counters } = cluster;
    counters.observe(SUBSCRIBE_SECONDS, (env.clock.monotonicMs() - sinceMs) / 1000);
  }

  /** Sets the list of other nodes. If one has left, all answers are forgotten so that none still names it. */
  hosts(list: HostList): void {
    const { interest } = this;
    if (interest === null) return;
    const before = [...interest.streams.keys()];
    interest.hosts(list);
    if (before.some(peer => !interest.streams.has(peer))) this.feed.forgetResponses();
  }

  /** Runs periodic work. The caller invokes it about once a second. */
  tick(): void {
    this.options.cluster?.origin.second();
    this.ownRanges.second();
    if (this.isOpen) this.openSeconds++;
  }

  /** Handles the death of another thread. */
  peerLost(peer: number): void {
    if (this.options.shardPeers.includes(peer)) this.shardLost(peer);
    else this.ownRanges.storeLost(peer);
  }

  /** Removes the routes of an mqtt thread that died, before its replacement reports any. */
  private shardLost(peer: number): void {
    const shard = this.options.shardPeers.indexOf(peer);
    this.feed.peerLost(peer);
    this.parked = this.parked.filter(query => query.peer !== peer);
    this.index.routes.purge(shard);
    this.onShardSynced(peer);
  }
}

interface Add {
  readonly peer: number;
  readonly callId: number;
  readonly reply: Buffer;
  /** The sequence number of the announcement that the other nodes must have applied before the reply. */
  readonly requiredSeq: number;
}

/** The change requests of one turn, which all wait for the same round. */
class Adds {
  /** The monotonic time of the first request in milliseconds, or 0 without a cluster. */
  readonly sinceMs: number;
  readonly requests: Add[] = [];

  constructor(sinceMs: number) {
    this.sinceMs = sinceMs;
  }

  /** The peer that made all requests of this turn, or -1 if there were several peers. */
  get onlyRequester(): number {
    const first = this.requests[0]!.peer;
    return this.requests.every(({ peer }) => peer === first) ? first : -1;
  }
}
