import type { ByteReader } from '../../base/bytes.js';
import {
  type CounterBlock,
  DROP,
  DROPS,
  MATCH_CACHE_ENTRIES,
  MATCH_CACHE_HITS,
  MATCH_CACHE_MISSES,
  MATCH_INVALIDATIONS,
  SHARD_HOPS,
} from '../../base/metrics.js';
import { OP, STATUS } from '../../contract/contract.js';
import { HOST_PEER } from '../../contract/hosts.js';
import { WAITS } from '../../contract/inbox.js';
import { writeAddressees, writeInsert } from '../../contract/inbox-messages.js';
import { WANTS } from '../../contract/interest.js';
import { Message } from '../../contract/message.js';
import { writeRetain } from '../../contract/retain.js';
import {
  type HostRoute,
  type Route,
  readMatchedHosts,
  readMatchedRoutes,
  STORE_HOST,
  writeMatch,
} from '../../contract/routes.js';
import { writePackets, writePublish } from '../../contract/shard.js';
import { hasInsertSpans, WHOLE_TENANT, writeInsertSpans } from '../../contract/spans.js';
import type { HashKeys } from '../../topic/hash.js';
import { groupKey } from '../../topic/topic.js';
import { withoutDeniedReaders } from '../auth/denied-readers.js';
import type { ShardMonitor } from '../monitor/shard-monitor.js';
import type { Limits } from '../mqtt.js';
import { type Call, type Caller, callback } from '../peers/caller.js';
import type { Egress } from '../peers/egress.js';
import { awaitsOtherShards, ForwardCall } from '../peers/forwarded.js';
import type { Links, StorePeers } from '../peers/thread-peers.js';
import { BURST_BYTES_MAX, BurstParts, isPlain } from '../publish/burst.js';
import type { Publication } from '../publish/publication.js';
import type { Publisher, Source } from '../publish/publisher.js';
import { AckCall, InsertCall, Qos0RetainCall, RetainCall } from '../publish/store-calls.js';
import type { DropLog } from '../session/drop-log.js';
import type { WillNumbers } from '../session/will.js';
import { HostTarget, type InboxTarget, type Subscription, Tenant, Topic } from '../tenant.js';
import { CacheLease } from './cache-lease.js';
import { deliver, deliverBurst, onePerCopy } from './deliver.js';
import { LocalRoutes } from './local-routes.js';
import { TopicGroup } from './shared-group.js';
import { SharedRouter } from './shared-router.js';

/**
 * Routes publications. It asks the match thread for a topic's receivers and caches the reply. It then hands each
 * message to this shard's sessions, other shards and nodes, inboxes, shared groups and the retained store.
 */
export class Router {
  readonly links: Links;
  readonly caller: Caller;
  readonly counters: CounterBlock;
  private readonly qos0RetainCall: Qos0RetainCall;
  private gateway: number;
  private places: StorePeers;
  readonly routes: LocalRoutes;
  readonly shared: SharedRouter;
  readonly cacheLease: CacheLease;
  readonly wills: WillNumbers;
  private readonly parts = new BurstParts();
  readonly wallMs: () => number;
  private readonly keys: HashKeys;
  private readonly cacheEntriesMax: number;
  /** Logs the sessions that lose messages. */
  dropLog: DropLog | null = null;
  monitor: ShardMonitor | null = null;
  private readonly cacheBytesMax: number;
  /** The memory that the cached topics of all tenants take. */
  private readonly cacheCost = { bytes: 0 };
  private readonly tenants = new Map<string, Tenant>();
  /** The cache hits and misses of the tenants that were released. */
  private readonly released = { hits: 0, misses: 0 };
  private readonly message = new Message();
  private readonly found: Subscription[] = [];
  private readonly stale: Topic[] = [];
  /** Persistent members that shared groups chose for the message being dispatched. */
  private readonly chosen: InboxTarget[] = [];
  /** Sends messages to other nodes. Null outside a cluster. */
  egress: Egress | null = null;
  /** The number of messages that were sent to a store. */
  storeCalls = 0;
  private groupsMade = 0;

