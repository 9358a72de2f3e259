import { REASON } from '../codec/packet.js';
import type { PublishView } from '../codec/publish-view.js';
import type { Connection } from '../connection/connection.js';
import { type ReceiveMemory, sameWords } from '../connection/receive-memory.js';
import type { Tenant, Topic } from '../tenant.js';
import { BY_LIMIT, topicViolation } from './publish-checks.js';

/** Finds the topics that one client publishes to: by alias, as the one before, or in the tenant's table. */
export class PublishedTopics {
  /** The topic of the PUBLISH at hand is refused by our settings, not by the protocol. */
  beyondLimits = false;
  private readonly connection: Connection;
  private readonly tenant: Tenant;
  private incomingAliases: (Topic | undefined)[] | null = null;
  private lastTopic: Topic | null = null;

  constructor(connection: Connection, tenant: Tenant) {
    this.connection = connection;
    this.tenant = tenant;
  }

  /** The topic by name or alias; null after a failure, or with `beyondLimits` set. */
  of(view: PublishView): Topic | null {
    this.beyondLimits = false;
    const { buffer, topicStart, topicEnd, topicAlias } = view;
    if (topicStart === topicEnd) {
      const known = this.incomingAliases?.[topicAlias];
      if (known !== undefined) return this.alive(known);
      this.connection.fail(REASON.protocolError, 'MQTT-3.3.2-7', 'the topic alias is not set');
      return null;
    }
    let topic = this.lastTopic;
    if (
      topic === null ||
      topic.slot < 0 ||
      !isNameOf(topic, this.connection.memory, buffer, topicStart, topicEnd)
    ) {
      topic = this.lookUp(buffer, topicStart, topicEnd);
      if (topic === null) return null;
      this.lastTopic = topic;
    }
    if (topicAlias !== 0) {
      if (topicAlias > this.connection.shard.limits.topicAliasMax) {
        const why = 'the topic alias is above the maximum';
        this.connection.fail(REASON.topicAliasInvalid, 'MQTT-3.3.2-9', why);
        return null;
      }
      this.incomingAliases ??= [];
      this.incomingAliases[topicAlias] = topic;
    }
    return topic;
  }

  /** The entry that stands for the same topic in the cache now. */
  private alive(topic: Topic): Topic {
    if (topic.slot >= 0) return topic;
    return this.connection.shard.router.topicOf(this.tenant, topic.topicBytes, 0, topic.topicBytes.length);
  }

  private lookUp(buffer: Buffer, start: number, end: number): Topic | null {
    const found = this.tenant.topics.find(buffer, start, end);
    if (found !== undefined) return found;
    const violation = topicViolation(buffer, start, end, this.connection.shard.topicLimits);
    if (violation === null) return this.connection.shard.router.topicOf(this.tenant, buffer, start, end);
    this.beyondLimits = violation.clause === BY_LIMIT;
    if (!this.beyondLimits) this.connection.fail(violation.reasonCode, violation.clause, violation.why);
    return null;
  }
}

/**
 * Whether these bytes are the topic's name. A client sends many messages to one topic, and they come together, so the
 * name is compared with itself a packet ago, a word at a time: a third of the time that a loop over bytes takes, and
 * a tenth of the CPU of a message of QoS 0 (200 publishers to one subscriber 0.22 and 0.19 µs, alternating).
 */
function isNameOf(topic: Topic, memory: ReceiveMemory, buffer: Buffer, start: number, end: number): boolean {
  const length = end - start;
  if (topic.topicBytes.length !== length) return false;
  const isHere = buffer === memory.bytes && length >= 4;
  if (isHere && topic.seenPage === memory.page) return sameWords(memory.words, topic.seenAt, start, length);
  if (!sameBytes(topic.topicBytes, buffer, start, end)) return false;
  if (isHere) {
    topic.seenPage = memory.page;
    topic.seenAt = start;
  }
  return true;
}

/** Whether [start, end) of `bytes` is as `copy`. */
function sameBytes(copy: Buffer, bytes: Buffer, start: number, end: number): boolean {
  const length = end - start;
  if (copy.length !== length) return false;
  for (let i = 0; i < length; i++) if (copy[i] !== bytes[start + i]) return false;
  return true;
}
