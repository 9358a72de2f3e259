import { LevelHashes, SHAPE_LEVELS_MAX } from '../../../common/topic/fingerprint.js';
import type { HashKeys } from '../../../common/topic/hash.js';
import { SEPARATOR } from '../../../common/topic/level-key.js';
import { matchesBytes } from '../../../common/topic/topic.js';
import { ValueList } from '../../../common/topic/value-list.js';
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
 * Names mostly differ only in their last levels. The levels that all have shared so far are hashed once, and the filters that
 * name no other level are not looked up again.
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
  /** The topic's levels, and the leading ones that all names have shared, with their bytes and separators. */
  private levels = 0;
  private sharedLevels = 0;
  private sharedBytes = 0;
  /** The `knownLevels` with which `first` was found. */
  private knownLevels = -1;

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
    const { first, next, hashes } = this;
    const { registered, receivers } = this.topic!;
    const { subscribers } = this.tables;
    if (!(this.isComparable ??= this.readTopic())) return false;
    this.narrowTo(bytes, start, end);
    const { sharedLevels, sharedBytes } = this;
    const { count } = hashes.readRest(bytes, start, end, sharedLevels, sharedBytes);
    const knownLevels =
      count === this.levels && this.knownLevels >= 0 && sharedLevels > 0 ? sharedLevels : -1;
    if (!this.find(knownLevels, next)) return false;
    if (knownLevels !== this.knownLevels && !this.findFirst(knownLevels)) return false;
    if (!next.filters.isSame(first.filters) || !subscribers.allMatch(next.filters, bytes, start, end))
      return false;
    if (this.isOfThisThread) return true;
    for (const group of registered.groups)
      if (matchesBytes(group.filter, bytes, start, end) !== receivers.groups.includes(group)) return false;
    return next.signature.isSame(first.signature) && next.threads.isSame(first.threads);
  }

  /** Returns false if the topic's receivers cannot be compared. */
  private readTopic(): boolean {
    const { topicBytes, tenant } = this.topic!;
    const { subscribers } = this.tables;
    const { filters } = this.first;
    this.levels = this.hashes.read(topicBytes, topicBytes.length).count;
    this.sharedLevels = this.sharedBytes = 0;
    for (let at = 0; at < topicBytes.length && this.sharedLevels < SHAPE_LEVELS_MAX; at++)
      if (topicBytes[at] === SEPARATOR)
        [this.sharedLevels, this.sharedBytes] = [this.sharedLevels + 1, at + 1];
    // No name has this value, so the first comparison finds the topic's values again.
    this.knownLevels = SHAPE_LEVELS_MAX + 1;
    subscribers.findCandidates(tenant, this.hashes, filters);
    return (
      subscribers.allMatch(filters, topicBytes, 0, topicBytes.length) &&
      subscribers.deliverAll(filters, tenant)
    );
  }

  /** Reduces the shared levels to those that the name at [start, end) has too. */
  private narrowTo(bytes: Buffer, start: number, end: number): void {
    const { topicBytes } = this.topic!;
    const length = Math.min(this.sharedBytes, end - start);
    let same = 0;
    while (same < length && bytes[start + same] === topicBytes[same]) same++;
    while (this.sharedBytes > same) {
      this.sharedLevels--;
      do this.sharedBytes--;
      while (this.sharedBytes > 0 && topicBytes[this.sharedBytes - 1] !== SEPARATOR);
    }
  }

  private findFirst(knownLevels: number): boolean {
    const { topicBytes } = this.topic!;
    this.hashes.readRest(topicBytes, 0, topicBytes.length, this.sharedLevels, this.sharedBytes);
    this.knownLevels = knownLevels;
    return (this.isComparable = this.find(knownLevels, this.first));
  }

  /** Looks up the name that was read last. Returns false if a table cannot tell. */
  private find(knownLevels: number, into: Found): boolean {
    const { subscribers, cache, threadFilters } = this.tables;
    const { hashes } = this;
    const topic = this.topic!;
    hashes.knownLevels = knownLevels;
    subscribers.findCandidates(topic.tenant, hashes, into.filters);
    if (this.isOfThisThread) return true;
    return (
      cache.findSignature(topic.tenant, hashes, into.signature) &&
      threadFilters?.findBeside(topic, hashes, into.threads) !== false
    );
  }
}
