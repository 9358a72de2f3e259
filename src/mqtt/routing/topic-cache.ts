import { type EncodedSpans, WHOLE_TENANT } from '../../contract/spans.js';
import { type HashKeys, hashBytes, mix } from '../../topic/hash.js';
import type { HostTarget, Subscription, Topic } from '../tenant.js';
import type { TopicGroup } from './shared-group.js';

export const NONE: readonly never[] = [];

/** A list that several topics share. It is stored and counted once. */
interface Interned {
  readonly hash: number;
  readonly bytes: number;
  /** The number of cached topics that use the list. */
  topics: number;
}

/** The receivers in one reply of the match thread. */
export interface SharedMatch extends Interned {
  readonly frame: Buffer;
  readonly shards: readonly number[];
  readonly hosts: readonly HostTarget[];
  readonly spans: EncodedSpans | null;
  readonly groups: readonly TopicGroup[];
}

/** Receivers among the sessions of this shard. */
export interface SharedSubscribers extends Interned {
  readonly matched: readonly Subscription[];
  readonly localSubscribers: readonly Subscription[];
}

/** Below these sizes, sharing a list would cost more memory than it saves. */
const SHARED_FRAME_BYTES_MIN = 256;
const SHARED_LOCALS_MIN = 16;

// Estimated sizes in bytes. test/mqtt/routing/topic-cache.test.ts compares their sum with the heap.
const TOPIC_BYTES = 700;
const GROUP_BYTES = 600;
const COMMON_BYTES = 200;
const SPANS_BYTES = 200;
const LOCAL_BYTES = 8;
const MERGED_BYTES = 200;

/**
 * Accounts for the memory of a tenant's cached topics, and lets them share their lists of receivers. A wildcard with
 * hundreds of subscribers gives each of its topics the same receivers, so topics whose replies from the match thread
 * are byte-identical share one list. Only topics in the tenant's `TopicTable` are counted.
 */
export class TopicCache {
  private readonly keys: HashKeys;
  private readonly answers = new Map<number, SharedMatch>();
  private readonly lists = new Map<number, SharedSubscribers>();
  /** The memory of the cached topics of all tenants. */
  private readonly total: { bytes: number };
  bytes = 0;

  constructor(keys: HashKeys, total: { bytes: number }) {
    this.keys = keys;
    this.total = total;
  }

  private count(bytes: number): void {
    this.bytes += bytes;
    this.total.bytes += bytes;
  }

  add(topic: Topic): void {
    this.count(baseBytes(topic));
  }

  /** Releases the memory of a topic that has left the table. */
  remove(topic: Topic): void {
    this.count(-baseBytes(topic));
    this.dropAnswer(topic);
    this.dropLocals(topic);
  }

  /** Returns the memory that can be freed only by evicting this topic and those that share its lists. */
  bytesNeededBy(topic: Topic): number {
    return (
      baseBytes(topic) +
      topic.answerBytes +
      topic.localBytes +
      (topic.answer?.bytes ?? 0) +
      (topic.localList?.bytes ?? 0)
    );
  }

  // -- answers of the match thread -----------------------------------------------------------------------------

  /** Gives the topic the lists of other topics with the same reply. Returns false if there are none. */
  shareAnswer(topic: Topic, frame: Uint8Array, start: number, end: number): boolean {
    if (this.answers.size === 0) return false;
    const answer = this.answers.get(hashBytes(this.keys, frame, start, end));
    if (answer === undefined || answer.frame.compare(frame, start, end) !== 0) return false;
    topic.shards = answer.shards;
    topic.hosts = answer.hosts;
    topic.spans = answer.spans;
    topic.groups = answer.groups;
    if (topic.slot < 0) return true;
    answer.topics++;
    topic.answer = answer;
    return true;
  }

