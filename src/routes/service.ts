import { ByteReader, ByteWriter } from '../base/bytes.js';
import { SUBSCRIBE_SECONDS } from '../base/metrics.js';
import { OP, STATUS } from '../contract/contract.js';
import type { HostList } from '../contract/hosts.js';
import { type HostRoute, readMatch, writeMatchedHosts } from '../contract/routes.js';
import { FrameBatch, type FrameSender } from '../kv/coprocessor/frame-batch.js';
import type { HashKeys } from '../topic/hash.js';
import { CacheRounds, type ChangedFilters } from './cache-rounds.js';
import { Interest, type InterestCaches, type InterestOptions } from './interest.js';
import { Routes } from './routes.js';
import { StoredSubscriptions } from './stored.js';

export interface RoutesOptions {
  readonly keys: HashKeys;
  readonly groupMembersMax: number;
  /** Mesh index of each mqtt shard, by shard number. */
  readonly shardPeers: readonly number[];
  /** Threads that tell what stored sessions subscribe to. */
  readonly storePeers: readonly number[];
  readonly send: FrameSender;
  /** A random unsigned 32-bit number, so that no answer to a former life of this thread names a round. */
  readonly callIdSeed: number;
  /** Where there are other nodes. */
  readonly cluster?: RoutesCluster | undefined;
}

export type RoutesCluster = Omit<InterestOptions, 'caches' | 'keys'>;

/** A ROUTES_MATCH or ROUTES_CONFIRM that waits. */
interface Question {
  readonly peer: number;
  readonly op: number;
  readonly callId: number;
  readonly body: Buffer;
}

/**
 * Frames before the routes of a node.
 *
 * The SUBACK promise: each mqtt shard is told the filters that a turn has changed, and the other nodes are told those that
 * are new (interest.ts). The replies go when all shards have said that their caches are clean, and when the other nodes have
 * it. A requester that is alone in its turn is told without being waited for: on its port the invalidation comes before the
 * reply.
 *
 * Questions for the receivers of a topic wait while this thread cannot know them: at its start, and after it stood still.
 */
export class RoutesService implements InterestCaches {
  /** Null where there are no other nodes. */
  readonly interest: Interest | null;
  private readonly options: RoutesOptions;
  private readonly routes: Routes;
  private readonly stored: StoredSubscriptions;
  private changes = new Map<string, string[]>();
  /** Of this turn; null when it has none. */
  private adds: Adds | null = null;
  private readonly caches: CacheRounds;
  /** Mqtt threads that have told all their routes. */
  private readonly told = new Set<number>();
  private parked: Question[] = [];
  private readonly matched: HostRoute[] = [];
  private readonly outcome = new ByteWriter(1024);
  private readonly reader = new ByteReader();
  private readonly out = new FrameBatch();

  constructor(options: RoutesOptions) {
    const { keys, groupMembersMax, shardPeers, storePeers, send, callIdSeed, cluster } = options;
    this.options = options;
    this.routes = new Routes(keys, groupMembersMax, cluster?.origin ?? null);
    this.stored = new StoredSubscriptions(keys, storePeers);
    this.caches = new CacheRounds(shardPeers, send, callIdSeed);
    this.interest = cluster === undefined ? null : new Interest({ ...cluster, keys, caches: this });
  }

  /** Routes of this node's threads. */
  get size(): number {
    return this.routes.size;
  }

  /** A frame of another thread of this node; what is kept of it is copied. */
  handleFrame(peer: number, bytes: Uint8Array, start: number, end: number): void {
    const body = this.reader.over(bytes, start, end);
    const op = body.u8();
    const callId = body.u32();
    switch (op) {
      case OP.REPLY:
        this.caches.answered(peer, callId);
        return;
      case OP.ROUTES_MATCH:
      case OP.ROUTES_CONFIRM:
        return this.ask(peer, op, callId, body);
      case OP.ROUTES_ADD:
      case OP.ROUTES_REMOVE:
        return this.change(peer, op === OP.ROUTES_ADD, callId, body);
      case OP.ROUTES_SYNCED:
        return this.hasTold(peer);
      case OP.ROUTES_STORED:
        return this.onStored(peer, body);
      case OP.BACKEND_LOST:
        return this.storeLost(peer);
    }
  }

  // -- Questions -----------------------------------------------------------------------------------------------

  private ask(peer: number, op: number, callId: number, body: ByteReader): void {
    if (this.interest?.isCurrent === false)
      this.parked.push({ peer, op, callId, body: Buffer.from(body.raw(body.remaining)) });
    else {
      this.answer(peer, op, callId, body);
      this.out.sendAll(this.options.send);
    }
  }

