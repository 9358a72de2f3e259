import { hashText } from '../../../common/base/hash.js';
import type { InsertReader } from '../../../common/contract/inbox-messages.js';
import { OPTION, type StoredSubscription } from '../../../common/contract/subscription.js';
import type { HashKeys } from '../../../common/topic/hash.js';
import {
  groupKey,
  matches,
  type ParsedFilter,
  PROTOCOL_TOPIC_LIMITS,
  parseFilter,
} from '../../../common/topic/topic.js';
import { TopicTrie } from '../../../common/topic/trie.js';
import type { Chunk } from '../format/message-commands.js';
import { RECENT_MATCH_MIN, RecentMatches } from './recent-matches.js';
import type { SessionRecord } from './session-record.js';
import { boundOf, SubscriberChunks } from './subscriber-chunks.js';

/** The members of a shared group that have persistent sessions. */
interface Group {
  readonly filter: string;
  readonly group: string;
  readonly ordered: boolean;
  /** The encoded subscription of each member, by client id. */
  readonly members: Map<string, string>;
}

/** The QoS, RETAIN flag and subscription identifiers with which one session receives a message. */
export class MatchedSession {
  readonly clientId: string;
  qos = 0;
  retain = false;
  ids: readonly number[] = NONE;
  /** True if a matching subscription has `OPTION.QUEUES_QOS0`. */
  takesQos0 = false;
  /** The session, if it has been looked up. Later messages use it while it stays in the cache. */
  session: SessionRecord | undefined;

  constructor(clientId: string) {
    this.clientId = clientId;
  }

  /** Merges in the options of another matching subscription of the same session. */
  add(options: number, id: number, isRetained: boolean, qos: number): void {
    const effective = Math.min(qos, options & OPTION.QOS);
    if (effective > this.qos) this.qos = effective;
    if ((options & OPTION.QUEUES_QOS0) !== 0) this.takesQos0 = true;
    if (id !== 0 && this.ids.length < IDS_MAX) this.ids = [...this.ids, id];
    if ((options & OPTION.RETAIN_AS_PUBLISHED) !== 0 && isRetained) this.retain = true;
  }
}

/** A queued message stores the count of its subscription identifiers in one byte. */
const IDS_MAX = 255;

/**
 * An in-memory index of the subscriptions of a tenant's stored sessions. It is built from the stored entries, and is
 * the same in every replica.
 *
 * A subscription is encoded as the string `options id U+0000 client id`. A string is the cheapest form for a million
 * subscriptions, and a set compares strings by value.
 */
export class Subscribers {
  private readonly trie: TopicTrie<string>;
  private readonly groups = new Map<string, Group>();
  /** The cached matches of each topic whose message is between its first and its last chunk. */
  private matchCache: Map<string, SubscriberChunks> | undefined;
  private recent: RecentMatches<readonly MatchedSession[]> | undefined;
  /** The last result for a single subscription. Many publishers often send to one backend. */
  private readonly last: { text: string; variant: number; sessions: readonly MatchedSession[] } = {
    text: '',
    variant: 0,
    sessions: NONE,
  };

  /** True if the last `match` has met No Local in a batch whose messages may have different publishers. */
  private dependsOnSource = false;

  constructor(keys: HashKeys) {
    this.trie = new TopicTrie(keys);
  }

  get isEmpty(): boolean {
    return this.trie.sizeFilters === 0 && this.groups.size === 0;
  }

  /** The groups by their keys. */
  get sharedGroups(): ReadonlyMap<string, { readonly members: ReadonlyMap<string, unknown> }> {
    return this.groups;
  }

  add(clientId: string, subscription: StoredSubscription): void {
    const parsed = parseFilter(subscription.filter, PROTOCOL_TOPIC_LIMITS);
    if (parsed.kind === 'invalid') return;
    const text = textOf(clientId, subscription);
    if (parsed.kind === 'shared') return this.join(parsed, clientId, text);
    if (this.trie.add(parsed.filter, text))
      for (const cached of this.cachedMatchesOf(parsed.filter)) cached.add(text);
  }

  /** Removes a subscription. Its options and identifier must equal those with which it was added. */
  remove(clientId: string, subscription: StoredSubscription): void {
    const parsed = parseFilter(subscription.filter, PROTOCOL_TOPIC_LIMITS);
    if (parsed.kind === 'invalid') return;
    if (parsed.kind === 'shared') return this.leave(parsed, clientId);
    const text = textOf(clientId, subscription);
    if (this.trie.remove(parsed.filter, text))
      for (const cached of this.cachedMatchesOf(parsed.filter)) cached.remove(text);
  }

