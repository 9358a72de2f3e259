import { REASON } from '../../codec/codec.js';
import type { PublishView } from '../../codec/publish-view.js';
import { type ReceiveMemory, sameWords } from '../../transport/receive-memory.js';
import type { Connection } from '../connection/connection.js';
import type { Tenant } from '../message/tenant.js';
import type { Topic } from '../message/topic.js';
import { BY_LIMIT, topicViolation } from '../publish/publish-checks.js';
import type { Router } from '../routing/router.js';

interface Publishing {
  readonly connection: Connection;
  readonly tenant: Tenant;
  readonly router: Router;
}

/**
 * Finds the `Topic` for each PUBLISH of one client: by its alias, by comparison with the previous topic, or from the
 * router.
 */
export class PublishedTopics {
  /** True if the last topic was refused by the configured limits rather than by the protocol. */
  beyondLimits = false;
  /** The number of packets that will not try to form a batch with other topics (batching.ts). */
  unmixedPackets = 0;
  private readonly session: Publishing;
  private incomingAliases: (Topic | undefined)[] | null = null;
  private lastTopic: Topic | null = null;
  /** A single message leaves no topic behind, because that would take half a kilobyte for each device of a fleet. */
  private isBusy = false;

  constructor(session: Publishing) {
    this.session = session;
  }

  /** The client's latest topic, if it has published more than once. */
  get last(): Topic | null {
    return this.lastTopic;
  }

  /** Returns the packet's topic. Returns null if the topic has closed the connection, or if `beyondLimits` is set. */
  of(view: PublishView): Topic | null {
    this.beyondLimits = false;
    const { buffer, topicStart, topicEnd, topicAlias } = view;
    if (topicStart === topicEnd) {
      const known = this.ofAlias(topicAlias);
      if (known !== undefined) return known;
      this.session.connection.fail(REASON.protocolError, 'MQTT-3.3.2-7', 'the topic alias is not set');
      return null;
    }
    let topic = this.lastTopic;
    if (topic === null || !isNameOf(topic, this.session.connection.memory, buffer, topicStart, topicEnd)) {
      topic = this.lookUp(buffer, topicStart, topicEnd);
      if (topic === null) return null;
      if (this.isBusy) this.lastTopic = topic;
      this.isBusy = true;
    }
    if (topicAlias !== 0) {
      if (topicAlias > this.session.connection.policy.limits.topicAliasMax) {
        const reason = 'the topic alias is above the maximum';
        this.session.connection.fail(REASON.topicAliasInvalid, 'MQTT-3.3.2-9', reason);
        return null;
      }
      this.incomingAliases ??= [];
      this.incomingAliases[topicAlias] = topic;
    }
    return topic;
  }

  ofAlias(alias: number): Topic | undefined {
    return this.incomingAliases?.[alias];
  }

  /** Frees the last topic, so that the next one is checked against the limits even if it is the same. */
  forgetLast(): void {
    this.lastTopic = null;
    this.isBusy = false;
  }

  /** Drops all topics. Those of an ended session would keep other ended sessions in memory, and they further ones. */
  clear(): void {
    this.lastTopic = this.incomingAliases = null;
  }

  private lookUp(buffer: Buffer, start: number, end: number): Topic | null {
    const { router, connection } = this.session;
    const { policy } = connection;
    const topic = router.topicOf(this.session.tenant, buffer, start, end);
    if (topic.validWithin === policy.topicLimits) return topic;
    const violation = topicViolation(buffer, start, end, policy.topicLimits);
    if (violation === null) {
      topic.validWithin = policy.topicLimits;
      return topic;
    }
    this.beyondLimits = violation.clause === BY_LIMIT;
    if (!this.beyondLimits)
      this.session.connection.fail(violation.reasonCode, violation.clause, violation.reason);
    return null;
  }
}

/**
 * Returns whether the bytes are the topic's name. A client often sends many messages to one topic together, so the name
 * is compared word by word with its earlier occurrence in the receive memory. That is faster than a loop over bytes.
 */
function isNameOf(topic: Topic, memory: ReceiveMemory, buffer: Buffer, start: number, end: number): boolean {
  const length = end - start;
  if (topic.topicBytes.length !== length) return false;
  const isHere = buffer === memory.bytes && length >= 4;
  if (isHere && topic.seenPage === memory.page) return sameWords(memory.words, topic.seenAt, start, length);
  if (!topic.isNamed(buffer, start, end)) return false;
  if (isHere) {
    topic.seenPage = memory.page;
    topic.seenAt = start;
  }
  return true;
}