  private answer(peer: number, op: number, callId: number, body: ByteReader): void {
    const reply = this.out.begin(peer, OP.REPLY, callId).u8(STATUS.OK);
    if (op === OP.ROUTES_MATCH) {
      const { matched: hosts } = this;
      const { tenant, topic } = readMatch(body);
      this.routes.match(tenant, topic, reply);
      this.stored.match(tenant, topic, hosts);
      this.interest?.match(tenant, topic, hosts);
      writeMatchedHosts(reply, hosts);
      hosts.length = 0;
    }
    this.out.end();
  }

  onCurrent(): void {
    if (this.parked.length === 0) return;
    const { parked } = this;
    this.parked = [];
    for (const { peer, op, callId, body } of parked) this.answer(peer, op, callId, this.reader.over(body));
    this.out.sendAll(this.options.send);
  }

  /** Before this thread has answered anybody, no cache holds anything of it. */
  drop(changed: ChangedFilters, done: () => void): void {
    if (this.interest?.isOpen === false) done();
    else this.caches.tell(changed, -1, done);
  }

  // -- Changes -------------------------------------------------------------------------------------------------

  private change(peer: number, isAdding: boolean, callId: number, body: ByteReader): void {
    const origin = this.options.cluster?.origin;
    if (origin !== undefined) origin.need = 0;
    const tenant = this.routes.change(isAdding, body, this.outcome.reset());
    this.noteChanges(tenant, this.routes.changed);
    if (callId === 0) return;
    this.adds ??= new Adds(this.options.cluster?.env.clock.monotonicMs() ?? 0);
    const reply = this.outcome.copy();
    this.adds.requests.push({ peer, callId, reply, need: isAdding ? (origin?.need ?? 0) : 0 });
  }

  private noteChanges(tenant: string, filters: readonly string[]): void {
    if (filters.length === 0) return;
    const known = this.changes.get(tenant);
    if (known === undefined) this.changes.set(tenant, [...filters]);
    else for (const filter of filters) known.push(filter);
  }

  /** What stored sessions subscribe to: whoever waits for it waits for the routes of their own thread. */
  private onStored(store: number, body: ByteReader): void {
    const changed = this.stored.take(store, body);
    if (changed === undefined) this.caches.tellAll();
    else for (const [tenant, filters] of changed) this.noteChanges(tenant, filters);
  }

  /** A mqtt thread has told all its routes, or is gone with them. */
  private hasTold(peer: number): void {
    this.told.add(peer);
    if (this.options.shardPeers.every(shard => this.told.has(shard))) this.interest?.told();
  }

  /** The turn has brought all that it will. */
  endTurn(): void {
    this.interest?.flush();
    const { adds, changes } = this;
    if (adds === null && changes.size === 0) return;
    this.changes = new Map();
    this.adds = null;
    if (adds === null) this.caches.tell(changes, -1, null);
    else this.caches.tell(changes, adds.onlyRequester, () => this.settle(adds));
  }

  /** Replies where all nodes know, and the rest as soon as they do. All shards of this one do. */
  private settle(adds: Adds): void {
    const { interest, out } = this;
    const { send } = this.options;
    const waiting: Add[] = [];
    for (const add of adds.requests) {
      if (interest === null || interest.hasSeen(add.need)) out.reply(add.peer, add.callId, add.reply);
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

  /** The other nodes. One that has gone is to have no share in any shared group that a thread remembers. */
  hosts(list: HostList): void {
    const { interest } = this;
    if (interest === null) return;
    const before = [...interest.streams.keys()];
    interest.hosts(list);
    if (before.some(peer => !interest.streams.has(peer))) this.caches.tellAll();
  }

  /** About once a second. */
  tick(): void {
    this.options.cluster?.origin.second();
  }

  /** What stored sessions subscribe to is not told any more: it will be, all of it, by another store. */
  private storeLost(store: number): void {
    if (this.stored.lost(store)) this.caches.tellAll();
  }

  /** An mqtt thread died: its routes go, before what its successor tells. */
  peerLost(peer: number): void {
    const shard = this.options.shardPeers.indexOf(peer);
    if (shard < 0) return this.storeLost(peer);
    this.caches.peerLost(peer);
    this.parked = this.parked.filter(question => question.peer !== peer);
    for (const [tenant, filters] of this.routes.purge(shard)) this.noteChanges(tenant, filters);
    this.hasTold(peer);
  }
}

interface Add {
  readonly peer: number;
  readonly callId: number;
  readonly reply: Buffer;
  /** The announcement that the other nodes must have seen. */
  readonly need: number;
}

/** Changes of one turn, which wait for the same invalidations. */
class Adds {
  /** Monotonic milliseconds, where there are other nodes. */
  readonly sinceMs: number;
  readonly requests: Add[] = [];

  constructor(sinceMs: number) {
    this.sinceMs = sinceMs;
  }

  /** The peer that asked for everything in this turn; -1 if there are several. */
  get onlyRequester(): number {
    const first = this.requests[0]!.peer;
    return this.requests.every(({ peer }) => peer === first) ? first : -1;
  }
}
