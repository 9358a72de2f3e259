import { assert } from '../../../common/base/assert.js';
import type { ByteReader } from '../../../common/base/bytes.js';
import { OP, STATUS } from '../../../common/contract/contract.js';
import { readTableChanges } from '../../../common/contract/route-table.js';
import { readMatched, writeMatch } from '../../../common/contract/routes.js';
import { FilterTable } from '../../../common/topic/filter-table.js';
import type { LevelHashes } from '../../../common/topic/fingerprint.js';
import { type HashKeys, mix } from '../../../common/topic/hash.js';
import { matchesBytes } from '../../../common/topic/topic.js';
import { ValueList } from '../../../common/topic/value-list.js';
import type { Receivers } from '../message/receivers.js';
import type { Tenant } from '../message/tenant.js';
import { RouteRequest, type Topic } from '../message/topic.js';
import type { TopicGroup } from '../message/topic-group.js';
import { type Caller, callback } from '../peers/caller.js';
import type { Links } from '../peers/thread-peers.js';
import { AgingCache } from './aging-cache.js';
import { bytesOf, receiversOf } from './matched-receivers.js';
import type { ThreadFilters } from './thread-filters.js';

/** A longer walk over a tenant's unusual filters is left to the match thread, so that it delays no other client. */
const WALK_NODES_MAX = 256; // @tiny 1 4
/** Stands for the key of a topic whose signature this thread cannot find. */
const NO_KEY = -1;

/** The receivers of all topics of one tenant that have the same signature and scope. */
interface CachedResponse {
  readonly tenant: string;
  readonly scope: number;
  readonly signature: readonly number[];
  readonly receivers: Receivers;
  readonly bytes: number;
}

export interface RouteCacheOptions {
  readonly links: Links;
  readonly caller: Caller;
  readonly keys: HashKeys;
  readonly hashes: LevelHashes;
  readonly threadFilters: ThreadFilters | null;
  readonly entriesMax: number;
  readonly bytesMax: number;
}

/**
 * Finds the other threads, the nodes, the stored sessions and the shared groups that receive a topic.
 *
 * It has a copy of the match thread's table of classes (routes/classes.ts), in which it finds a topic's signature, and it
 * remembers the match thread's response for each signature. A new topic therefore needs no request unless its combination
 * of receivers is new too. A response stays true when filters change, because their classes change instead.
 *
 * Changes and responses share one ring, so a response is true for the table as it is when the response arrives. While the table
 * is being loaded, each topic is asked for.
 *
 * A signature may have a class too many. Threads, nodes and ranges match each message again, but a shared group does not,
 * so its filter is compared with the topic here.
 */
export class RouteCache {
  /** Changes whenever any topic may have other receivers. */
  version = 0;
  /** The numbers of signatures that were known, of requests, and of topics that were looked up again after a change. */
  hits = 0;
  misses = 0;
  repeats = 0;
  private readonly options: RouteCacheOptions;
  private readonly threadFilters: ThreadFilters | null;
  /** Null until the first request to the present match thread. */
  private table: FilterTable | null = null;
  private readonly responses: AgingCache<number, CachedResponse>;
  private readonly requests = new Map<number, RouteRequest>();
  private readonly signature = new ValueList();
  private groupsMade = 0;

  constructor(options: RouteCacheOptions) {
    this.options = options;
    this.threadFilters = options.threadFilters;
    this.responses = new AgingCache(options.entriesMax, options.bytesMax);
  }

  /** The number of remembered responses. */
  get size(): number {
    return this.responses.size;
  }

  get isLoaded(): boolean {
    return this.table?.isLoaded === true;
  }

  /** Brings a topic's receivers up to date. Returns false if the match thread must be asked for them. */
  isRouted(topic: Topic): boolean {
    if (topic.routesVersion !== this.version && !this.lookUp(topic)) return false;
    this.threadFilters?.update(topic);
    return true;
  }

  private lookUp(topic: Topic): boolean {
    if (topic.request?.isOpen) return false;
    const key = this.keyOf(topic);
    const response = key === NO_KEY ? undefined : this.responses.get(key);
    if (response === undefined || !this.signature.equals(response.signature)) return false;
    if (response.tenant !== topic.tenant.name || response.scope !== scopeOf(topic)) return false;
    this.hits++;
    this.assign(topic, response.receivers);
    return true;
  }

