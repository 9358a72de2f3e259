import { assert } from '../../../common/base/assert.js';
import { readUtf8 } from '../../../common/base/short-text.js';
import { type HashKeys, hashBytes } from '../../../common/topic/hash.js';
import type { Tenant } from '../message/tenant.js';
import { TICKS } from './bounds.js';

/** The approximate memory of a topic without its name. */
const TOPIC_BYTES = 250;

/** A topic on which this thread has recently delivered a message with RETAIN. */
export class NotedTopic {
  readonly tenant: string;
  readonly name: string;
  readonly key: number;
  /** The next topic with the same key. */
  next: NotedTopic | undefined = undefined;
  /** True if the store had a status at the last lookup. */
  isStatus = false;
  /** The number of checks and candidates that refer to the topic. */
  uses = 0;
  idleTick = 0;
  /** The latest times of publication among the messages with RETAIN, and among those without. */
  retainedMs = 0;
  unretainedMs = 0;

  constructor(tenant: string, name: string, key: number) {
    this.tenant = tenant;
    this.name = name;
    this.key = key;
  }

  get bytes(): number {
    return TOPIC_BYTES + this.name.length;
  }
}

/**
 * Remembers the recent messages of the topics that may have a status, so that no repeat follows a later message.
 * Any other message costs one hash of its topic, and nothing while the table is empty.
 */
export class NotedTopics {
  ticks = 0;
  /** The memory of the topics that are in use, which counts against the bound of the checks. */
  usedBytes = 0;
  private idleBytes = 0;
  private readonly keys: HashKeys;
  private readonly idleBytesMax: number;
  private readonly byKey = new Map<number, NotedTopic>();
  /** The topics that are not in use, the oldest first. */
  private readonly idle = new Set<NotedTopic>();
  /** The last result of `of`. All receivers of a message ask with the same buffer, which never changes. */
  private lastBytes: Uint8Array | null = null;
  private last: NotedTopic | null = null;

  constructor(keys: HashKeys, idleBytesMax: number) {
    this.keys = keys;
    this.idleBytesMax = idleBytesMax;
  }

  get isEmpty(): boolean {
    return this.byKey.size === 0;
  }

  /** True if a further topic would evict no other one. */
  get hasCapacity(): boolean {
    return 2 * this.idleBytes < this.idleBytesMax;
  }

  find(tenant: Tenant, bytes: Uint8Array, start = 0, end = bytes.length): NotedTopic | undefined {
    let topic = this.isEmpty ? undefined : this.byKey.get(this.keyOf(tenant, bytes, start, end));
    if (topic === undefined) return undefined;
    const name = readUtf8(bytes, start, end);
    while (topic !== undefined && (topic.name !== name || topic.tenant !== tenant.name)) topic = topic.next;
    return topic;
  }

  /** Returns a topic, and adds it if it is new. */
  of(tenant: Tenant, bytes: Buffer): NotedTopic {
    if (bytes === this.lastBytes && this.last!.tenant === tenant.name) return this.last!;
    this.lastBytes = bytes;
    return (this.last = this.find(tenant, bytes) ?? this.add(tenant, bytes));
  }

  private add(tenant: Tenant, bytes: Buffer): NotedTopic {
    const topic = new NotedTopic(
      tenant.name,
      bytes.toString('utf8'),
      this.keyOf(tenant, bytes, 0, bytes.length),
    );
    topic.next = this.byKey.get(topic.key);
    this.byKey.set(topic.key, topic);
    this.setIdle(topic);
    return topic;
  }

  /** The key fits into a small integer on every platform. */
  private keyOf(tenant: Tenant, bytes: Uint8Array, start: number, end: number): number {
    return (hashBytes(this.keys, bytes, start, end) ^ tenant.hash) >> 1;
  }

  /** Notes a message without RETAIN. */
  onUnretained(tenant: Tenant, bytes: Uint8Array, start: number, end: number, atMs: number): void {
    const topic = this.find(tenant, bytes, start, end);
    if (topic !== undefined && atMs > topic.unretainedMs) topic.unretainedMs = atMs;
  }

  use(topic: NotedTopic): void {
    if (topic.uses++ > 0) return;
    const wasIdle = this.idle.delete(topic);
    assert(wasIdle, 'a topic that has been forgotten is not used again');
    this.idleBytes -= topic.bytes;
    this.usedBytes += topic.bytes;
  }

  /** Ends a use. After the last one, only the topic of a status is remembered. */
  release(topic: NotedTopic): void {
    assert(topic.uses > 0, 'each use of a topic ends once');
    if (--topic.uses > 0) return;
    this.usedBytes -= topic.bytes;
    if (topic.isStatus) this.setIdle(topic);
    else this.remove(topic);
  }

  private setIdle(topic: NotedTopic): void {
    topic.idleTick = this.ticks;
    this.idle.add(topic);
    this.idleBytes += topic.bytes;
  }

  private remove(topic: NotedTopic): void {
    const { key, next } = topic;
    let other = this.byKey.get(key)!;
    this.lastBytes = this.last = null;
    if (other === topic)
      return void (next === undefined ? this.byKey.delete(key) : this.byKey.set(key, next));
    while (other.next !== topic) other = other.next!;
    other.next = next;
  }

  tick(): void {
    this.ticks++;
    this.lastBytes = this.last = null;
    for (const topic of this.idle) {
      if (this.idleBytes <= this.idleBytesMax && this.ticks - topic.idleTick <= TICKS.write) return;
      this.idle.delete(topic);
      this.idleBytes -= topic.bytes;
      this.remove(topic);
    }
  }
}