  constructor(
    links: Links,
    caller: Caller,
    counters: CounterBlock,
    keys: HashKeys,
    wills: WillNumbers,
    wallMs: () => number,
    { topicCacheEntriesMax, topicCacheBytesMax }: Pick<Limits, 'topicCacheEntriesMax' | 'topicCacheBytesMax'>,
  ) {
    this.wallMs = wallMs;
    this.cacheLease = new CacheLease(caller, links.routesPeer);
    this.links = links;
    this.places = links.places;
    this.gateway = links.gateway ?? links.store;
    this.caller = caller;
    this.counters = counters;
    this.qos0RetainCall = new Qos0RetainCall(counters);
    this.keys = keys;
    this.wills = wills;
    this.cacheEntriesMax = topicCacheEntriesMax;
    this.cacheBytesMax = topicCacheBytesMax;
    this.routes = new LocalRoutes(caller, links.routesPeer, links.shard);
    this.shared = new SharedRouter(this);
  }

  tenant(name: string): Tenant {
    let tenant = this.tenants.get(name);
    if (tenant === undefined) {
      tenant = new Tenant(name, this.keys, this.cacheEntriesMax, this.cacheCost);
      tenant.store = this.storeOf(name);
      tenant.retainStore = this.retainStoreOf(name);
      this.tenants.set(name, tenant);
    }
    return tenant;
  }

  findTenant(name: string): Tenant | undefined {
    return this.tenants.get(name);
  }

  /** Frees the state of a tenant that has no session on this shard (tenants/idle-tenants.ts). */
  release(tenant: Tenant): void {
    tenant.isReleased = true;
    for (const topic of tenant.topics.clear()) this.forget(topic);
    this.released.hits += tenant.topics.hits;
    this.released.misses += tenant.topics.misses;
    this.tenants.delete(tenant.name);
  }

  /** Returns the store thread that serves a tenant's sessions to this shard. */
  storeOf(name: string): number {
    const store = this.retainStoreOf(name);
    return store === this.links.store ? this.gateway : store;
  }

  retainStoreOf(name: string): number {
    return this.places.get(name) ?? this.links.store;
  }

  /** Sets the store thread for the sessions of the default group, before the shard has clients. */
  setGateway(peer: number): void {
    this.gateway = peer;
    for (const tenant of this.tenants.values()) tenant.store = this.storeOf(tenant.name);
  }

  /**
   * Applies a new assignment of tenants to store threads. Pending calls to a tenant's previous store end in `onLost`.
   */
  onTenantsMoved(places: StorePeers): void {
    this.places = places;
    const stores = new Set<number>();
    for (const tenant of this.tenants.values()) {
      const store = this.storeOf(tenant.name);
      if (store !== tenant.store) stores.add(tenant.store).add(tenant.retainStore);
      tenant.store = store;
      tenant.retainStore = this.retainStoreOf(tenant.name);
    }
    for (const store of stores)
      this.caller.giveUp(
        store,
        (_, call) =>
          call instanceof AckCall && call.tenant.store !== store && call.tenant.retainStore !== store,
      );
  }

  get allTenants(): Iterable<Tenant> {
    return this.tenants.values();
  }

  /** Updates the metrics of the topic cache. */
  readGauges(): void {
    const { values } = this.counters;
    let { hits, misses } = this.released;
    let entries = 0;
    for (const { topics } of this.tenants.values()) {
      hits += topics.hits;
      misses += topics.misses;
      entries += topics.size;
    }
    values[MATCH_CACHE_HITS] = hits;
    values[MATCH_CACHE_MISSES] = misses;
    values[MATCH_CACHE_ENTRIES] = entries;
  }

  /** Returns the topic's cache entry, creating it if necessary. The bytes must be a valid topic name. */
  topicOf(tenant: Tenant, bytes: Buffer, start: number, end: number): Topic {
    const found = tenant.topics.find(bytes, start, end);
    if (found !== undefined) return found;
    // No invalidation reaches a released tenant, so its cache must stay empty.
    if (tenant.isReleased) return this.topicOf(this.tenant(tenant.name), bytes, start, end);
    const topic = new Topic(tenant, bytes.toString('utf8', start, end));
    const evicted = tenant.topics.insert(bytes, start, end, topic);
    if (evicted !== undefined) this.forget(evicted);
    tenant.cache.add(topic);
    this.trim(topic);
    return topic;
  }

  /** Clears the receivers of an evicted topic, because invalidations no longer reach it. */
  private forget(topic: Topic): void {
    topic.routed = topic.resolved = false;
    topic.tenant.cache.remove(topic);
  }

