import type { Addressee } from '../contract/inbox-messages.js';
import type { EncodedSpans } from '../contract/spans.js';
import { OPTION } from '../contract/subscription.js';
import { TopicEntry, TopicTable } from '../topic/cache.js';
import type { HashKeys } from '../topic/hash.js';
import { isLocal, isReserved } from '../topic/topic.js';
import { TopicTrie } from '../topic/trie.js';
import type { Publisher } from './publish/publisher.js';
import type { LocalRoute } from './routing/local-routes.js';
import type { LocalGroup, TopicGroup } from './routing/shared-group.js';
import { NONE, type SharedMatch, type SharedSubscribers, TopicCache } from './routing/topic-cache.js';
import type { InboxConsumer } from './session/inbox-consumer.js';
import type { Session } from './session/session.js';
import type { TenantAccount } from './tenants/account.js';

/** One filter of a connected session or, if `parts` is set, several of its filters that match the same topic. */
export class Subscription {
  readonly session: Session;
  /** The filter as the client sent it, including any `$share/group/` prefix. */
  readonly filter: string;
  readonly qos: number;
  readonly noLocal: boolean;
  readonly retainAsPublished: boolean;
  /** True if the subscription is never merged with others (`OPTION.OWN_COPY`). */
  readonly hasOwnCopy: boolean;
  /** Subscription identifiers, ascending by subscription; null when there are none. */
  readonly ids: readonly number[] | null;
  readonly group: LocalGroup | null;
  readonly parts: readonly Subscription[] | null;

  constructor(
    session: Session,
    filter: string,
    options: number,
    ids: readonly number[] | null,
    group: LocalGroup | null,
    parts: readonly Subscription[] | null,
  ) {
    this.session = session;
    this.filter = filter;
    this.qos = options & OPTION.QOS;
    this.noLocal = (options & OPTION.NO_LOCAL) !== 0;
    this.retainAsPublished = (options & OPTION.RETAIN_AS_PUBLISHED) !== 0;
    this.hasOwnCopy = (options & OPTION.OWN_COPY) !== 0;
    this.ids = ids;
    this.group = group;
    this.parts = parts;
  }

  /** Returns the options byte in the format of SUBSCRIBE, without Retain Handling. */
  get options(): number {
    return this.qos | (this.noLocal ? 4 : 0) | (this.retainAsPublished ? 8 : 0);
  }
}

/**
 * Merges the subscriptions of one session that match the same message. The result has the highest QoS and all
 * identifiers [MQTT-3.3.4-2], [MQTT-3.3.4-4]. It has No Local only if all of them do.
 */
export function merge(parts: readonly Subscription[]): Subscription {
  let qos = 0;
  let noLocal = 4;
  let retainAsPublished = 0;
  const ids: number[] = [];
  for (const part of parts) {
    if (part.qos > qos) qos = part.qos;
    if (!part.noLocal) noLocal = 0;
    if (part.retainAsPublished) retainAsPublished = 8;
    if (part.ids !== null) ids.push(...part.ids);
  }
  const options = qos | noLocal | retainAsPublished;
  return new Subscription(parts[0]!.session, '', options, ids.length > 0 ? ids : null, null, parts);
}

/** A persistent session that is addressed by name for one of its subscriptions, regardless of other receivers. */
export interface InboxTarget extends Addressee {
  /** The consumer of a group member that was chosen for its free capacity, against which the message now counts. */
  readonly inboxConsumer?: InboxConsumer;
  /** The spans that hold the stored members of the group, if one of them is to be drawn. */
  readonly spans?: EncodedSpans;
}

/** Another node that has subscribers of a topic. Several topics may share one instance. */
export class HostTarget {
  readonly peer: number;
  /** The node's WANTS bits (contract/interest.ts). */
  readonly wants: number;

  constructor(peer: number, wants: number) {
    this.peer = peer;
    this.wants = wants;
  }
}

/** A cached topic with its receivers: the routes that the match thread returned, and this shard's own subscribers. */
export class Topic extends TopicEntry {
  readonly tenant: Tenant;
  readonly name: string;
  /** True if only the broker itself may publish to the topic. */
  readonly isReserved: boolean;
  /** True if the topic's messages stay on this node. */
  readonly isLocal: boolean;
  /** True while the match thread's reply is still valid. */
  routed = false;
  /** True while a request to the match thread is unanswered. */
  matching = false;
  /** The offset and the page of the shard's receive memory at which the topic's name last appeared. */
  seenAt = 0;
  seenPage = -1;
  /** The publishers that wait for the match thread's reply. */
  waiting: Publisher[] = [];
  /** Other shards of this node with live subscribers, as mesh peers. */
  shards: readonly number[] = NONE;
  /** The other nodes with subscribers. Each node finds its own subscribers. */
  hosts: readonly HostTarget[] = NONE;
  /**
   * The keys of the stored sessions that may subscribe, or null if there are none. QoS 1 and 2 messages go to the
   * ranges of these keys, which find the sessions.
   */
  spans: EncodedSpans | null = null;
  groups: readonly TopicGroup[] = NONE;
  /** Set if `shards`, `hosts` and `groups` are shared with other topics. Otherwise `answerBytes` is their cost. */
  answer: SharedMatch | null = null;
  answerBytes = 0;
  /** True while `localSubscribers` is still valid. */
  resolved = false;
  /** This shard's ordinary subscriptions that match, one for each copy to send. */
  localSubscribers: readonly Subscription[] = NONE;
  /** The sessions of this shard that subscribe to the topic and may not read it. */
  deniedReaders = 0;
  /** The denied readers that would not get QoS 1 and 2 from an inbox. */
  deniedLiveReaders = 0;
  localList: SharedSubscribers | null = null;
  localBytes = 0;

  constructor(tenant: Tenant, name: string) {
    super();
    this.tenant = tenant;
    this.name = name;
    this.isReserved = isReserved(name);
    this.isLocal = isLocal(name);
  }
}

/** A shard's state for one tenant. Tenants share nothing. */
export class Tenant {
  readonly name: string;
  readonly nameBytes: Buffer;
  /** The mesh peers of the store threads that serve this tenant's sessions and hold its retained messages. */
  store = 0;
  retainStore = 0;
  /** The tenant's usage and quotas. Null until a client, the API or a stored will has needed them on this shard. */
  account: TenantAccount | null = null;
  /** The number of lookups in `topics` at the last search for idle tenants, or -1 if the tenant was in use then. */
  lookupsWhenIdle = -1;
  /** True once the router has forgotten this object. */
  isReleased = false;
  readonly topics: TopicTable<Topic>;
  readonly cache: TopicCache;
  /** Ordinary subscriptions of this shard's sessions, by filter. */
  readonly index: TopicTrie<Subscription>;
  /** The routes that this shard has registered with the match thread, by filter or group key. */
  readonly routes = new Map<string, LocalRoute>();
  /** Shared groups with members on this shard. */
  readonly groups = new Map<string, LocalGroup>();

  /** `totalCost` sums the memory of the cached topics of all tenants. */
  constructor(name: string, keys: HashKeys, topicCacheEntriesMax: number, totalCost: { bytes: number }) {
    this.name = name;
    this.nameBytes = Buffer.from(name, 'utf8');
    this.topics = new TopicTable(keys, topicCacheEntriesMax);
    this.cache = new TopicCache(keys, totalCost);
    this.index = new TopicTrie(keys);
  }
}
