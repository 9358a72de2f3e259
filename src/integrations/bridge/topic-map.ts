import { splitShare } from '../../broker/config/bridge-filter.js';
import type { BridgeTopic } from '../../broker/config/bridges.js';
import { NO_BYTES } from '../../common/base/bytes.js';
import {
  matchesBytes,
  PROTOCOL_TOPIC_LIMITS,
  TOPIC_ERROR,
  topicNameError,
} from '../../common/topic/topic.js';
import type { Direction } from '../connector/connector.js';
import { SEND_RETAINED, type SubscribeRequest } from '../connector/packets.js';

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
  readonly from: Buffer;
  readonly to: Buffer;
  readonly targetFilter: string;
  readonly keepsRetain: boolean;
}

/** Maps the topics of one direction from the sending broker to the receiving one. The first matching rule applies. */
export class TopicMap {
  /** The subscriptions at the sending broker, with each filter once. */
  readonly subscriptions: readonly SubscribeRequest[];
  private readonly direction: Direction;
  private readonly stateTopic: string | undefined;
  private readonly rules: readonly Rule[];

  constructor(topics: readonly BridgeTopic[], direction: Direction, stateTopic?: string) {
    this.direction = direction;
    this.stateTopic = stateTopic;
    this.rules = topics
      .filter(topic => topic.direction === direction || topic.direction === 'both')
      .map(({ filter: whole, qos, localPrefix, remotePrefix, retain }) => {
        const [from, to] = direction === 'out' ? [localPrefix, remotePrefix] : [remotePrefix, localPrefix];
        const [share, filter] = splitShare(whole);
        const prefixes = { from: Buffer.from(from), to: Buffer.from(to) };
        return {
          filter: from + filter,
          targetFilter: to + filter,
          share,
          qos,
          ...prefixes,
          keepsRetain: retain,
        };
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
    return this.rules.map(({ targetFilter }) => targetFilter);
  }

  /** Returns whether a subscription of the present settings matches a topic. */
  selects(topic: Buffer): boolean {
    return this.rules.some(({ filter }) => matchesBytes(filter, topic));
  }

  /** Returns null if no rule matches, or if the result would be no valid topic. The result may refer to `topic`. */
  map(topic: Buffer): Mapping | null {
    let first: Rule | undefined;
    let qos = 0;
    for (const rule of this.rules) {
      if (!matchesBytes(rule.filter, topic)) continue;
      qos = Math.max(qos, rule.qos);
      // The filter `prefix/#` also matches the topic `prefix`, which lacks the whole prefix.
      if (topic.length >= rule.from.length) first ??= rule;
    }
    if (first === undefined) return null;
    const { from, to, keepsRetain } = first;
    const mapped = from.length + to.length === 0 ? topic : Buffer.concat([to, topic.subarray(from.length)]);
    if (topicNameError(mapped, 0, mapped.length, PROTOCOL_TOPIC_LIMITS) !== TOPIC_ERROR.none) return null;
    const localTopic = (this.direction === 'out' ? topic : mapped).toString();
    return localTopic === this.stateTopic ? OWN_TOPIC : { topic: mapped, keepsRetain, qos, localTopic };
  }
}
