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
import type { HashKeys } from '../../topic/hash.js';
import { groupKey } from '../../topic/topic.js';
import type { Limits } from '../mqtt.js';
import { type Call, type Caller, callback } from '../peers/caller.js';
import type { Egress } from '../peers/egress.js';
import { asksForRoom, ForwardCall } from '../peers/forwarded.js';
import type { Links, StorePeers } from '../peers/thread-peers.js';
import { isPlain, RUN_BYTES_MAX, RunParts } from '../publish/burst.js';
import type { Publication } from '../publish/publication.js';
import type { Publisher, Source } from '../publish/publisher.js';
import { AckCall, InsertCall, RetainCall, UnwaitedRetain } from '../publish/store-calls.js';
import type { DropLog } from '../session/drop-log.js';
import type { WillNumbers } from '../session/will.js';
import { HostTarget, type InboxTarget, type Subscription, Tenant, Topic } from '../tenant.js';
import { CacheLease } from './cache-lease.js';
import { deliver, deliverRun, onePerSession } from './deliver.js';
import { LocalRoutes } from './local-routes.js';
import { TopicGroup } from './shared-group.js';
import { SharedRouter } from './shared-router.js';

/**
 * From a publication to its receivers: finds the topic's receivers (asking dist once and remembering), and hands
 * the message to this shard's sessions, to other shards, to inboxes, to shared groups and to the retained store.
 */
