import { NO_BYTES } from '../base/bytes.js';
import { isValidMqttUtf8 } from '../base/utf8.js';
import { splitShare } from '../config/bridge-filter.js';
import type { BridgeTopic } from '../config/bridges.js';
import type { Direction } from '../connector/connector.js';
import { SEND_RETAINED, type SubscribeRequest } from '../connector/packets.js';
import { checkTopicName, matches, PROTOCOL_TOPIC_LIMITS } from '../topic/topic.js';

/** The form in which the messages of one topic are passed on. */
export interface Mapping {
  readonly topic: Buffer;
  readonly keepsRetain: boolean;
  /** The highest QoS of the subscriptions that match the topic. */
  readonly qos: number;
  /** The topic's name at this broker. */
  readonly localTopic: string;
}

/** The mapping of the topic on which the bridge publishes its state. That topic is never passed on. */
export const OWN_TOPIC: Mapping = { topic: NO_BYTES, keepsRetain: true, qos: 0, localTopic: '' };

interface Rule {
  /** The filter at the sending broker, and the `$share/GROUP/` before it. */
  readonly filter: string;
  readonly share: string;
  readonly qos: number;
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
  readonly subscriptions: readonly SubscribeRequest[];
  private readonly direction: Direction;
  private readonly stateTopic: string | undefined;
  private readonly rules: readonly Rule[];
  private readonly cache = new Map<string, Mapping | null>();
  private cacheBytes = 0;

  constructor(topics: readonly BridgeTopic[], direction: Direction, stateTopic?: string) {
    this.direction = direction;
    this.stateTopic = stateTopic;
    this.rules = topics
      .filter(topic => topic.direction === direction || topic.direction === 'both')
      .map(({ filter: whole, qos, localPrefix, remotePrefix, retain }) => {
        const [from, to] = direction === 'out' ? [localPrefix, remotePrefix] : [remotePrefix, localPrefix];
        const [share, filter] = splitShare(whole);
        return { filter: from + filter, share, qos, from, to, keepsRetain: retain };
      })
      .filter(
        (rule, at, rules) =>
          rules.findIndex(one => one.share + one.filter === rule.share + rule.filter) === at,
      );
    this.subscriptions = this.rules.map(({ share, filter, qos, keepsRetain }) => {
      // The bridge reads this broker's retained messages itself. Those that lose their flag would look new each time.
      const incoming = keepsRetain ? SEND_RETAINED.ALWAYS : SEND_RETAINED.IF_NEW;
      return {
        filter: share + filter,
        qos,
        retainHandling: direction === 'in' ? incoming : SEND_RETAINED.NEVER,
      };
    });
  }

  /** The filters that match the topics at the receiving broker. */
  get targetFilters(): string[] {
    return this.rules.map(({ filter, from, to }) => to + filter.slice(from.length));
  }

  /** Returns whether a subscription of the present settings matches a topic. */
  selects(topic: Buffer): boolean {
    return this.rules.some(({ filter }) => matches(filter, topic.toString()));
  }

  /** Returns null if no rule matches, or if the result would be no valid topic. */
  map(topic: Buffer): Mapping | null {
    const key = topic.toString('latin1');
    let mapping = this.cache.get(key);
    if (mapping !== undefined) return mapping;
    mapping = isValidMqttUtf8(topic, 0, topic.length) ? this.find(topic.toString()) : null;
    if (this.cacheBytes > CACHE_BYTES_MAX) {
      this.cache.clear();
      this.cacheBytes = 0;
    }
    this.cacheBytes += 3 * key.length + ENTRY_BYTES;
    this.cache.set(key, mapping);
    return mapping;
  }

  private find(topic: string): Mapping | null {
    // The filter `prefix/#` also matches the topic `prefix`, which lacks the whole prefix.
    const rules = this.rules.filter(({ filter }) => matches(filter, topic));
    const rule = rules.find(({ from }) => topic.startsWith(from));
    if (rule === undefined) return null;
    const mapped = rule.to + topic.slice(rule.from.length);
    if (checkTopicName(mapped, PROTOCOL_TOPIC_LIMITS).kind === 'invalid') return null;
    const localTopic = this.direction === 'out' ? topic : mapped;
    if (localTopic === this.stateTopic) return OWN_TOPIC;
    const qos = Math.max(...rules.map(({ qos }) => qos));
    return { topic: Buffer.from(mapped), keepsRetain: rule.keepsRetain, qos, localTopic };
  }
}
