import { Dispatcher } from '../../../../src/broker/mqtt/dispatch/dispatcher.js';
import { DeduplicationIds } from '../../../../src/broker/mqtt/message/deduplication-ids.js';
import { Publication } from '../../../../src/broker/mqtt/message/publication.js';
import type { Receivers } from '../../../../src/broker/mqtt/message/receivers.js';
import type { Source } from '../../../../src/broker/mqtt/message/source.js';
import type { Tenant } from '../../../../src/broker/mqtt/message/tenant.js';
import { Caller } from '../../../../src/broker/mqtt/peers/caller.js';
import type { Links } from '../../../../src/broker/mqtt/peers/thread-peers.js';
import { Publisher } from '../../../../src/broker/mqtt/publish/publisher.js';
import { Router } from '../../../../src/broker/mqtt/routing/router.js';
import { MemoryLedger } from '../../../../src/broker/mqtt/thread/memory-ledger.js';
import { ByteReader } from '../../../../src/common/base/bytes.js';
import { CounterBlock } from '../../../../src/common/base/metrics.js';
import { OP } from '../../../../src/common/contract/contract.js';
import { HOST_PEER } from '../../../../src/common/contract/hosts.js';
import { WANTS } from '../../../../src/common/contract/interest.js';
import type { SimMatch } from './match-thread.js';
import type { SimNode } from './node.js';
import type { SimThread } from './thread.js';

/** The peer number by which an mqtt thread addresses the match thread. */
export const ROUTES_PEER = 0;
const TICK_MS = 100;
const LIMITS = { topicCacheEntriesMax: 64, topicCacheBytesMax: 2 ** 26 };
const COUNTERS = new CounterBlock();

/**
 * Returns a filter that matches only this topic among those of a scenario. A number in the second level decides which
 * later levels are wildcards, so that there are more shapes than a table takes.
 */
function filterOf(topic: string): string {
  const levels = topic.split('/');
  const pattern = levels[0] === 't' ? Number(levels[1]) : 0;
  const filter = levels.map((level, at) => (at > 1 && (pattern >> (at - 1)) & 1 ? '+' : level)).join('/');
  return pattern & 1 ? `${filter}/#` : filter;
}

/** A message that somebody has published. */
export interface Published {
  readonly topic: string;
  readonly sentMs: number;
  /** The world's time at which the mqtt thread read the message. */
  readMs: number;
}

/** A client that publishes one message. */
class SimPublisher extends Publisher {
  readonly published: Published;

  constructor(dispatcher: Dispatcher, published: Published) {
    super(dispatcher);
    this.published = published;
  }

  protected acknowledge(): void {}
}

/** The product's dispatcher, changed to report the receivers of a message instead of sending it. */
class SimDispatcher extends Dispatcher {
  dispatched: (publication: Publication, publisher: SimPublisher) => void = () => undefined;

  override dispatch(publication: Publication, publisher: Source): void {
    this.dispatched(publication, publisher as SimPublisher);
  }
}

/** One incarnation of an mqtt thread, with the product's router and publishers but without sessions. */
export class SimMqtt {
  readonly thread: SimThread;
  readonly peer: number;
  private readonly node: SimNode;
  private readonly caller: Caller;
  private readonly router: Router;
  private readonly dispatcher: SimDispatcher;
  private readonly tenant: Tenant;
  private match: SimMatch;
  /** Frames from a match thread that this thread does not know yet. */
  private early: { readonly from: SimMatch; readonly frame: Buffer }[] = [];

  constructor(node: SimNode, thread: SimThread, peer: number, match: SimMatch) {
    this.node = node;
    this.match = match;
    this.thread = thread;
    this.peer = peer;
    const wire = {
      send: (_: number, bytes: Uint8Array, start: number, end: number) => {
        node.toMatch(this.match, this, Buffer.from(bytes.subarray(start, end)));
        return true;
      },
      congested: false,
    };
    this.caller = new Caller(wire, node.random.u32() >>> 1);
    const links: Links = {
      node: `${node.id}`,
      shard: peer - 1,
      shards: node.shardPeers,
      main: -1,
      routesPeer: ROUTES_PEER,
      store: -1,
      places: new Map(),
    };
    const deduplicationIds = new DeduplicationIds(node.random.fork('wills'));
    this.router = new Router({
      links,
      caller: this.caller,
      counters: COUNTERS,
      keys: node.keys,
      limits: LIMITS,
    });
    this.dispatcher = new SimDispatcher({
      router: this.router,
      ledger: new MemoryLedger(COUNTERS),
      deduplicationIds,
      clusterMs: thread.nowMs,
    });
    this.dispatcher.dispatched = (publication, publisher) => this.dispatched(publication, publisher);
    this.tenant = this.router.tenant('acme');
    const { cacheLease } = this.router;
    cacheLease.watch(thread.nowMs);
    thread.every(TICK_MS, () => cacheLease.check(thread.nowMs()));
  }

  take(from: SimMatch, frame: Buffer): void {
    if (from === this.match) this.onFrame(frame);
    else this.early.push({ from, frame });
  }

  private onFrame(frame: Buffer): void {
    if (frame[0] === OP.REPLY) return this.caller.onReply(ROUTES_PEER, frame, 1, frame.length);
    const reader = new ByteReader(frame, 1);
    this.router.cache.onChanged(reader.u32(), reader);
  }

  /** Handles the replacement of the match thread. */
  matchLost(match: SimMatch): void {
    this.match = match;
    this.router.routesReplaced();
    this.caller.peerLost(ROUTES_PEER);
    for (const { from, frame } of this.early.splice(0)) if (from === match) this.onFrame(frame);
  }

  /** Subscribes to a filter that matches the topic. */
  subscribe(topic: string, done: () => void): void {
    const change = this.router.routes.change(this.tenant, done);
    change.addSubscription(filterOf(topic), '', false, WANTS.LIVE | WANTS.QUEUED);
    change.commit();
    this.router.routes.flush();
  }

  unsubscribe(topic: string): void {
    this.router.routes.removeSubscription(this.tenant, filterOf(topic), '', false);
    this.router.routes.flush();
  }

  /** Handles a message that was read from a client's socket. */
  publish(published: Published): void {
    const { router, tenant, node } = this;
    router.cacheLease.check(this.thread.nowMs());
    published.readMs = node.world.time.nowMs;
    const bytes = Buffer.from(published.topic);
    const publication = new Publication();
    publication.topic = router.topicOf(tenant, bytes, 0, bytes.length);
    new SimPublisher(this.dispatcher, published).submit(publication);
  }

  /** Returns the receivers that this thread knows for a topic without asking. */
  knownReceivers(name: string): Receivers | undefined {
    const topic = this.router.topicOf(this.tenant, Buffer.from(name), 0, name.length);
    return this.router.cache.isRouted(topic) ? topic.receivers : undefined;
  }

  private dispatched({ topic }: Publication, { published }: SimPublisher): void {
    const { receivers } = topic!;
    const hosts = new Set(receivers.hosts.map(({ peer }) => peer - HOST_PEER));
    const shards = new Set(receivers.shards.map(peer => peer - 1));
    if (this.tenant.routes.has(filterOf(published.topic))) shards.add(this.peer - 1);
    this.node.world.ranges?.dispatched(this.node, published, receivers.spans);
    this.node.world.dispatched(this.node, this, published, hosts, shards);
  }
}
