import { LevelHashes } from '../../topic/fingerprint.js';
import type { HashKeys } from '../../topic/hash.js';
import { matchesBytes } from '../../topic/topic.js';
import { ValueList } from '../../topic/value-list.js';
import type { Topic } from '../message/topic.js';
import type { LocalSubscribers } from './local-subscribers.js';
import type { RouteCache } from './route-cache.js';
import type { ThreadFilters } from './thread-filters.js';

interface Tables {
  readonly subscribers: LocalSubscribers;
  readonly cache: RouteCache;
  readonly threadFilters: ThreadFilters | null;
}

/** The values that the three tables of a thread yield for one name. */
class Found {
  readonly filters = new ValueList();
  readonly signature = new ValueList();
  readonly threads = new ValueList();
}

/**
 * Tells whether further names have the receivers of a topic, without making an object. It compares what the tables yield
 * for them, so it may deny that for two names that reach the same clients through different filters.
 *
 * The comparisons must follow `begin` before any subscription of this thread can change.
 */
export class SameReceivers {
  private readonly tables: Tables;
  private readonly hashes: LevelHashes;
  private readonly first = new Found();
  private readonly next = new Found();
  private topic: Topic | null = null;
  private isOfThisThread = false;
  /** Null until the tables have been asked for the topic itself. */
  private isComparable: boolean | null = null;

  constructor(tables: Tables, keys: HashKeys) {
    this.tables = tables;
    this.hashes = new LevelHashes(keys);
  }

  /** With `isOfThisThread`, only this thread's ordinary subscriptions count. Otherwise the topic must be routed. */
  begin(topic: Topic, isOfThisThread: boolean): void {
    this.topic = topic;
    this.isOfThisThread = isOfThisThread;
    this.isComparable = null;
  }

  /** Lets go of the topic, which may keep ended sessions in memory. */
  end(): void {
    this.topic = null;
  }

  /** Takes the valid name at [start, end), which must not be that of a special topic. */
  has(bytes: Buffer, start: number, end: number): boolean {
    const { first, next } = this;
    const { topicBytes, tenant, registered, receivers } = this.topic!;
    const { subscribers } = this.tables;
    this.isComparable ??=
      this.find(topicBytes, 0, topicBytes.length, first) && subscribers.deliverAll(first.filters, tenant);
    if (!this.isComparable || !this.find(bytes, start, end, next)) return false;
    if (!next.filters.isSame(first.filters) || !subscribers.allMatch(next.filters, bytes, start, end))
      return false;
    if (this.isOfThisThread) return true;
    for (const group of registered.groups)
      if (matchesBytes(group.filter, bytes, start, end) !== receivers.groups.includes(group)) return false;
    return next.signature.isSame(first.signature) && next.threads.isSame(first.threads);
  }

  /** Returns false if a table cannot tell. */
  private find(bytes: Buffer, start: number, end: number, into: Found): boolean {
    const { subscribers, cache, threadFilters } = this.tables;
    const topic = this.topic!;
    const hashes = this.hashes.read(bytes, end, start);
    subscribers.findCandidates(topic.tenant, hashes, into.filters);
    if (into === this.first && !subscribers.allMatch(into.filters, bytes, start, end)) return false;
    if (this.isOfThisThread) return true;
    return (
      cache.findSignature(topic.tenant, hashes, into.signature) &&
      threadFilters?.findBeside(topic, hashes, into.threads) !== false
    );
  }
}
