import {
  type CounterBlock,
  DROP,
  DROPS,
  MATCH_CACHE_ENTRIES,
  MATCH_CACHE_HITS,
  MATCH_CACHE_MISSES,
  MATCH_INVALIDATIONS,
  ROUTES,
  SHARD_HOPS,
} from '../../base/metrics.js';
import { OP, STATUS } from '../../contract/contract.js';
import { Message } from '../../contract/message.js';
import { SET_BY, writeRetain } from '../../contract/retain.js';
import type { RetainedPrefixes } from '../../contract/retained-prefixes.js';
import { writePackets, writePublish } from '../../contract/shard.js';
import type { EncodedSpans } from '../../contract/spans.js';
import { LevelHashes } from '../../topic/fingerprint.js';
import type { HashKeys } from '../../topic/hash.js';
import { deliver, deliverBurst } from '../dispatch/deliver.js';
import type { DropLog } from '../dispatch/drop-log.js';
import type { Egress } from '../dispatch/egress.js';
import type { Fence } from '../dispatch/fence.js';
import { Inserts } from '../dispatch/inserts.js';
import { QueueGates } from '../dispatch/queue-gates.js';
import { SharedRouter } from '../dispatch/shared-router.js';
import { AckCall, DelayedCall, InsertCall, Qos0RetainCall, RetainCall } from '../dispatch/store-calls.js';
import type { Taps } from '../dispatch/taps.js';
import { BurstParts } from '../message/burst.js';
import type { DeduplicationIds } from '../message/deduplication-ids.js';
import type { DropMonitor } from '../message/drops.js';
import type { Publication } from '../message/publication.js';
import type { Source } from '../message/source.js';
import type { InboxTarget } from '../message/subscriber.js';
import { assertSameTenant, Tenant } from '../message/tenant.js';
import type { Topic } from '../message/topic.js';
import type { Call, Caller } from '../peers/caller.js';
import { STORE_LOSS } from '../peers/store-loss.js';
import type { Links, StorePeers } from '../peers/thread-peers.js';
import { awaitsOtherShards, crossesAsPackets, ForwardCall } from '../publish/forwarded.js';
import type { RetainWillStep } from '../publish/retain-step.js';
import { CacheLease } from './cache-lease.js';
import { LocalRoutes } from './local-routes.js';
import { LocalSubscribers } from './local-subscribers.js';
import { RecentTopics } from './recent-topics.js';
import { RouteCache } from './route-cache.js';
import { ServingStores, type StoreRoute } from './serving-stores.js';
import { ThreadFilters, type ThreadFiltersMemory } from './thread-filters.js';

/**
 * Routes publications. It hands each message to this shard's sessions, other shards and nodes, inboxes, shared groups and the retained store.
 */
export class Router {
  readonly links: Links;
  readonly caller: Caller;
  readonly stores: ServingStores;
  readonly inserts: Inserts;
  readonly counters: CounterBlock;
  private readonly qos0RetainCall: Qos0RetainCall;
  private gateway: number;
  private places: StorePeers;
  readonly routes: LocalRoutes;
  readonly shared: SharedRouter;
  readonly subscribers: LocalSubscribers;
  /** Null in a cluster, and on a node with one mqtt thread. */
  private readonly threadFilters: ThreadFilters | null;
  readonly cache: RouteCache;
  readonly cacheLease: CacheLease;
  private readonly recent: RecentTopics;
  readonly deduplicationIds: DeduplicationIds;
  private readonly parts = new BurstParts();
  readonly wallMs: () => number;
  private readonly keys: HashKeys;
  /** Logs the sessions that lose messages. */
  dropLog: DropLog | null = null;
  monitor: DropMonitor | null = null;
  /** Null unless a bridge or a queue has a tap. */
  taps: Taps | null = null;
  readonly gates = new QueueGates(this);
  /** The sessions of removed bridges, as tenant, U+0000 and client id. Their full queues refuse no publisher. */
  leftovers: ReadonlySet<string> | null = null;
  private readonly tenants = new Map<string, Tenant>();
  private readonly message = new Message();
  /** Persistent members that shared groups chose for the message being dispatched. */
  private readonly chosen: InboxTarget[] = [];
  /** Sends messages to other nodes. Null outside a cluster. */
  egress: Egress | null = null;
  /** Null outside a cluster. */
  fence: Fence | null = null;
  /** Undefined in a cluster. */
  retainedPrefixes: RetainedPrefixes | undefined;
  /** The number of messages that were sent to a store. */
  storeCalls = 0;
  /** The wills that were sent to the retained store and are not dispatched yet. The next flush takes them. */
  readonly undispatchedWills = new Set<RetainWillStep>();