  /** Finds a topic's signature, and returns a hash of everything that its response depends on. */
  private keyOf(topic: Topic): number {
    const { signature } = this;
    const { tenant, topicBytes } = topic;
    if (!this.findSignature(tenant, this.options.hashes.of(topicBytes), signature)) return NO_KEY;
    let hash = mix(tenant.hash ^ scopeOf(topic));
    for (let i = 0; i < signature.count; i++) hash = mix(hash ^ signature.values[i]!);
    return hash >>> 2;
  }

  /** Sets `out` to the signature of a name. Returns false if only the match thread can find it. */
  findSignature(tenant: Tenant, name: LevelHashes, out: ValueList): boolean {
    const { table } = this;
    if (table === null || !table.isLoaded || !table.match(tenant.name, name, out, WALK_NODES_MAX))
      return false;
    out.sort();
    return true;
  }

  private assign(topic: Topic, receivers: Receivers): void {
    if (topic.routesVersion >= 0) this.repeats++;
    topic.routesVersion = this.version;
    topic.request = null;
    topic.registered = receivers;
    topic.filtersVersion = -1;
    topic.receivers = receivers.groups.length === 0 ? receivers : withMatchingGroups(receivers, topic);
  }

  // -- Questions -----------------------------------------------------------------------------------------------

  /** Asks for the receivers of a topic that is not routed, unless a request for them is open already. */
  request(topic: Topic): RouteRequest {
    if (topic.request?.isOpen) return topic.request;
    if (this.table === null) this.load((this.table = FilterTable.toLoad(this.options.keys)));
    const key = this.keyOf(topic);
    return (topic.request = this.requests.get(key) ?? this.send(topic, key));
  }

  private send(topic: Topic, key: number): RouteRequest {
    const { caller, links } = this.options;
    const request = new RouteRequest();
    if (key !== NO_KEY) this.requests.set(key, request);
    this.misses++;
    // The waiters look up their topics again, and ask anew if the response was lost or is not theirs.
    const end = (body?: ByteReader) => {
      request.isOpen = false;
      if (key !== NO_KEY) this.requests.delete(key);
      if (body !== undefined) this.onResponse(topic, body);
      for (const waiter of request.waiting) waiter.advance();
      request.waiting.clear();
    };
    const call = callback(
      (_, body) => end(body),
      () => end(),
    );
    writeMatch(caller.begin(OP.ROUTES_MATCH, call), topic.tenant.name, topic.name);
    caller.send(links.routesPeer);
    return request;
  }

  private onResponse(topic: Topic, body: ByteReader): void {
    const matched = readMatched(body);
    const { signature } = matched;
    const receivers = receiversOf(matched, this.options.links, () => this.groupsMade++);
    this.assign(topic, receivers);
    const key = this.keyOf(topic);
    if (key === NO_KEY) return;
    assert(this.signature.equals(signature), "the table is equal to the match thread's");
    const bytes = bytesOf(receivers) + signature.length * 8;
    this.responses.set(key, {
      tenant: topic.tenant.name,
      scope: scopeOf(topic),
      signature,
      receivers,
      bytes,
    });
  }

  // -- The table -----------------------------------------------------------------------------------------------

  private load(table: FilterTable): void {
    const { caller, links } = this.options;
    const onPart = (_: number, body: ByteReader) => {
      readTableChanges(body, table);
      if (!table.isLoaded) this.load(table);
    };
    caller.begin(
      OP.ROUTES_LOAD,
      callback(onPart, () => undefined),
    );
    caller.send(links.routesPeer);
  }

  /** Handles ROUTES_CHANGED. */
  onChanged(callId: number, body: ByteReader): void {
    const { caller, links } = this.options;
    assert(this.table !== null, 'only a thread that has asked for the table gets its changes');
    if (body.remaining > 0) this.version++;
    if (readTableChanges(body, this.table)) this.responses.clear();
    if (callId === 0) return;
    caller.beginReply(callId, STATUS.OK);
    caller.send(links.routesPeer);
  }

  /** Drops the table and the responses of a match thread that has died. */
  reset(): void {
    this.table = null;
    this.responses.clear();
    this.version++;
  }
}

/** Returns a number for the kinds of receivers that a topic can have at all. */
function scopeOf({ isUnstored, isLocal }: Topic): number {
  return isLocal ? 2 : isUnstored ? 1 : 0;
}

function withMatchingGroups(receivers: Receivers, { topicBytes }: Topic): Receivers {
  const isMatch = ({ filter }: TopicGroup) => matchesBytes(filter, topicBytes);
  const { groups } = receivers;
  return groups.every(isMatch) ? receivers : { ...receivers, groups: groups.filter(isMatch) };
}
