import { type HashKeys, hashBytes, mix } from '../../topic/hash.js';
import type { HostTarget, Subscription, Topic } from '../tenant.js';
import type { TopicGroup } from './shared-group.js';

export const NONE: readonly never[] = [];

/** A list that topics have in common: held, and counted, once. */
interface Common {
  readonly hash: number;
  readonly bytes: number;
  /** How many remembered topics have it. */
  topics: number;
}

/** Receivers as the match thread answered them. */
export interface Answer extends Common {
  readonly frame: Buffer;
  readonly shards: readonly number[];
  readonly hosts: readonly HostTarget[];
  readonly isStored: boolean;
  readonly groups: readonly TopicGroup[];
}

/** Receivers among the sessions of this shard. */
export interface LocalList extends Common {
  readonly matched: readonly Subscription[];
  readonly locals: readonly Subscription[];
}

/** Shorter lists cost less than what it takes to share them. */
const SHARED_FRAME_BYTES_MIN = 256;
const SHARED_LOCALS_MIN = 16;

// What things cost, in bytes (test/mqtt/routing/topic-cache.test.ts compares the sum with the heap).
const TOPIC_BYTES = 700;
const GROUP_BYTES = 600;
const COMMON_BYTES = 200;
const LOCAL_BYTES = 8;
const MERGED_BYTES = 200;

/**
 * What the remembered topics of a tenant cost, and what they have in common. A wildcard that hundreds of sessions
 * subscribe to has the same receivers for each of its topics: with the same answer of the match thread, byte by byte,
 * topics share one list. Only topics that are in the tenant's table count.
 */
export class TopicMemory {
  private readonly keys: HashKeys;
  private readonly answers = new Map<number, Answer>();
  private readonly lists = new Map<number, LocalList>();
  /** Of all tenants. */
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

  enter(topic: Topic): void {
    this.count(baseBytes(topic));
  }

  /** The topic is no longer in the table. */
  leave(topic: Topic): void {
    this.count(-baseBytes(topic));
    this.dropAnswer(topic);
    this.dropLocals(topic);
  }

  /** What only forgetting this topic, and those that share its lists, would free. */
  needs(topic: Topic): number {
    return (
      baseBytes(topic) +
      topic.answerBytes +
      topic.localBytes +
      (topic.answer?.bytes ?? 0) +
      (topic.localList?.bytes ?? 0)
    );
  }

  // -- answers of the match thread -----------------------------------------------------------------------------

  /** Gives the topic the lists of others with this answer; false if there are none. */
  shareAnswer(topic: Topic, frame: Uint8Array, start: number, end: number): boolean {
    if (end - start < SHARED_FRAME_BYTES_MIN) return false;
    const answer = this.answers.get(hashBytes(this.keys, frame, start, end));
    if (answer === undefined || answer.frame.compare(frame, start, end) !== 0) return false;
    topic.shards = answer.shards;
    topic.hosts = answer.hosts;
    topic.isStored = answer.isStored;
    topic.groups = answer.groups;
    if (topic.slot < 0) return true;
    answer.topics++;
    topic.answer = answer;
    return true;
  }

  /** The topic has new lists, made of this answer. */
  keepAnswer(topic: Topic, frame: Uint8Array, start: number, end: number): void {
    if (topic.slot < 0) return;
    const { shards, hosts, isStored, groups } = topic;
    let bytes = groups.length * GROUP_BYTES;
    if (end - start < SHARED_FRAME_BYTES_MIN) {
      topic.answerBytes = bytes;
      this.count(bytes);
      return;
    }
    const copy = Buffer.allocUnsafeSlow(end - start);
    copy.set(frame.subarray(start, end));
    const hash = hashBytes(this.keys, frame, start, end);
    bytes += COMMON_BYTES + copy.length;
    topic.answer = { hash, bytes, topics: 1, frame: copy, shards, hosts, isStored, groups };
    this.answers.set(hash, topic.answer);
    this.count(bytes);
  }

  /** The answer is out of date. */
  dropAnswer(topic: Topic): void {
    this.count(-topic.answerBytes);
    topic.answerBytes = 0;
    if (topic.answer !== null) this.drop(this.answers, topic.answer);
    topic.answer = null;
    topic.shards = topic.hosts = topic.groups = NONE;
    topic.isStored = false;
  }

  // -- sessions of this shard ----------------------------------------------------------------------------------

  /** Gives the topic the list of others that the same subscriptions match; false if there is none. */
  shareLocals(topic: Topic, matched: readonly Subscription[]): boolean {
    if (matched.length < SHARED_LOCALS_MIN) return false;
    const list = this.lists.get(hashOf(matched));
    if (list === undefined || !isSame(list.matched, matched)) return false;
    topic.locals = list.locals;
    if (topic.slot < 0) return true;
    list.topics++;
    topic.localList = list;
    return true;
  }

  /** The topic has a new list, made of these subscriptions. */
  keepLocals(topic: Topic, matched: readonly Subscription[]): void {
    if (topic.slot < 0) return;
    const { locals } = topic;
    let bytes = locals.length * LOCAL_BYTES;
    if (locals !== matched) for (const { parts } of locals) if (parts !== null) bytes += MERGED_BYTES;
    if (matched.length < SHARED_LOCALS_MIN) {
      topic.localBytes = bytes;
      this.count(bytes);
      return;
    }
    const hash = hashOf(matched);
    bytes += COMMON_BYTES + (locals === matched ? 0 : matched.length * LOCAL_BYTES);
    topic.localList = { hash, bytes, topics: 1, matched, locals };
    this.lists.set(hash, topic.localList);
    this.count(bytes);
  }

  /** Its list is out of date; departed sessions are not to be kept by it. */
  dropLocals(topic: Topic): void {
    this.count(-topic.localBytes);
    topic.localBytes = 0;
    if (topic.localList !== null) this.drop(this.lists, topic.localList);
    topic.localList = null;
    topic.locals = NONE;
  }

  private drop<T extends Common>(all: Map<number, T>, common: T): void {
    if (--common.topics > 0) return;
    this.count(-common.bytes);
    // Of two with one hash, only the later one is found.
    if (all.get(common.hash) === common) all.delete(common.hash);
  }
}

/** With its name as string, in the table and in the index. */
function baseBytes({ topicBytes }: Topic): number {
  return TOPIC_BYTES + topicBytes.length * 3;
}

function hashOf(subscriptions: readonly Subscription[]): number {
  let hash = subscriptions.length;
  for (const { session } of subscriptions) hash = (Math.imul(hash, 31) + session.sourceKey) | 0;
  return mix(hash);
}

function isSame(some: readonly Subscription[], others: readonly Subscription[]): boolean {
  return some.length === others.length && some.every((subscription, i) => subscription === others[i]);
}