  private cachedMatchesOf(filter: string): readonly SubscriberChunks[] {
    if (this.matchCache === undefined) return NONE;
    return [...this.matchCache].filter(([topic]) => matches(filter, topic)).map(([, cached]) => cached);
  }

  private join(shared: Shared, clientId: string, text: string): void {
    const key = groupKey(shared.group, shared.ordered, shared.filter);
    let group = this.groups.get(key);
    if (group === undefined) this.groups.set(key, (group = { ...shared, members: new Map() }));
    group.members.set(clientId, text);
  }

  private leave(shared: Shared, clientId: string): void {
    const key = groupKey(shared.group, shared.ordered, shared.filter);
    const group = this.groups.get(key);
    if (group === undefined || !group.members.delete(clientId) || group.members.size > 0) return;
    this.groups.delete(key);
  }

  /** A measure of the work of listing all filters. */
  get nodeCount(): number {
    return this.trie.nodeCount + this.groups.size;
  }

  /**
   * Lists the keys of the shared groups, and the filters to which a wanted client subscribes, in steps of at most `count`
   * groups or nodes of the trie. Subscriptions may change between two steps.
   */
  *listFilters(count: number, isWanted?: ClientTest): Generator<readonly string[]> {
    const keys = [...this.groups.keys()];
    for (let at = 0; at < keys.length; at += count) yield keys.slice(at, at + count);
    let cursor = 0;
    do {
      const filters: string[] = [];
      cursor = this.trie.listFilters(cursor, count, text => isWanted?.(clientOf(text)) !== false, filters);
      yield filters;
    } while (cursor !== 0);
  }

  /** Counts the subscriptions to a filter or the members of a group. Without `isWanted` it takes constant time. */
  count(filter: string, isShared: boolean, isWanted?: ClientTest): number {
    const members = isShared ? (this.groups.get(filter)?.members ?? NO_MEMBERS) : undefined;
    if (isWanted === undefined) return members?.size ?? this.trie.countAt(filter);
    let count = 0;
    for (const text of members?.values() ?? this.trie.get(filter)) if (isWanted(clientOf(text))) count++;
    return count;
  }

  /**
   * Estimates cheaply whether a topic could match `count` subscriptions. If nearly every filter has a single
   * subscriber, that happens only by chance, and the result is false.
   */
  mayReach(count: number): boolean {
    return this.trie.sizeValues - this.trie.sizeFilters >= count;
  }

  /** Returns the client id of each subscription that matches a topic, or undefined if there are more than `countMax`. */
  clientsOf(topic: string, countMax: number): string[] | undefined {
    if (this.groups.size > countMax) return undefined;
    const matched: string[] = [];
    this.trie.match(topic, matched);
    for (const { filter, members } of this.groups.values()) {
      if (!matches(filter, topic)) continue;
      if (matched.length + members.size > countMax) return undefined;
      matched.push(...members.values());
    }
    return matched.length > countMax ? undefined : matched.map(clientOf);
  }

  /** Returns client ids that cut a topic's subscribers into chunks of about `count`, or none if one chunk suffices. */
  chunkBounds(topic: string, count: number, isMeant?: (clientId: string) => boolean): readonly string[] {
    const matched: string[] = [];
    this.trie.match(topic, matched);
    return boundsOf(isMeant === undefined ? matched : matched.filter(text => isMeant(clientOf(text))), count);
  }