  constructor(
    links: Links,
    caller: Caller,
    counters: CounterBlock,
    keys: HashKeys,
    deduplicationIds: DeduplicationIds,
    wallMs: () => number,
    {
      topicCacheEntriesMax,
      topicCacheBytesMax,
    }: { readonly topicCacheEntriesMax: number; readonly topicCacheBytesMax: number },
    filtersMemory: ThreadFiltersMemory | undefined,
  ) {
    this.wallMs = wallMs;
    this.cacheLease = new CacheLease(caller, links.routesPeer);
    this.links = links;
    this.places = links.places;
    this.gateway = links.gateway ?? links.store;
    this.caller = caller;
    this.stores = new ServingStores(links.store);
    this.inserts = new Inserts(caller, this.stores);
    this.counters = counters;
    this.qos0RetainCall = new Qos0RetainCall(counters);
    this.keys = keys;
    this.deduplicationIds = deduplicationIds;
    this.recent = new RecentTopics(keys);
    // All tables are probed with one pass over a topic. The next two each have half of the memory for results.
    const hashes = new LevelHashes(keys);
    const [entriesMax, bytesMax] = [topicCacheEntriesMax, topicCacheBytesMax / 2];
    const threadFilters = filtersMemory ? new ThreadFilters(filtersMemory, keys, hashes, links) : null;
    this.threadFilters = threadFilters;
    this.cache = new RouteCache({ links, caller, keys, hashes, threadFilters, entriesMax, bytesMax });
    this.subscribers = new LocalSubscribers(keys, hashes, entriesMax, bytesMax, threadFilters);
    this.routes = new LocalRoutes(caller, links, threadFilters);
    this.shared = new SharedRouter(this);
  }

  tenant(name: string): Tenant {
    let tenant = this.tenants.get(name);
    if (tenant === undefined) {
      tenant = new Tenant(name, this.keys);
      tenant.store = this.storeOf(name);
      tenant.retainStore = this.retainStoreOf(name);
      this.tenants.set(name, tenant);
    }
    return tenant;
  }