export class Router {
  readonly links: Links;
  readonly caller: Caller;
  readonly counters: CounterBlock;
  private readonly unwaited: UnwaitedRetain;
  private places: StorePeers;
  readonly routes: LocalRoutes;
  readonly shared: SharedRouter;
  readonly cacheLease: CacheLease;
  readonly wills: WillNumbers;
  readonly parts = new RunParts();
  readonly wallMs: () => number;
  private readonly keys: HashKeys;
  private readonly cacheEntriesMax: number;
  /** Names sessions that lose messages. */
  dropLog: DropLog | null = null;
  private readonly cacheBytesMax: number;
  /** What all tenants' topics cost together. */
  private readonly remembered = { bytes: 0 };
  private readonly tenants = new Map<string, Tenant>();
  private readonly message = new Message();
  private readonly found: Subscription[] = [];
  private readonly stale: Topic[] = [];
  /** Persistent members that shared groups chose for the message being dispatched. */
  private readonly chosen: InboxTarget[] = [];
  /** To other nodes; null where there are none. */
  egress: Egress | null = null;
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
    this.caller = caller;
    this.counters = counters;
    this.unwaited = new UnwaitedRetain(counters);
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
      tenant = new Tenant(name, this.keys, this.cacheEntriesMax, this.remembered);
      tenant.store = this.storeOf(name);
      this.tenants.set(name, tenant);
    }
    return tenant;
  }

  private storeOf(name: string): number {
    return this.places.get(name) ?? this.links.store;
  }

  /** Some tenants are kept elsewhere now. Whoever waits for their former store has to send again what comes next. */
  place(places: StorePeers): void {
    this.places = places;
    const stores = new Set<number>();
    for (const tenant of this.tenants.values()) {
      const store = this.storeOf(tenant.name);
      if (store !== tenant.store) stores.add(tenant.store);
      tenant.store = store;
    }
    for (const store of stores)
      this.caller.giveUp(store, (_, call) => call instanceof AckCall && call.tenant.store !== store);
  }

  get allTenants(): Iterable<Tenant> {
    return this.tenants.values();
  }

  /** How well topics are remembered. */
  readGauges(): void {
    const { values } = this.counters;
    let hits = 0;
    let misses = 0;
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

  /** The topic's entry; made on first sight. The bytes are a checked topic name. */
  topicOf(tenant: Tenant, bytes: Buffer, start: number, end: number): Topic {
    const found = tenant.topics.find(bytes, start, end);
    if (found !== undefined) return found;
    const topic = new Topic(tenant, bytes.toString('utf8', start, end));
    const evicted = tenant.topics.insert(bytes, start, end, topic);
    if (evicted !== undefined) this.forget(evicted);
    tenant.memory.enter(topic);
    this.trim(topic);
    return topic;
  }

  /** No invalidation reaches the topic any more, so what is known of it must not be trusted later. */
  private forget(topic: Topic): void {
    topic.routed = topic.resolved = false;
    topic.tenant.memory.leave(topic);
  }

  /**
   * Forgets topics of the tenant that remembers most until all fit into the memory for them. What `topic` has counts
   * only beyond that: it is needed now.
   */
  private trim(topic: Topic): void {
    const { remembered, cacheBytesMax } = this;
    const needed = topic.tenant.memory.needs(topic);
    while (remembered.bytes - needed > cacheBytesMax) {
      let largest = topic.tenant;
      let most = largest.memory.bytes - needed;
      for (const tenant of this.tenants.values()) {
        if (tenant === topic.tenant || tenant.memory.bytes <= most) continue;
        largest = tenant;
        most = tenant.memory.bytes;
      }
      const enough = cacheBytesMax - cacheBytesMax / 64;
      for (let n = 0; n < FORGOTTEN_AT_ONCE && remembered.bytes - needed > enough; n++) {
        if (largest.topics.size === (largest === topic.tenant ? 1 : 0)) return;
        this.forget(largest.topics.evict(topic));
      }
    }
  }

  // -- who receives a topic ----------------------------------------------------------------------------------

  /** Asks dist for the topic's receivers; `publisher` goes on when they are known. */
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
    const { memory } = topic.tenant;
    const { bytes, position: start, end } = body;
    memory.dropAnswer(topic);
    if (!memory.shareAnswer(topic, bytes, start, end)) {
      const routes = status === STATUS.OK ? readMatchedRoutes(body) : [];
      this.setRoutes(topic, routes, readMatchedHosts(body));
      memory.keepAnswer(topic, bytes, start, end);
      if (topic.slot >= 0) this.trim(topic);
    }
    topic.routed = true;
    for (const publisher of topic.waiting.splice(0)) publisher.advance();
    if (topic.slot < 0) topic.routed = false; // forgotten meanwhile
  }

  /** To a topic that has no receivers yet. */
  private setRoutes(topic: Topic, routes: readonly Route[], hosts: readonly HostRoute[]): void {
    const shards: number[] = [];
    const groups = new Map<string, TopicGroup>();
    for (const route of routes) {
      const peer = this.links.shards[route.shard]!;
      if (route.group !== '') this.groupOf(groups, route).add(peer, route.members);
      else {
        if ((route.wants & WANTS.STORED) !== 0) topic.isStored = true;
        if (route.shard !== this.links.shard && !shards.includes(peer)) shards.push(peer);
      }
    }
    const targets: HostTarget[] = [];
    for (const route of hosts) {
      const { host, group, wants } = route;
      if (group !== '') {
        if (host === STORE_HOST) this.groupOf(groups, route).isStored = true;
        else this.groupOf(groups, route).addHost(HOST_PEER + host, route);
        continue;
      }
      if ((wants & WANTS.STORED) !== 0) topic.isStored = true;
      if ((wants & ~WANTS.STORED) !== 0) targets.push(new HostTarget(HOST_PEER + host, wants));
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

  /** Much has changed: every topic is asked for anew. */
  invalidateAll(): void {
    for (const tenant of this.tenants.values()) {
      this.invalidate(tenant, '#');
      // Also what begins with `$`, which no one filter matches.
      for (const topic of tenant.topics.clear()) this.forget(topic);
    }
  }

  /** A route changed somewhere: topics that the filter matches are asked for anew. */
  invalidate(tenant: Tenant, filter: string): void {
    const { stale } = this;
    tenant.topics.collect(filter, stale);
    const { memory } = tenant;
    for (const topic of stale) {
      topic.routed = topic.resolved = false;
      memory.dropAnswer(topic);
      memory.dropLocals(topic);
    }
    this.counters.values[MATCH_INVALIDATIONS]! += stale.length;
    stale.length = 0;
  }

  /** A local subscription changed: who of this shard receives those topics is looked up anew. */
  invalidateLocals(tenant: Tenant, filter: string): void {
    const { stale } = this;
    tenant.topics.collect(filter, stale);
    for (const topic of stale) {
      topic.resolved = false;
      tenant.memory.dropLocals(topic);
    }
    stale.length = 0;
  }

  /** Dist's thread was replaced: it is told our routes, and what the former one knew may have changed unheard. */
  routesReplaced(): void {
    this.routes.repeatAll(this.allTenants);
    this.invalidateAll();
    this.cacheLease.begin();
  }

  private resolve(topic: Topic): void {
    const { found } = this;
    topic.tenant.index.matchBytes(topic.topicBytes, 0, topic.topicBytes.length, found);
    const readable = found.filter(
      ({ session: { reads } }) => reads === null || reads.includes(topic.topicBytes),
    );
    const { memory } = topic.tenant;
    memory.dropLocals(topic);
    if (!memory.shareLocals(topic, readable)) {
      topic.locals = onePerSession(readable);
      memory.keepLocals(topic, readable);
      if (topic.slot >= 0) this.trim(topic);
    }
    topic.resolved = topic.slot >= 0;
    found.length = 0;
  }

  // -- dispatch ----------------------------------------------------------------------------------------------

  /** Hands a message to all who receive it. Its topic is routed. What must be awaited is counted in `waits`. */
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
    if (topic.hosts.length > 0 && !topic.isReserved) this.egress!.forward(publication, publisher);
    // The groups choose first: a QoS 2 message is inserted everywhere, and marked received, in one transaction.
    for (const group of topic.groups) this.shared.deliver(publication, group, publisher);
    publication.dispatched = true;
    if (publication.retain && publication.will === 0) this.setRetained(publication, publisher);
    // Once it is marked it is not published again: so it is retained before, and those who keep nothing have it.
    const isLate = publication.isBehind || (publication.markInstance !== 0 && publication.waits > 0);
    if (publication.qos > 0 && !topic.isReserved) this.insertAll(publication, topic, publisher, isLate);
    if (publication.receivers === 0 && !topic.isReserved && !topic.isStored)
      this.counters.values[DROPS + DROP.NO_RECEIVER]! += publication.count;
  }

  /** To the sessions of this shard. */
  deliverLocals(publication: Publication, topic: Topic, publisher: Source | null): void {
    if (!topic.resolved) this.resolve(topic);
    publication.receivers += topic.locals.length;
    if (publication.will !== 0 && this.wills.isRepeated(publication.will)) return;
    if (publication.count === 1) deliver(publication, topic.locals, publisher);
    else deliverRun(publication, topic.locals, publisher, this.parts);
  }

  private forward(publication: Publication, topic: Topic, publisher: Source): void {
    const { caller } = this;
    const { shards, tenant } = topic;
    const { qos, passStart, passEnd, will } = publication;
    const call = asksForRoom(publication, publisher) ? new ForwardCall(publication, publisher) : null;
    if (call !== null) publication.waits += shards.length;
    if (qos === 0 && isPlain(publication) && passEnd - passStart <= RUN_BYTES_MAX)
      writePackets(caller.begin(OP.SHARD_PACKETS, null), tenant.name, publication);
    else
      writePublish(
        caller.begin(OP.SHARD_PUBLISH, call),
        tenant.name,
        publication.toMessage(this.message),
        will,
      );
    for (let i = 0; i < shards.length; i++) {
      if (i > 0) caller.repeat(call);
      caller.send(shards[i]!);
    }
    publication.receivers += topic.shards.length;
    this.counters.values[SHARD_HOPS]! += topic.shards.length * publication.count;
  }

  /** To stored sessions: those that subscribe, and those that shared groups have chosen. */
  private insertAll(publication: Publication, { isStored }: Topic, publisher: Source, isLate: boolean): void {
    const mark = publication.markInstance;
    const { chosen } = this;
    if (!isStored && mark === 0 && chosen.length === 0) return;
    const call = new InsertCall(this, publication, publisher, mark, isStored);
    while (chosen.length > 0) call.add(chosen.shift()!);
    if (isLate) publication.late = call;
    else this.insert(call, publication);
  }

  private insert(call: InsertCall, publication: Publication): void {
    publication.waits++;
    call.send();
  }

  /** A shared group's choice. */
  insertShared(publication: Publication, publisher: Source, target: InboxTarget): void {
    if (publication.markInstance !== 0 && !publication.dispatched) this.chosen.push(target);
    else if (publication.late !== null) publication.late.add(target);
    else this.insertOne(publication, publisher, target);
  }

  /** All that had to come before a QoS 2 message is stored and marked is settled. */
  insertLate(publication: Publication, call: InsertCall): void {
    const { failure } = publication;
    publication.late = null;
    // Whoever loses the connection for it sends all of it again.
    if (failure === 0 || failure >= 0x80) this.insert(call, publication);
    else call.drop();
  }

  /** One message into one inbox: a shared group's choice, or a retained message. */
  insertOne(publication: Publication, publisher: Source, target: InboxTarget): void {
    this.insert(new InsertCall(this, publication, publisher, 0, false).add(target), publication);
  }

  sendInsert(publication: Publication, call: InsertCall): void {
    const { mark, source: attachment, isForAll, targets, sourceName } = call;
    const writer = this.caller.begin(OP.INBOX_INSERT, call);
    const packetId = mark === 0 ? 0 : publication.packetId;
    const { name, store } = publication.topic!.tenant;
    writeInsert(
      writer,
      name,
      attachment,
      packetId,
      sourceName,
      isForAll,
      publication.toMessage(this.message),
    );
    writeAddressees(writer, targets, publication.will);
    this.caller.send(store);
  }

  private setRetained(publication: Publication, publisher: Source): void {
    if (publication.qos === 0) return this.sendRetained(publication, this.unwaited);
    publication.waits++;
    new RetainCall(this, publication, publisher).send();
  }

  sendRetained(publication: Publication, call: Call): void {
    const { name, store } = publication.topic!.tenant;
    writeRetain(
      this.caller.begin(OP.RETAIN_SET, call),
      name,
      publication.toMessage(this.message),
      publication.will,
    );
    // Whoever hears next that this thread knows a new subscription may have the store look for retained messages.
    this.caller.sendAhead(store);
  }
}

/** Topics that are forgotten before the tenant with the most is looked for again. */
const FORGOTTEN_AT_ONCE = 64;
