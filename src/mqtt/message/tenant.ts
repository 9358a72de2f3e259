import { assert } from '../../base/assert.js';
import type { InsertTarget } from '../../contract/inbox-messages.js';
import type { EncodedSpans } from '../../contract/spans.js';
import { OPTION } from '../../contract/subscription.js';
import { DELAYED_PREFIX } from '../../topic/delay.js';
import type { Shape } from '../../topic/fingerprint.js';
import { type HashKeys, hashBytes } from '../../topic/hash.js';
import { DOLLAR } from '../../topic/level-key.js';
import { isLocal, isReserved, type TopicLimits } from '../../topic/topic.js';
import type { LocalRoute } from '../routing/local-routes.js';
import type { RouteRequest } from '../routing/route-cache.js';
import type { InboxConsumer } from '../session/inbox-consumer.js';
import type { RetainedInserts } from '../session/retained-inserts.js';
import type { RetainedLookups } from '../session/retained-lookups.js';
import type { Session } from '../session/session.js';
import type { TenantAccount } from '../tenants/account.js';
import type { LocalGroup, TopicGroup } from './shared-group.js';

export const NONE: readonly never[] = [];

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
export interface InboxTarget extends InsertTarget {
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

/** The receivers of a topic, apart from this shard's ordinary subscriptions. Many topics share one instance. */
export interface Receivers {
  /** Other shards of this node with connected subscribers, as mesh peers. */
  readonly shards: readonly number[];
  /** The shards that also need messages of QoS 1 and 2. The subscribers of the others get these from their inboxes. */
  readonly liveShards: readonly number[];
  /** The other nodes with subscribers. Each node finds its own subscribers. */
  readonly hosts: readonly HostTarget[];
  /**
   * The keys of the stored sessions that may subscribe, or null if there are none. QoS 1 and 2 messages go to the
   * ranges of these keys, which find the sessions.
   */
  readonly spans: EncodedSpans | null;
  readonly groups: readonly TopicGroup[];
  /** False if a group whose members are all offline may be missing. */
  readonly hasAllGroups: boolean;
}

const NO_RECEIVERS: Receivers = {
  shards: NONE,
  liveShards: NONE,
  hosts: NONE,
  spans: null,
  groups: NONE,
  hasAllGroups: false,
};

/** This shard's ordinary subscriptions that match a topic. Its owner may empty a list that is outdated. */
export class SubscriberList {
  subscriptions: readonly Subscription[];
  /** The sessions of this shard that subscribe to the topic and may not read it. */
  deniedReaders = 0;
  /** The denied readers that would not get QoS 1 and 2 from an inbox. */
  deniedLiveReaders = 0;

  constructor(subscriptions: readonly Subscription[]) {
    this.subscriptions = subscriptions;
  }
}

export const NOBODY = new SubscriberList(NONE);

/**
 * A topic name with the receivers that were last found for it. It is in no index, so a name may have several objects,
 * and no change reaches them. `RouteCache` and `LocalSubscribers` compare their versions before each use instead.
 */
export class Topic {
  readonly tenant: Tenant;
  /** The topic's own copy of its name, which never changes. */
  readonly topicBytes: Buffer;
  /** True if only the broker itself may publish to the topic. */
  readonly isReserved: boolean;
  /** True if the topic is reserved or begins with `$delayed/`. All other messages pay for one check only. */
  readonly isSpecial: boolean;
  /** True if the topic's messages stay on this node. */
  readonly isLocal: boolean;
  private text: string | null = null;
  /** The limits within which the name was last found valid. */
  validWithin: TopicLimits | null = null;
  /** The offset and the page of the shard's receive memory at which the topic's name last appeared. */
  seenAt = 0;
  seenPage = -1;
  receivers = NO_RECEIVERS;
  routesVersion = -1;
  /** The shards that the match thread has named. `ThreadFilters` adds those that it knows to `receivers`. */
  registered: Pick<Receivers, 'shards' | 'liveShards'> = NO_RECEIVERS;
  filtersVersion = -1;
  /** The last question to the match thread that the topic has waited for. */
  request: RouteRequest | null = null;
  subscribers = NOBODY;
  subscribersVersion = -1;

  constructor(tenant: Tenant, topicBytes: Buffer) {
    this.tenant = tenant;
    this.topicBytes = topicBytes;
    this.isReserved = topicBytes[0] === DOLLAR && isReserved(this.name);
    this.isSpecial = topicBytes[0] === DOLLAR && (this.isReserved || this.name.startsWith(DELAYED_PREFIX));
    this.isLocal = this.isReserved && isLocal(this.name);
  }

  get name(): string {
    return (this.text ??= this.topicBytes.toString('utf8'));
  }

  /** Returns whether the range [start, end) of `bytes` is the topic's name. Names tend to differ near their end. */
  isNamed(bytes: Buffer, start: number, end: number): boolean {
    const { topicBytes } = this;
    if (topicBytes.length !== end - start) return false;
    for (let i = end - start - 1; i >= 0; i--) if (topicBytes[i] !== bytes[start + i]) return false;
    return true;
  }
}

/** A shard's state for one tenant. Tenants share nothing. */
export class Tenant {
  readonly name: string;
  readonly nameBytes: Buffer;
  /** The keyed hash of the name. */
  readonly hash: number;
  /** The mesh peers of the store threads that serve this tenant's sessions and hold its retained messages. */
  store = 0;
  retainStore = 0;
  /** The tenant's usage and quotas. Null until a client, the API or a stored will has needed them on this shard. */
  account: TenantAccount | null = null;
  /** Null until a session has subscribed. */
  retainedLookups: RetainedLookups | null = null;
  /** Null until a persistent session has found a retained message. */
  retainedInserts: RetainedInserts | null = null;
  /** The monotonic time at which a store has last refused a lookup or a session for lack of a majority, or 0. */
  noQuorumMs = 0;
  /** True if the last search for idle tenants found the tenant unused, and no topic was looked up since. */
  isIdle = false;
  /** True once a session has had `$queue/…` as an ordinary filter, because no such queue existed. */
  hadQueueFilter = false;
  /** True once the router has forgotten this object. */
  isReleased = false;
  /** The routes that this shard has registered with the match thread, by filter or group key. */
  readonly routes = new Map<string, LocalRoute>();
  /** The shapes that `ThreadFilters` has read for the tenant. Null until it has matched a topic. */
  shapes: Shape[] | null = null;
  /** Shared groups with members on this shard. */
  readonly groups = new Map<string, LocalGroup>();

  constructor(name: string, keys: HashKeys) {
    this.name = name;
    this.nameBytes = Buffer.from(name, 'utf8');
    this.hash = hashBytes(keys, this.nameBytes, 0, this.nameBytes.length);
  }
}

/**
 * Stops the thread before a message crosses to another tenant. A message that has waited may refer to a released object of
 * its receiver's tenant, so different objects are compared by name.
 */
export function assertSameTenant(ofMessage: Tenant, ofReceiver: Tenant): void {
  if (ofMessage !== ofReceiver)
    assert(ofMessage.name === ofReceiver.name, 'a message and its receiver have the same tenant');
}