  /** Frees the state of a tenant that has no session on this shard (tenants/idle-tenants.ts). */
  release(tenant: Tenant): void {
    tenant.isReleased = true;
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
      if (store !== tenant.store)
        for (const previous of [...this.stores.allOf(tenant), tenant.retainStore]) stores.add(previous);
      tenant.store = store;
      tenant.retainStore = this.retainStoreOf(tenant.name);
    }
    for (const store of stores)
      this.caller.giveUp(
        store,
        (_, call) =>
          call instanceof AckCall &&
          !this.stores.isOfTenant(store, call.tenant) &&
          call.tenant.retainStore !== store,
        STORE_LOSS.MOVED,
      );
  }

  get allTenants(): Iterable<Tenant> {
    return this.tenants.values();
  }

  /** Updates the metrics of the routes and their cache. */
  readGauges(): void {
    const { values } = this.counters;
    const { cache } = this;
    values[MATCH_CACHE_HITS] = this.recent.hits + cache.hits;
    values[MATCH_CACHE_MISSES] = cache.misses;
    values[MATCH_CACHE_ENTRIES] = cache.size;
    values[MATCH_INVALIDATIONS] = cache.repeats;
    // The match thread counts the registered routes.
    values[ROUTES] = Math.max(0, this.subscribers.filterCount - this.routes.ordinaryCount);
  }

  /** Returns an object for a topic name. Only a valid name may be routed. */
  topicOf(tenant: Tenant, bytes: Buffer, start: number, end: number): Topic {
    // A released tenant does not learn of a move to another store.
    const current = tenant.isReleased ? this.tenant(tenant.name) : tenant;
    current.isIdle = false;
    return this.recent.get(current, bytes, start, end);
  }

  /** Frees the topics and lists that may keep ended sessions in memory. It is called every few seconds. */
  forgetUnused(): void {
    this.recent.clear();
    this.subscribers.age();
  }

  /** Resends all routes to a new match thread, and drops the table of its predecessor. */
  routesReplaced(): void {
    this.routes.repeatAll(this.allTenants);
    this.cache.reset();
    this.cacheLease.begin();
  }

  // -- dispatch ----------------------------------------------------------------------------------------------

  /** Hands a message to all of its receivers, and counts the awaited replies in `waits`. The topic must be routed. */
  dispatch(publication: Publication, publisher: Source): void {
    const topic = publication.topic!;
    const { hosts, spans, groups } = topic.receivers;
    const only = publication.onlyGroup;
    if (only !== null) {
      const group = groups.find(({ key }) => key === only);
      publication.dispatched = true;
      if (group !== undefined) this.shared.deliver(publication, group, publisher);
      else if (publication.take >= 0) publication.refuse(STATUS.LIMIT);
      // A store keeps its returned message until this node knows whether the group has ended.
      else if (publication.deduplicationId !== 0 && !topic.receivers.hasAllGroups)
        publication.refuse(STATUS.UNAVAILABLE);
      return;
    }
    if (publication.onlyStored !== null) {
      publication.dispatched = true;
      if (publication.onlyStored === 'retained') this.setRetained(publication, publisher);
      else if (publication.isBehind)
        publication.deferredInsert = new DelayedCall(this, publication, publisher);
      else this.insert(new DelayedCall(this, publication, publisher), publication);
      return;
    }
    if (this.taps !== null && !publication.isRemote) this.taps.apply(publication, publisher);
    const isRetained = publication.retain && publication.deduplicationId === 0;
    if (isRetained && this.threadFilters !== null) {
      // A thread that subscribes at this moment either finds the message in the store, or is found by the second look.
      this.setRetained(publication, publisher);
      this.threadFilters.update(topic);
    }
    // The other shards come first, because a local subscriber may take the received packet for itself.
    const { shards, liveShards } = topic.receivers;
    const targets = publication.qos === 0 ? shards : liveShards;
    publication.receivers += shards.length;
    if (targets.length > 0) this.forward(publication, targets, publisher);
    this.deliverLocals(publication, topic, publisher);
    if (publication.isRemote) {
      publication.dispatched = true;
      return;
    }
    if (hosts.length > 0 && !topic.isLocal) this.egress!.forward(publication, publisher);
    // The groups choose first: a QoS 2 message is inserted everywhere, and marked received, in one transaction.
    for (const group of this.taps === null ? groups : this.taps.servedGroups(topic, publisher))
      this.shared.deliver(publication, group, publisher);
    publication.dispatched = true;
    if (isRetained && this.threadFilters === null) this.setRetained(publication, publisher);
    // A marked message is never published again, so its insert waits until it is retained and transient receivers have
    // it. A retained will is queued only once the retained store has found that it is not superseded.
    const isFenced = publication.isWill && publication.stamp !== null;
    const isDeferred =
      publication.isBehind ||
      ((publication.markAttachment !== 0 || (isFenced && publication.deduplicationId === 0)) &&
        publication.waits > 0);
    const isRepeatedLater = isFenced && publication.failure === STATUS.NO_QUORUM;
    if (publication.qos > 0 && !topic.isReserved && !isRepeatedLater)
      this.insertAll(publication, topic.tenant, spans, publisher, isDeferred);
    if (publication.receivers === 0 && !topic.isReserved && spans === null) {
      this.counters.values[DROPS + DROP.NO_RECEIVER]! += publication.count;
      this.monitor?.droppedFrom(publisher, publication, 'no_receiver');
    }
  }

  /** Delivers a message to the sessions of this shard. */
  deliverLocals(publication: Publication, topic: Topic, publisher: Source | null): void {
    const { subscriptions, deniedReaders, deniedLiveReaders } = this.subscribers.of(topic);
    publication.receivers += subscriptions.length + deniedReaders;
    if (publication.deduplicationId !== 0 && this.deduplicationIds.isRepeated(publication.deduplicationId))
      return;
    if (deniedReaders > 0)
      this.counters.values[DROPS + DROP.READ_DENIED]! +=
        publication.count * (publication.qos === 0 ? deniedReaders : deniedLiveReaders);
    if (publication.count === 1) deliver(publication, subscriptions, publisher);
    else deliverBurst(publication, subscriptions, publisher, this.parts);
  }

  private forward(publication: Publication, shards: readonly number[], publisher: Source): void {
    const { caller } = this;
    const { tenant } = publication.topic!;
    const call = awaitsOtherShards(publication, publisher, caller)
      ? new ForwardCall(publication, publisher)
      : null;
    if (call !== null) publication.waits += shards.length;
    if (crossesAsPackets(publication))
      writePackets(caller.begin(OP.SHARD_PACKETS, call), tenant.name, publication);
    else
      writePublish(
        caller.begin(OP.SHARD_PUBLISH, call),
        tenant.name,
        publication.toMessage(this.message),
        publication.deduplicationId,
      );
    for (let i = 0; i < shards.length; i++) {
      if (i > 0) caller.repeat(call);
      caller.send(shards[i]!);
    }
    this.counters.values[SHARD_HOPS]! += shards.length * publication.count;
  }

  /** Inserts a message for the stored sessions that subscribe to its topic or were chosen by shared groups. */
  private insertAll(
    publication: Publication,
    tenant: Tenant,
    spans: EncodedSpans | null,
    publisher: Source,
    isDeferred: boolean,
  ): void {
    const mark = publication.markAttachment;
    const { chosen } = this;
    if (spans === null && mark === 0 && chosen.length === 0) return;
    assertSameTenant(publication.topic!.tenant, tenant);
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

  /** Inserts a message into one inbox, for a shared group or a tap. */
  insertOne(
    publication: Publication,
    publisher: Source,
    target: InboxTarget,
    route = publisher.storeRoute,
  ): void {
    const call = new InsertCall(this, publication, publisher, 0, null).add(target);
    call.route = route;
    this.insert(call, publication);
  }

  /** Inserts a retained message into the inboxes of sessions that have subscribed. */
  insertFor(
    publication: Publication,
    publisher: Source,
    targets: readonly InboxTarget[],
    route: StoreRoute,
  ): void {
    const call = new InsertCall(this, publication, publisher, 0, null);
    call.targets = targets;
    call.route = route;
    this.insert(call, publication);
  }

  sendInsert(publication: Publication, call: InsertCall): void {
    this.storeCalls++;
    this.inserts.send(publication, call);
  }

  private setRetained(publication: Publication, publisher: Source): void {
    if (!publication.isWill) publication.stamp = publisher.stampFor?.(publication.topicBytes) ?? null;
    else if (publication.stamp !== null) return this.fence!.retainWill(publication, publisher);
    if (publication.qos === 0 && publisher.insistsOnRetain !== true)
      return this.sendRetained(
        publication,
        publication.stamp === null ? this.qos0RetainCall : new Qos0RetainCall(this.counters, publisher),
      );
    publication.waits++;
    new RetainCall(this, publication, publisher).send();
  }

  sendRetained(publication: Publication, call: Call, setBy: number = SET_BY.CLIENT): void {
    const { stamp } = publication;
    const { name, retainStore, account } = publication.topic!.tenant;
    const message = publication.toMessage(this.message);
    message.origin = null;
    if (message.payload.length > 0) this.retainedPrefixes?.add(name, message.topic);
    writeRetain(
      this.caller.begin(OP.RETAIN_SET, call),
      name,
      message,
      publication.deduplicationId,
      account?.policy.quotas,
      stamp === null ? undefined : { stamp, setBy, sentMs: this.wallMs() },
    );
    // The store must get this before this turn's other frames: a confirmed change of routes may trigger a retained lookup.
    this.caller.sendAhead(retainStore);
    this.storeCalls++;
  }
}
