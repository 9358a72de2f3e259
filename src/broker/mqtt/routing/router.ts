import {
  type CounterBlock,
  MATCH_CACHE_ENTRIES,
  MATCH_CACHE_HITS,
  MATCH_CACHE_MISSES,
  MATCH_INVALIDATIONS,
  ROUTES,
} from '../../../common/base/metrics.js';
import type { RetainedPrefixes } from '../../../common/contract/retained-prefixes.js';
import { LevelHashes } from '../../../common/topic/fingerprint.js';
import type { HashKeys } from '../../../common/topic/hash.js';
import type { Publication } from '../message/publication.js';
import { Tenant } from '../message/tenant.js';
import type { Topic, Waiter } from '../message/topic.js';
import type { Caller } from '../peers/caller.js';
import type { Links, StorePeers } from '../peers/thread-peers.js';
import { CacheLease } from './cache-lease.js';
import { LocalRoutes } from './local-routes.js';
import { LocalSubscribers } from './local-subscribers.js';
import { RecentTopics } from './recent-topics.js';
import { RouteCache } from './route-cache.js';
import { SameReceivers } from './same-receivers.js';
import { ServingStores } from './serving-stores.js';
import { ThreadFilters, type ThreadFiltersMemory } from './thread-filters.js';

export interface RouterOptions {
  readonly links: Links;
  readonly caller: Caller;
  readonly counters: CounterBlock;
  readonly keys: HashKeys;
  readonly limits: { readonly topicCacheEntriesMax: number; readonly topicCacheBytesMax: number };
  readonly threadFilters?: ThreadFiltersMemory | undefined;
  readonly retainedPrefixes?: RetainedPrefixes | undefined;
}

/** Holds the tenants and topics of one thread, and finds the receivers of a topic and the stores of a tenant. */
export class Router {
  readonly links: Links;
  readonly caller: Caller;
  readonly counters: CounterBlock;
  readonly stores: ServingStores;
  readonly routes: LocalRoutes;
  readonly subscribers: LocalSubscribers;
  readonly cache: RouteCache;
  readonly cacheLease: CacheLease;
  readonly sameReceivers: SameReceivers;
  /** Null in a cluster, and on a node with one mqtt thread. */
  readonly threadFilters: ThreadFilters | null;
  /** Undefined on a node with several store groups. */
  readonly retainedPrefixes: RetainedPrefixes | undefined;
  private readonly keys: HashKeys;
  private readonly recent: RecentTopics;
  private readonly tenants = new Map<string, Tenant>();
  private gateway: number;
  private places: StorePeers;

  constructor({
    links,
    caller,
    counters,
    keys,
    limits,
    threadFilters: memory,
    retainedPrefixes,
  }: RouterOptions) {
    this.links = links;
    this.caller = caller;
    this.counters = counters;
    this.keys = keys;
    this.retainedPrefixes = retainedPrefixes;
    this.places = links.places;
    this.gateway = links.gateway ?? links.store;
    this.stores = new ServingStores(links.store);
    this.recent = new RecentTopics(keys);
    this.cacheLease = new CacheLease(caller, links.routesPeer);
    // The tables share `hashes`, so that one pass over a topic serves all of them.
    const hashes = new LevelHashes(keys);
    const threadFilters = memory ? new ThreadFilters(memory, keys, hashes, links) : null;
    this.threadFilters = threadFilters;
    // The cache and the subscribers each have half of the memory for results.
    const [entriesMax, bytesMax] = [limits.topicCacheEntriesMax, limits.topicCacheBytesMax / 2];
    this.cache = new RouteCache({ links, caller, keys, hashes, threadFilters, entriesMax, bytesMax });
    this.subscribers = new LocalSubscribers(keys, hashes, entriesMax, bytesMax, threadFilters);
    this.routes = new LocalRoutes(caller, links, threadFilters);
    this.sameReceivers = new SameReceivers(this, keys);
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

  /** Applies a new assignment of tenants to store threads. Returns the stores from which tenants have moved away. */
  moveTenants(places: StorePeers): Set<number> {
    this.places = places;
    const stores = new Set<number>();
    for (const tenant of this.tenants.values()) {
      const store = this.storeOf(tenant.name);
      if (store !== tenant.store)
        for (const previous of [...this.stores.allOf(tenant), tenant.retainStore]) stores.add(previous);
      tenant.store = store;
      tenant.retainStore = this.retainStoreOf(tenant.name);
    }
    return stores;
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

  /** Gives a message the topic that its own bytes name. */
  setTopic(publication: Publication, tenant: Tenant): void {
    const { topicBytes } = publication;
    publication.topic = this.topicOf(tenant, topicBytes, 0, topicBytes.length);
  }

  /** Brings a topic's receivers up to date. Returns false if a message to the topic must wait for them. */
  isReady(topic: Topic): boolean {
    return this.cache.isRouted(topic) && this.cacheLease.isCurrent;
  }

  /** Calls `done`, possibly at once, when a topic's receivers are known. */
  whenReady(topic: Topic, done: () => void): void {
    const waiter: Waiter = {
      advance: () => {
        if (!this.cache.isRouted(topic)) this.cache.request(topic).waiting.add(waiter);
        else if (!this.cacheLease.isCurrent) this.cacheLease.hold(waiter);
        else done();
      },
    };
    waiter.advance();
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
}