  /**
   * Evicts topics from the tenant with the largest cache until all caches fit into `topicCacheBytesMax`. The memory of
   * `topic` itself is not counted, because it is needed now.
   */
  private trim(topic: Topic): void {
    const { cacheCost, cacheBytesMax } = this;
    const needed = topic.tenant.cache.bytesNeededBy(topic);
    while (cacheCost.bytes - needed > cacheBytesMax) {
      let largest = topic.tenant;
      let most = largest.cache.bytes - needed;
      for (const tenant of this.tenants.values()) {
        if (tenant === topic.tenant || tenant.cache.bytes <= most) continue;
        largest = tenant;
        most = tenant.cache.bytes;
      }
      const enough = cacheBytesMax - cacheBytesMax / 64;
      for (let n = 0; n < EVICTIONS_AT_ONCE && cacheCost.bytes - needed > enough; n++) {
        if (largest.topics.size === (largest === topic.tenant ? 1 : 0)) return;
        this.forget(largest.topics.evict(topic));
      }
    }
  }

  // -- finding receivers -------------------------------------------------------------------------------------

  /** Asks the match thread for the topic's receivers, and advances `publisher` when they are known. */
  match(topic: Topic, publisher: Publisher): void {
    if (!topic.waiting.includes(publisher)) topic.waiting.push(publisher);
    if (topic.matching) return;
    topic.matching = true;
    this.askRoutes(topic);
  }

  private askRoutes(topic: Topic): void {
    const call = callback(
      (status, body) => this.onMatched(topic, status, body),
      () => this.askRoutes(topic),
    );
    writeMatch(this.caller.begin(OP.ROUTES_MATCH, call), topic.tenant.name, topic.name);
    this.caller.send(this.links.routesPeer);
  }

  private onMatched(topic: Topic, status: number, body: ByteReader): void {
    topic.matching = false;
    const { cache } = topic.tenant;
    const { bytes, position: start, end } = body;
    cache.dropAnswer(topic);
    if (!cache.shareAnswer(topic, bytes, start, end)) {
      const routes = status === STATUS.OK ? readMatchedRoutes(body) : [];
      this.setRoutes(topic, routes, readMatchedHosts(body));
      cache.keepAnswer(topic, bytes, start, end);
      if (topic.slot >= 0) this.trim(topic);
    }
    topic.routed = true;
    for (const publisher of topic.waiting.splice(0)) publisher.advance();
    if (topic.slot < 0) topic.routed = false; // The topic was evicted meanwhile.
  }

  /** Stores the matched routes in a topic, whose lists of receivers must be empty. */
  private setRoutes(topic: Topic, routes: readonly Route[], hosts: readonly HostRoute[]): void {
    const shards: number[] = [];
    const groups = new Map<string, TopicGroup>();
    for (const route of routes) {
      const peer = this.links.shards[route.shard]!;
      if (route.group !== '') this.groupOf(groups, route).add(peer, route.members);
      else if (route.shard !== this.links.shard && !shards.includes(peer)) shards.push(peer);
    }
    const targets: HostTarget[] = [];
    for (const route of hosts) {
      const { host, group, wants } = route;
      if (host === STORE_HOST)
        (group === '' ? topic : this.groupOf(groups, route)).spans = route.spans ?? WHOLE_TENANT;
      else if (group !== '') this.groupOf(groups, route).addHost(HOST_PEER + host, route);
      else if ((wants & ~WANTS.STORED) !== 0) targets.push(new HostTarget(HOST_PEER + host, wants));
    }
    if (targets.length > 0) topic.hosts = targets;
    if (shards.length > 0) topic.shards = shards;
    if (groups.size > 0) topic.groups = [...groups.values()];
  }

  private groupOf(
    groups: Map<string, TopicGroup>,
    { group: name, ordered, filter }: Pick<Route, 'group' | 'ordered' | 'filter'>,
  ): TopicGroup {
    const key = groupKey(name, ordered, filter);
    let group = groups.get(key);
    if (group === undefined) groups.set(key, (group = new TopicGroup(key, ordered, this.groupsMade++)));
    return group;
  }

  /** Empties the topic cache, so that every topic is matched again. */
  invalidateAll(): void {
    for (const tenant of this.tenants.values()) {
      this.invalidate(tenant, '#');
      // `#` does not match topics that begin with `$`, so the table is cleared as well.
      for (const topic of tenant.topics.clear()) this.forget(topic);
    }
  }

