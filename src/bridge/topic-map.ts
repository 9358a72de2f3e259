import type { BridgeTopic } from '../config/bridges.js';
import { checkTopicName, matches, PROTOCOL_TOPIC_LIMITS } from '../topic/topic.js';
import type { Subscription } from './packets.js';

export type Direction = 'in' | 'out';

/** The form in which the messages of one topic are passed on. */
export interface Mapping {
  readonly topic: Buffer;
  readonly keepsRetain: boolean;
}

interface Rule extends Subscription {
  readonly from: string;
  readonly to: string;
  readonly keepsRetain: boolean;
}

/** The cache is emptied when its topics have this many bytes, each counted with the overhead of its entry. */
const CACHE_BYTES_MAX = 4 * 1024 * 1024;
const ENTRY_BYTES = 200;

/** Maps the topics of one direction from the sending broker to the receiving one. The first matching rule applies. */
export class TopicMap {
  /** The subscriptions at the sending broker, with each filter once. */
  readonly subscriptions: readonly Subscription[];
  private readonly rules: readonly Rule[];
  private readonly cache = new Map<string, Mapping | null>();
  private cacheBytes = 0;

  constructor(topics: readonly BridgeTopic[], direction: Direction) {
    this.rules = topics
      .filter(topic => topic.direction === direction || topic.direction === 'both')
      .map(({ filter, qos, localPrefix, remotePrefix, retain }) => {
        const [from, to] = direction === 'out' ? [localPrefix, remotePrefix] : [remotePrefix, localPrefix];
        return { filter: from + filter, qos, from, to, keepsRetain: retain };
      });
    this.subscriptions = this.rules.filter(
      (rule, at, rules) => rules.findIndex(({ filter }) => filter === rule.filter) === at,
    );
  }

  /** Returns null if no rule matches, or if the result would be no valid topic. */
  map(topic: Buffer): Mapping | null {
    const key = topic.toString('latin1');
    let mapping = this.cache.get(key);
    if (mapping !== undefined) return mapping;
    mapping = this.find(topic.toString());
    if (this.cacheBytes > CACHE_BYTES_MAX) {
      this.cache.clear();
      this.cacheBytes = 0;
    }
    this.cacheBytes += 2 * key.length + ENTRY_BYTES;
    this.cache.set(key, mapping);
    return mapping;
  }

  private find(topic: string): Mapping | null {
    // The filter `prefix/#` also matches the topic `prefix`, which lacks the whole prefix.
    const rule = this.rules.find(({ filter, from }) => topic.startsWith(from) && matches(filter, topic));
    if (rule === undefined) return null;
    const mapped = rule.to + topic.slice(rule.from.length);
    if (checkTopicName(mapped, PROTOCOL_TOPIC_LIMITS).kind === 'invalid') return null;
    return { topic: Buffer.from(mapped), keepsRetain: rule.keepsRetain };
  }
}
