import type { Addressee } from '../contract/inbox-messages.js';
import { OPTION } from '../contract/subscription.js';
import { TopicEntry, TopicTable } from '../topic/cache.js';
import type { HashKeys } from '../topic/hash.js';
import { isReserved } from '../topic/topic.js';
import { TopicTrie } from '../topic/trie.js';
import type { Publisher } from './publish/publisher.js';
import type { LocalRoute } from './routing/local-routes.js';
import type { LocalGroup, TopicGroup } from './routing/shared-group.js';
import { type Answer, type LocalList, NONE, TopicMemory } from './routing/topic-cache.js';
import type { InboxConsumer } from './session/inbox-consumer.js';
import type { Session } from './session/session.js';

/** One filter of one live session; or, with `parts`, several filters of it that match the same topic. */
export class Subscription {
  readonly session: Session;
  /** As subscribed, with `$share/…`. */
  readonly filter: string;
  readonly qos: number;
  readonly noLocal: boolean;
  readonly retainAsPublished: boolean;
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
    this.ids = ids;
    this.group = group;
    this.parts = parts;
  }

  /** The options byte as SUBSCRIBE has it, less retain handling. */
  get options(): number {
    return this.qos | (this.noLocal ? 4 : 0) | (this.retainAsPublished ? 8 : 0);
  }
}

/**
 * Several subscriptions of one session that match one message, as one: the highest QoS, all identifiers
 * [MQTT-3.3.4-2], [MQTT-3.3.4-4]. No local holds only if it holds for all of them.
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

/** A persistent session that is to get a message by name: for one of its subscriptions, whoever else gets it. */
export interface InboxTarget extends Addressee {
  /** Of the member that was chosen for its room, which the message takes from now on. */
  readonly inboxConsumer?: InboxConsumer;
}

/** Another node with subscribers of a topic; topics may share it. */
export class HostTarget {
  readonly peer: number;
  /** Bits of what it wants (contract/routes.ts). */
  readonly wants: number;

  constructor(peer: number, wants: number) {
    this.peer = peer;
    this.wants = wants;
  }
}

/** A topic and who receives it: what dist answered, and this shard's own sessions. */
export class Topic extends TopicEntry {
  readonly tenant: Tenant;
  readonly name: string;
  /** Only the broker itself publishes there. */
  readonly isReserved: boolean;
  /** What dist answered is still in force. */
  routed = false;
  /** Dist has been asked. */
  matching = false;
  /** Where its name was last seen in the shard's receive memory, and on which page of it. */
  seenAt = 0;
  seenPage = -1;
  /** Publishers that wait for the answer. */
  waiting: Publisher[] = [];
  /** Other shards of this node with live subscribers, as mesh peers. */
  shards: readonly number[] = NONE;
  /** Other nodes that want it: each finds its own subscribers. */
  hosts: readonly HostTarget[] = NONE;
  /** Stored sessions may want it: QoS 1 and 2 go into the cluster's range, which finds them. */
  isStored = false;
  groups: readonly TopicGroup[] = NONE;
  /** Of the three lists above: that others share them, or what they cost. */
  answer: Answer | null = null;
  answerBytes = 0;
  /** `locals` is still in force. */
  resolved = false;
  /** This shard's ordinary subscriptions that match, one per session. */
  locals: readonly Subscription[] = NONE;
  localList: LocalList | null = null;
  localBytes = 0;

  constructor(tenant: Tenant, name: string) {
    super();
    this.tenant = tenant;
    this.name = name;
    this.isReserved = isReserved(name);
  }
}

/** All that a shard knows of one tenant. Nothing is shared between tenants. */
export class Tenant {
  readonly name: string;
  readonly nameBytes: Buffer;
  /** The thread that keeps what it stores. */
  store = 0;
  readonly topics: TopicTable<Topic>;
  readonly memory: TopicMemory;
  /** Ordinary subscriptions of this shard's sessions, by filter. */
  readonly index: TopicTrie<Subscription>;
  /** What this shard has told dist, by filter (and group). */
  readonly routes = new Map<string, LocalRoute>();
  /** Shared groups with members on this shard. */
  readonly groups = new Map<string, LocalGroup>();
  /** Connected sessions by client id. */
  readonly sessions = new Map<string, Session>();

  /** `remembered` counts what the topics of all tenants cost. */
  constructor(name: string, keys: HashKeys, topicCacheEntriesMax: number, remembered: { bytes: number }) {
    this.name = name;
    this.nameBytes = Buffer.from(name, 'utf8');
    this.topics = new TopicTable(keys, topicCacheEntriesMax);
    this.memory = new TopicMemory(keys, remembered);
    this.index = new TopicTrie(keys);
  }
}