  /** Invalidates the cached receivers of the topics that `filter` matches, after a route has changed anywhere. */
  invalidate(tenant: Tenant, filter: string): void {
    const { stale } = this;
    tenant.topics.collect(filter, stale);
    const { cache } = tenant;
    for (const topic of stale) {
      topic.routed = topic.resolved = false;
      cache.dropAnswer(topic);
      cache.dropLocals(topic);
    }
    this.counters.values[MATCH_INVALIDATIONS]! += stale.length;
    stale.length = 0;
  }

  /**
   * Invalidates the local subscribers of the topics that `filter` matches, after a subscription on this shard has
   * changed.
   */
  invalidateLocals(tenant: Tenant, filter: string): void {
    const { stale } = this;
    tenant.topics.collect(filter, stale);
    for (const topic of stale) {
      topic.resolved = false;
      tenant.cache.dropLocals(topic);
    }
    stale.length = 0;
  }

  /** Resends all routes to a new match thread, and empties the cache, which may have missed invalidations. */
  routesReplaced(): void {
    this.routes.repeatAll(this.allTenants);
    this.invalidateAll();
    this.cacheLease.begin();
  }

  private resolve(topic: Topic): void {
    const { found } = this;
    topic.tenant.index.matchBytes(topic.topicBytes, 0, topic.topicBytes.length, found);
    const readable = withoutDeniedReaders(topic, found);
    const { cache } = topic.tenant;
    cache.dropLocals(topic);
    if (!cache.shareLocals(topic, readable)) {
      topic.localSubscribers = onePerCopy(readable);
      cache.keepLocals(topic, readable);
      if (topic.slot >= 0) this.trim(topic);
    }
    topic.resolved = topic.slot >= 0;
    found.length = 0;
  }

  // -- dispatch ----------------------------------------------------------------------------------------------

  /** Hands a message to all of its receivers, and counts the awaited replies in `waits`. The topic must be routed. */
  dispatch(publication: Publication, publisher: Source): void {
    const topic = publication.topic!;
    const only = publication.onlyGroup;
    if (only !== null) {
      const group = topic.groups.find(({ key }) => key === only);
      publication.dispatched = true;
      if (group !== undefined) this.shared.deliver(publication, group, publisher);
      else if (publication.isRemote) publication.refuse(STATUS.LIMIT);
      return;
    }
    if (publication.onlyRetained) {
      publication.dispatched = true;
      this.setRetained(publication, publisher);
      return;
    }
    this.deliverLocals(publication, topic, publisher);
    if (topic.shards.length > 0) this.forward(publication, topic, publisher);
    if (publication.isRemote) {
      publication.dispatched = true;
      return;
    }
    if (topic.hosts.length > 0 && !topic.isLocal) this.egress!.forward(publication, publisher);
    // The groups choose first: a QoS 2 message is inserted everywhere, and marked received, in one transaction.
    for (const group of topic.groups) this.shared.deliver(publication, group, publisher);
    publication.dispatched = true;
    if (publication.retain && publication.willNumber === 0) this.setRetained(publication, publisher);
    // A marked message is never published again, so its insert waits until it is retained and transient receivers have
    // it.
    const isDeferred = publication.isBehind || (publication.markAttachment !== 0 && publication.waits > 0);
    if (publication.qos > 0 && !topic.isReserved) this.insertAll(publication, topic, publisher, isDeferred);
    if (publication.receivers === 0 && !topic.isReserved && topic.spans === null) {
      this.counters.values[DROPS + DROP.NO_RECEIVER]! += publication.count;
      this.monitor?.droppedFrom(publisher, publication, 'no_receiver');
    }
  }

  /** Delivers a message to the sessions of this shard. */
  deliverLocals(publication: Publication, topic: Topic, publisher: Source | null): void {
    if (!topic.resolved) this.resolve(topic);
    publication.receivers += topic.localSubscribers.length + topic.deniedReaders;
    if (publication.willNumber !== 0 && this.wills.isRepeated(publication.willNumber)) return;
    if (topic.deniedReaders > 0)
      this.counters.values[DROPS + DROP.READ_DENIED]! +=
        publication.count * (publication.qos === 0 ? topic.deniedReaders : topic.deniedLiveReaders);
    if (publication.count === 1) deliver(publication, topic.localSubscribers, publisher);
    else deliverBurst(publication, topic.localSubscribers, publisher, this.parts);
  }

