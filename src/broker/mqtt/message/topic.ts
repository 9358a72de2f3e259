import { CERTIFICATES, isBirth, parseTopic } from '../../../common/sparkplug/topics.js';
import { DELAYED_PREFIX } from '../../../common/topic/delay.js';
import { DOLLAR } from '../../../common/topic/level-key.js';
import { isLocal, isReserved, isUnstored, type TopicLimits } from '../../../common/topic/topic.js';
import { NO_RECEIVERS, type Receivers } from './receivers.js';
import { NOBODY } from './subscription.js';
import type { Tenant } from './tenant.js';

/** The third character of `spBv1.0/`. */
const UPPER_B = 0x42;
const BIRTH_LEVEL_END = Buffer.from('BIRTH/');
/** V8 keeps typed arrays up to this size on its heap, where they are cheap and keep no other memory alive. */
const HEAP_BYTES_MAX = 64;

/** A publisher that waits for the lease, or for the receivers of a topic. */
export interface Waiter {
  advance(): void;
}

/** A ROUTES_MATCH. All topics with the same signature wait for one. */
export class RouteRequest {
  isOpen = true;
  readonly waiting = new Set<Waiter>();
}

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
  /**
   * True if the topic is reserved, begins with `$delayed/`, or is that of a Sparkplug birth or certificate. All other
   * messages pay for one check only.
   */
  readonly isSpecial: boolean;
  /** True if the topic's messages stay on this node. */
  readonly isLocal: boolean;
  /** True if no store gets the topic's messages. */
  readonly isUnstored: boolean;
  private text: string | null = null;
  /** The limits within which the name was last found valid. */
  validWithin: TopicLimits | null = null;
  /** The offset and the page of the shard's receive memory at which the topic's name last appeared. */
  seenAt = 0;
  seenPage = -1;
  receivers = NO_RECEIVERS;
  routesVersion = -1;
  /** The receivers that the match thread has named. `ThreadFilters` adds the shards that it knows to `receivers`. */
  registered: Pick<Receivers, 'shards' | 'liveShards' | 'groups'> = NO_RECEIVERS;
  filtersVersion = -1;
  /** The last request to the match thread that the topic has waited for. */
  request: RouteRequest | null = null;
  subscribers = NOBODY;
  subscribersVersion = -1;

  constructor(tenant: Tenant, topicBytes: Buffer) {
    this.tenant = tenant;
    this.topicBytes = topicBytes;
    this.isReserved = topicBytes[0] === DOLLAR && isReserved(this.name);
    this.isSpecial =
      topicBytes[0] === DOLLAR
        ? this.isReserved || this.name.startsWith(DELAYED_PREFIX) || this.name.startsWith(CERTIFICATES)
        : this.isBirth;
    this.isLocal = this.isReserved && isLocal(this.name);
    this.isUnstored = this.isReserved && isUnstored(this.name);
  }

  get name(): string {
    return (this.text ??= this.topicBytes.toString('utf8'));
  }

  /** False if `receivers` may lack a shared group, or the offline members of one. */
  get hasAllGroups(): boolean {
    const { unknownStores } = this.receivers;
    return unknownStores.length === 0 || this.isUnstored || !unknownStores.includes(this.tenant.retainStore);
  }

  get isSys(): boolean {
    return this.topicBytes[0] === DOLLAR && this.name.startsWith('$SYS/');
  }

  /** True if a shared group may take the topic's messages. */
  get mayHaveGroups(): boolean {
    return this.receivers.groups.length > 0 || !this.hasAllGroups;
  }

  /** True for the topic of a Sparkplug NBIRTH or DBIRTH. Other names are not decoded for this. */
  get isBirth(): boolean {
    const { topicBytes } = this;
    if (!mayBeBirth(topicBytes, 0, topicBytes.length)) return false;
    const parsed = parseTopic(this.name);
    return parsed !== undefined && isBirth(parsed);
  }

  /** Returns the topic for another name of the same batch, which has the same receivers. */
  withName(topicBytes: Buffer): Topic {
    const topic = new Topic(this.tenant, topicBytes);
    topic.receivers = this.receivers;
    return topic;
  }

  /** Returns whether the range [start, end) of `bytes` is the topic's name. Names tend to differ near their end. */
  isNamed(bytes: Buffer, start: number, end: number): boolean {
    const { topicBytes } = this;
    if (topicBytes.length !== end - start) return false;
    for (let i = end - start - 1; i >= 0; i--) if (topicBytes[i] !== bytes[start + i]) return false;
    return true;
  }
}

/** Returns false if the name at [start, end) is certainly not that of a special topic. */
export function mayBeSpecial(bytes: Buffer, start: number, end: number): boolean {
  return bytes[start] === DOLLAR || mayBeBirth(bytes, start, end);
}

function mayBeBirth(bytes: Buffer, start: number, end: number): boolean {
  return bytes[start + 2] === UPPER_B && bytes.subarray(start, end).includes(BIRTH_LEVEL_END);
}

/** Copies a name. A long name that is not kept lies in the pool of small buffers, because memory of its own is slow. */
export function copyOfName(bytes: Buffer, start: number, end: number, isKept: boolean): Buffer {
  const length = end - start;
  const copy = isKept || length <= HEAP_BYTES_MAX ? Buffer.alloc(length) : Buffer.allocUnsafe(length);
  for (let i = 0; i < length; i++) copy[i] = bytes[start + i]!;
  return copy;
}
