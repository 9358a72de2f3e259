import { CERTIFICATES, isBirth, parseTopic } from '../../sparkplug/topics.js';
import { DELAYED_PREFIX } from '../../topic/delay.js';
import { DOLLAR } from '../../topic/level-key.js';
import { isLocal, isReserved, type TopicLimits } from '../../topic/topic.js';
import { NO_RECEIVERS, type Receivers } from './receivers.js';
import { NOBODY } from './subscription.js';
import type { Tenant } from './tenant.js';

/** The third character of `spBv1.0/`. */
const UPPER_B = 0x42;
const BIRTH_LEVEL_END = Buffer.from('BIRTH/');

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
  }

  get name(): string {
    return (this.text ??= this.topicBytes.toString('utf8'));
  }

  /** False if `receivers` may lack a shared group, or the offline members of one. No store gets a reserved topic. */
  get hasAllGroups(): boolean {
    const { unknownStores } = this.receivers;
    return unknownStores.length === 0 || this.isReserved || !unknownStores.includes(this.tenant.retainStore);
  }

  /** True if a shared group may take the topic's messages. */
  get mayHaveGroups(): boolean {
    return this.receivers.groups.length > 0 || !this.hasAllGroups;
  }

  /** True for the topic of a Sparkplug NBIRTH or DBIRTH. Other names are not decoded for this. */
  get isBirth(): boolean {
    const { topicBytes } = this;
    if (topicBytes[2] !== UPPER_B || !topicBytes.includes(BIRTH_LEVEL_END)) return false;
    const parsed = parseTopic(this.name);
    return parsed !== undefined && isBirth(parsed);
  }

  /** Returns whether the range [start, end) of `bytes` is the topic's name. Names tend to differ near their end. */
  isNamed(bytes: Buffer, start: number, end: number): boolean {
    const { topicBytes } = this;
    if (topicBytes.length !== end - start) return false;
    for (let i = end - start - 1; i >= 0; i--) if (topicBytes[i] !== bytes[start + i]) return false;
    return true;
  }
}