  /**
   * Returns each session in `chunk` whose ordinary subscriptions match the message, once for each copy that it gets. If
   * `hasCopies` is false, OPTION.OWN_COPY is ignored, as in the entries of an unconverted range.
   */
  match(
    insert: InsertReader,
    chunk: Chunk,
    hasCopies: boolean,
    isMeant?: (clientId: string) => boolean,
  ): readonly MatchedSession[] {
    const { qos, retain: isRetained, topicStart, topicEnd } = insert.message;
    const isWhole = chunk.from === '' && chunk.to === '';
    let matched = isWhole ? [] : this.matchChunk(insert.topic, chunk);
    const isOneFilter = isWhole && this.trie.matchBytes(insert.bytes, topicStart, topicEnd, matched) === 1;
    if (isMeant !== undefined) matched = matched.filter(text => isMeant(clientOf(text)));
    this.dependsOnSource = insert.hasSources && matched.some(isNoLocal);
    if (matched.length === 0) return NONE;
    const variant = qos | (isRetained ? 4 : 0) | (hasCopies ? 8 : 0);
    if (matched.length === 1) return this.matchOne(matched[0]!, variant, insert);
    const mayBeRecent = isWhole && matched.length >= RECENT_MATCH_MIN;
    const known = mayBeRecent ? this.recent?.get(matched, variant) : undefined;
    if (known !== undefined) return known;
    // A client has one subscription to a filter, so a single filter leaves nothing to merge.
    const sessions = isOneFilter
      ? matched.map(text => matchedSessionOf(text, qos, isRetained, insert)).filter(one => one !== undefined)
      : merged(matched, insert, hasCopies);
    if (mayBeRecent && !matched.some(isNoLocal))
      (this.recent ??= new RecentMatches()).set(matched, variant, sessions, 2 * this.trie.sizeValues);
    return sessions;
  }

  /** Returns true if a later message of a batch certainly has the result of the last `match`, which was for all clients. */
  matchesAsLast({ bytes, message }: InsertReader): boolean {
    return !this.dependsOnSource && this.trie.matchesAsLast(bytes, message.topicStart, message.topicEnd);
  }

  private matchOne(text: string, variant: number, insert: InsertReader): readonly MatchedSession[] {
    const { last } = this;
    if (text === last.text && variant === last.variant && !isNoLocal(text)) return last.sessions;
    const session = matchedSessionOf(text, insert.message.qos, insert.message.retain, insert);
    last.text = text;
    last.variant = variant;
    return (last.sessions = session === undefined ? NONE : [session]);
  }

  private matchChunk(topic: string, chunk: Chunk): string[] {
    const matchCache = (this.matchCache ??= new Map());
    const cached = matchCache.get(topic) ?? this.gather(topic);
    // The last chunks of some messages may never arrive, so bound the cache.
    if (matchCache.size > CACHED_TOPICS_MAX) matchCache.clear();
    if (chunk.to !== '') matchCache.set(topic, cached);
    else matchCache.delete(topic);
    if (matchCache.size === 0) this.matchCache = undefined;
    return cached.within(chunk);
  }

  private gather(topic: string): SubscriberChunks {
    const matched: string[] = [];
    this.trie.match(topic, matched);
    const cached = new SubscriberChunks(boundsOf(matched, SECTION_SUBSCRIPTIONS), clientOf);
    for (const text of matched) cached.add(text);
    return cached;
  }

  get groupKeys(): Iterable<string> {
    return this.groups.keys();
  }

  /** Returns the client id and the subscription's options of each member of a group. */
  *membersOf(key: string): Generator<readonly [clientId: string, options: number]> {
    for (const [clientId, text] of this.groups.get(key)?.members ?? [])
      yield [clientId, text.charCodeAt(0) & KEPT_OPTIONS];
  }

  isMember(key: string, clientId: string): boolean {
    return this.groups.get(key)?.members.has(clientId) === true;
  }

  /** Returns how a client gets a message of a group, or undefined unless it is a member that stores it. */
  member(key: string, clientId: string, qos: number, isRetained: boolean): MatchedSession | undefined {
    const text = this.groups.get(key)?.members.get(clientId);
    return text === undefined ? undefined : matchedSessionOf(text, qos, isRetained);
  }

  /**
   * Chooses a member of a shared group. All members have equal chances, and `source` seeds the choice. Without `skipsLive`,
   * it can fall on a member that stores nothing at this QoS, and then has no result.
   */
  pick(
    key: string,
    source: number,
    qos: number,
    isRetained: boolean,
    skipsLive: boolean,
    isMeant?: (clientId: string) => boolean,
  ): MatchedSession | undefined {
    const members = this.groups.get(key)?.members;
    if (members === undefined) return undefined;
    // Integer hashes, with ties broken by client id, make every replica choose the same member.
    let best: string | undefined;
    let bestDraw = -1;
    for (const clientId of members.keys()) {
      const draw = hashText(clientId, source) >>> 0;
      if (draw < bestDraw || (draw === bestDraw && clientId > best!)) continue;
      if (isMeant?.(clientId) === false || (skipsLive && isLive(members.get(clientId)!, qos))) continue;
      best = clientId;
      bestDraw = draw;
    }
    return best === undefined ? undefined : matchedSessionOf(members.get(best)!, qos, isRetained);
  }
}