  /**
   * Counts the lists that were built from this reply, and makes them available for sharing if the reply is large or has
   * shared groups. A group with a topic for each device then has one state, which stays in the CPU's caches.
   */
  keepAnswer(topic: Topic, frame: Uint8Array, start: number, end: number): void {
    if (topic.slot < 0) return;
    const { shards, hosts, spans, groups } = topic;
    let bytes = bytesOf(spans);
    for (const group of groups) bytes += GROUP_BYTES + bytesOf(group.spans);
    if (end - start < SHARED_FRAME_BYTES_MIN && groups.length === 0) {
      topic.answerBytes = bytes;
      this.count(bytes);
      return;
    }
    const copy = Buffer.allocUnsafeSlow(end - start);
    copy.set(frame.subarray(start, end));
    const hash = hashBytes(this.keys, frame, start, end);
    bytes += COMMON_BYTES + copy.length;
    topic.answer = { hash, bytes, topics: 1, frame: copy, shards, hosts, spans, groups };
    this.answers.set(hash, topic.answer);
    this.count(bytes);
  }

  /** Clears the topic's lists from the match thread, because they are stale. */
  dropAnswer(topic: Topic): void {
    this.count(-topic.answerBytes);
    topic.answerBytes = 0;
    if (topic.answer !== null) this.drop(this.answers, topic.answer);
    topic.answer = null;
    topic.shards = topic.hosts = topic.groups = NONE;
    topic.spans = null;
  }

  // -- sessions of this shard ----------------------------------------------------------------------------------

  /** Gives the topic the list of other topics that match the same subscriptions. Returns false if there is none. */
  shareLocals(topic: Topic, matched: readonly Subscription[]): boolean {
    if (matched.length < SHARED_LOCALS_MIN) return false;
    const list = this.lists.get(hashOf(matched));
    if (list === undefined || !isSame(list.matched, matched)) return false;
    topic.localSubscribers = list.localSubscribers;
    if (topic.slot < 0) return true;
    list.topics++;
    topic.localList = list;
    return true;
  }

  /** Counts the list that was built from these subscriptions, and makes it available for sharing if it is long. */
  keepLocals(topic: Topic, matched: readonly Subscription[]): void {
    if (topic.slot < 0) return;
    const { localSubscribers } = topic;
    let bytes = localSubscribers.length * LOCAL_BYTES;
    if (localSubscribers !== matched)
      for (const { parts } of localSubscribers) if (parts !== null) bytes += MERGED_BYTES;
    if (matched.length < SHARED_LOCALS_MIN) {
      topic.localBytes = bytes;
      this.count(bytes);
      return;
    }
    const hash = hashOf(matched);
    bytes += COMMON_BYTES + (localSubscribers === matched ? 0 : matched.length * LOCAL_BYTES);
    topic.localList = { hash, bytes, topics: 1, matched, localSubscribers };
    this.lists.set(hash, topic.localList);
    this.count(bytes);
  }

  /** Clears the topic's stale list of local subscribers, which would otherwise keep ended sessions in memory. */
  dropLocals(topic: Topic): void {
    this.count(-topic.localBytes);
    topic.localBytes = 0;
    if (topic.localList !== null) this.drop(this.lists, topic.localList);
    topic.localList = null;
    topic.localSubscribers = NONE;
  }

  private drop<T extends Interned>(all: Map<number, T>, common: T): void {
    if (--common.topics > 0) return;
    this.count(-common.bytes);
    // After a hash collision, the map holds only the later list.
    if (all.get(common.hash) === common) all.delete(common.hash);
  }
}

/** Returns the fixed cost of a topic, whose name is held three times: as a string, in the table and in the index. */
function baseBytes({ topicBytes }: Topic): number {
  return TOPIC_BYTES + topicBytes.length * 3;
}

function bytesOf(spans: EncodedSpans | null): number {
  return spans === null || spans === WHOLE_TENANT ? 0 : SPANS_BYTES + spans.length;
}

function hashOf(subscriptions: readonly Subscription[]): number {
  let hash = subscriptions.length;
  for (const { session } of subscriptions) hash = (Math.imul(hash, 31) + session.sourceKey) | 0;
  return mix(hash);
}

function isSame(some: readonly Subscription[], others: readonly Subscription[]): boolean {
  return some.length === others.length && some.every((subscription, i) => subscription === others[i]);
}