  private forward(publication: Publication, topic: Topic, publisher: Source): void {
    const { caller } = this;
    const { shards, tenant } = topic;
    const { qos, passStart, passEnd, willNumber } = publication;
    const call = awaitsOtherShards(publication, publisher) ? new ForwardCall(publication, publisher) : null;
    if (call !== null) publication.waits += shards.length;
    if (qos === 0 && isPlain(publication) && passEnd - passStart <= BURST_BYTES_MAX)
      writePackets(caller.begin(OP.SHARD_PACKETS, null), tenant.name, publication);
    else
      writePublish(
        caller.begin(OP.SHARD_PUBLISH, call),
        tenant.name,
        publication.toMessage(this.message),
        willNumber,
      );
    for (let i = 0; i < shards.length; i++) {
      if (i > 0) caller.repeat(call);
      caller.send(shards[i]!);
    }
    publication.receivers += topic.shards.length;
    this.counters.values[SHARD_HOPS]! += topic.shards.length * publication.count;
  }

  /** Inserts a message for the stored sessions that subscribe to its topic or were chosen by shared groups. */
  private insertAll(
    publication: Publication,
    { spans }: Topic,
    publisher: Source,
    isDeferred: boolean,
  ): void {
    const mark = publication.markAttachment;
    const { chosen } = this;
    if (spans === null && mark === 0 && chosen.length === 0) return;
    const call = new InsertCall(this, publication, publisher, mark, spans);
    while (chosen.length > 0) call.add(chosen.shift()!);
    if (isDeferred) publication.deferredInsert = call;
    else this.insert(call, publication);
  }

  private insert(call: InsertCall, publication: Publication): void {
    publication.waits++;
    call.send();
  }

  /**
   * Inserts a message for the persistent member that a shared group chose, within the message's main insert if
   * possible.
   */
  insertShared(publication: Publication, publisher: Source, target: InboxTarget): void {
    if (publication.markAttachment !== 0 && !publication.dispatched) this.chosen.push(target);
    else if (publication.deferredInsert !== null) publication.deferredInsert.add(target);
    else this.insertOne(publication, publisher, target);
  }

  /** Sends a deferred insert, now that the replies that had to precede it have arrived. */
  insertDeferred(publication: Publication, call: InsertCall): void {
    const { failure } = publication;
    publication.deferredInsert = null;
    // A failure STATUS closes the connection, and the client resends the message, so nothing is inserted then.
    if (failure === 0 || failure >= 0x80) this.insert(call, publication);
    else call.drop();
  }

  /** Inserts a message into one inbox, for a shared group or as a retained message. */
  insertOne(publication: Publication, publisher: Source, target: InboxTarget): void {
    this.insert(new InsertCall(this, publication, publisher, 0, null).add(target), publication);
  }

  sendInsert(publication: Publication, call: InsertCall): void {
    const { mark, source: attachment, spans, targets, sourceName } = call;
    const writer = this.caller.begin(OP.INBOX_INSERT, call);
    const packetId = mark === 0 ? 0 : publication.packetId;
    const { name, store } = publication.topic!.tenant;
    writeInsert(
      writer,
      name,
      attachment,
      packetId,
      sourceName,
      spans !== null,
      publication.toMessage(this.message),
    );
    const hasSpans = hasInsertSpans(spans ?? WHOLE_TENANT, targets);
    if (!call.waits || hasSpans || targets.length > 0)
      writeAddressees(writer, targets, publication.willNumber, hasSpans);
    if (hasSpans) writeInsertSpans(writer, spans ?? WHOLE_TENANT, targets);
    if (call.waits) writer.u8(WAITS);
    this.storeCalls++;
    this.caller.send(store);
  }

  private setRetained(publication: Publication, publisher: Source): void {
    if (publication.qos === 0 && publisher.insistsOnRetain !== true)
      return this.sendRetained(publication, this.qos0RetainCall);
    publication.waits++;
    new RetainCall(this, publication, publisher).send();
  }

  sendRetained(publication: Publication, call: Call): void {
    const { name, retainStore, account } = publication.topic!.tenant;
    writeRetain(
      this.caller.begin(OP.RETAIN_SET, call),
      name,
      publication.toMessage(this.message),
      publication.willNumber,
      account?.policy.quotas,
    );
    // The store must get this before this turn's other frames: a confirmed invalidation may trigger a retained lookup.
    this.caller.sendAhead(retainStore);
    this.storeCalls++;
  }
}

/** The number of topics that are evicted before the tenant with the largest cache is determined again. */
const EVICTIONS_AT_ONCE = 64;