/** The most topics whose matches are cached at once. Each gateway has one chunked message in progress per range. */
const CACHED_TOPICS_MAX = 16; // @tiny 0 1
const SECTION_SUBSCRIPTIONS = 1000;
const SAMPLES_PER_CHUNK = 32;

function boundsOf(texts: readonly string[], count: number): readonly string[] {
  if (texts.length <= count) return [];
  // Sort only a sample, because sorting all client ids would take longer than applying a chunk.
  const step = Math.ceil(count / SAMPLES_PER_CHUNK);
  const sample: string[] = [];
  for (let i = 0; i < texts.length; i += step) sample.push(boundOf(clientOf(texts[i]!)));
  sample.sort();
  const bounds: string[] = [];
  const chunk = Math.ceil(count / step);
  // The first chunk is small, because each replica also builds its cache of matches while applying it.
  for (let i = 1; i < sample.length; i += chunk)
    if (sample[i] !== (bounds.at(-1) ?? '')) bounds.push(sample[i]!);
  return bounds;
}

export type ClientTest = (clientId: string) => boolean;

type Shared = Extract<ParsedFilter, { kind: 'shared' }>;

const NONE: readonly never[] = [];
const NO_MEMBERS: ReadonlyMap<string, string> = new Map();

/** The four low option bits of a subscription and the broker's own two are encoded as one character, counted from `@`. */
const OPTIONS_AT = 0x40;
const OWN_COPY_BIT = 0x10;
const KEPT_OPTIONS = 15 | OPTION.QUEUES_QOS0;

function textOf(clientId: string, { options, subscriptionId }: StoredSubscription): string {
  const ownCopy = (options & OPTION.OWN_COPY) === 0 ? 0 : OWN_COPY_BIT;
  const first = String.fromCharCode(OPTIONS_AT | ownCopy | (options & KEPT_OPTIONS));
  return `${first}${subscriptionId === 0 ? '' : subscriptionId.toString(36)}\0${clientId}`;
}

/** With No Local, the result of a match also depends on the publisher, and so cannot be reused. */
function isNoLocal(text: string): boolean {
  return (text.charCodeAt(0) & OPTION.NO_LOCAL) !== 0;
}

function clientOf(text: string): string {
  return text.slice(text.indexOf('\0') + 1);
}

/** Merges the subscriptions of each client, apart from those that get copies of their own. */
function merged(matched: readonly string[], insert: InsertReader, hasCopies: boolean): MatchedSession[] {
  const { qos, retain: isRetained } = insert.message;
  const byClient = new Map<string, MatchedSession>();
  const separate: string[] = [];
  for (const text of matched) {
    if (hasCopies && (text.charCodeAt(0) & OWN_COPY_BIT) !== 0) separate.push(text);
    else {
      const session = matchedSessionOf(text, qos, isRetained, insert, byClient);
      if (session !== undefined) byClient.set(session.clientId, session);
    }
  }
  const copies = [...byClient.values()].filter(session => session.qos > 0 || session.takesQos0);
  // The order of the trie differs between replicas, but all must give a session's copies the same sequence numbers.
  for (const text of separate.sort()) {
    const session = matchedSessionOf(text, qos, isRetained, insert);
    if (session !== undefined) copies.push(session);
  }
  return copies;
}

function matchedSessionOf(
  text: string,
  qos: number,
  isRetained: boolean,
  from?: Pick<InsertReader, 'publisher'>,
  known?: ReadonlyMap<string, MatchedSession>,
): MatchedSession | undefined {
  const options = text.charCodeAt(0) & KEPT_OPTIONS;
  const end = text.indexOf('\0');
  const clientId = text.slice(end + 1);
  if ((options & OPTION.NO_LOCAL) !== 0 && clientId === from?.publisher) return undefined; // [MQTT-3.8.3-3]
  if (known === undefined && isLive(text, qos)) return undefined;
  const session = known?.get(clientId) ?? new MatchedSession(clientId);
  session.add(options, end === 1 ? 0 : Number.parseInt(text.slice(1, end), 36), isRetained, qos);
  return session;
}

/** Returns true if a subscription gets a message of this QoS only while its client is connected. */
function isLive(text: string, qos: number): boolean {
  const options = text.charCodeAt(0);
  return Math.min(qos, options & OPTION.QOS) === 0 && (options & OPTION.QUEUES_QOS0) === 0;
}
