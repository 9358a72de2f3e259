import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { BATCH_MESSAGES_MAX } from '../../../common/contract/inbox-messages.js';
import { WANTS } from '../../../common/contract/interest.js';
import { TOPIC_ERROR, topicNameError } from '../../../common/topic/topic.js';
import type { PublishView } from '../../codec/publish-view.js';
import { PublishAcl } from '../auth/publish-acl.js';
import { UNMIXED_PACKETS } from '../message/batch.js';
import type { Publication } from '../message/publication.js';
import type { RewritingRule } from '../message/rewritten-batch.js';
import { mayBeSpecial, type Topic } from '../message/topic.js';
import { takeBatch } from '../publish/received-publish.js';
import type { Session } from './session.js';

/** Decides which of a client's packets join a batch (message/batch.ts). One object serves one batch after the other. */
class ClientBatchRule implements RewritingRule {
  mayMix = false;
  /** The length of the `$delayed/SECONDS/` with which all topics of the batch begin, or 0. */
  delayBytes = 0;
  session: Session | null = null;
  batch: Publication | null = null;

  takesTopic(bytes: Buffer, start: number, end: number): boolean {
    if (!this.mayMix) return false;
    const session = this.session!;
    const { qos, retain, isMixed } = this.batch!;
    const { policy, access } = session.connection;
    const isAlike =
      topicNameError(bytes, start, end, policy.topicLimits) === TOPIC_ERROR.none &&
      (this.delayBytes === 0
        ? this.hasSameReceivers(bytes, start, end)
        : this.hasSameDelay(bytes, start, end));
    if (!isAlike && !isMixed) session.topics.unmixedPackets = UNMIXED_PACKETS;
    if (!isAlike || access.permitsAll) return isAlike;
    const acl = (session.publishAcl ??= new PublishAcl());
    return acl.mayPublishTo(
      access.authorizer,
      session.identity,
      bytes,
      start + this.delayBytes,
      end,
      qos,
      retain,
    );
  }

  takesPacketId(packetId: number): boolean {
    return this.session!.inflightIn!.join(packetId);
  }

  topicOfAlias(alias: number): Topic | undefined {
    return this.session!.topics.ofAlias(alias);
  }

  private hasSameReceivers(bytes: Buffer, start: number, end: number): boolean {
    const session = this.session!;
    const { topic, retain } = this.batch!;
    const { taps } = session.dispatcher;
    return (
      !mayBeSpecial(bytes, start, end) &&
      !(retain && session.isStatusTopic(bytes, start, end)) &&
      session.router.sameReceivers.has(bytes, start, end) &&
      (taps.isEmpty || taps.areSame(topic!, bytes, start, end))
    );
  }

  private hasSameDelay(bytes: Buffer, start: number, end: number): boolean {
    const { topicBytes } = this.batch!;
    const nameAt = start + this.delayBytes;
    for (let at = start; at < nameAt; at++) if (bytes[at] !== topicBytes[at - start]) return false;
    return nameAt < end && !mayBeSpecial(bytes, nameAt, end);
  }
}

const RULE = new ClientBatchRule();

/**
 * Extends a publication into a batch, within the client's limits. No batch is formed if a plugin must see each message.
 * `delayBytes` is the length of the prefix of a delayed message, whose only receiver is the store.
 */
export function beginBatch(
  session: Session,
  publication: Publication,
  view: PublishView,
  delayBytes = 0,
): void {
  const { router, connection, hooks } = session;
  const { throttle, policy, io } = connection;
  const { qos, packetStart, packetEnd } = view;
  const topic = publication.topic!;
  const isDelayed = delayBytes > 0;
  if (hooks.observer !== null || !session.dispatchesAtOnce(topic)) return;
  if (!(isDelayed ? qos === 1 && publication.expirySeconds < 0 : receiversTakeBatches(session, publication)))
    return;
  const inbound = qos > 0 ? session.inflightIn : null;
  let capacity = Math.min(
    io.limits.pendingPublishMax - session.pendingCount,
    policy.limits.inflightInboundMax - (inbound?.open ?? 0),
  );
  if (throttle !== null) capacity = Math.min(capacity, throttle.inputCapacity(packetEnd - packetStart));
  if (isDelayed || (qos > 0 && topic.receivers.spans !== null))
    capacity = Math.min(capacity, BATCH_MESSAGES_MAX - 1);
  RULE.session = session;
  RULE.batch = publication;
  RULE.delayBytes = delayBytes;
  RULE.mayMix = mayMix(session);
  router.sameReceivers.begin(topic, false);
  takeBatch(publication, view, capacity, RULE, connection.memory, io.counters);
  router.sameReceivers.end();
  RULE.session = RULE.batch = null;
  const more = publication.count - 1;
  if (throttle !== null) throttle.received(more, view.packetEnd - packetEnd);
  if (inbound !== null) inbound.open += more;
  connection.countMessagesReceived(qos, more);
  connection.receivedPackets += more;
}

/** A trace and an authorizer that asks a server must each see the other topics by themselves. */
function mayMix({ topics, hooks, connection }: Session): boolean {
  if (topics.unmixedPackets === 0) return hooks.monitor?.hasTraces !== true && !connection.access.hasAsyncAcl;
  topics.unmixedPackets--;
  return false;
}

/** Returns whether a QoS 2 message has its own mark in the store, or its own reply from the thread of a persistent member. */
function isStoredSingly({ queue, router: { links } }: Session, { receivers }: Topic): boolean {
  const self = links.shards[links.shard]!;
  return queue.isStored || receivers.groups.some(group => group.isStored && group.hasMembersBeside(self));
}

/** Returns whether a live message may go to another node. The batches between nodes have neither QoS 2 nor an expiry. */
function mayLeaveNode({ dispatcher }: Session, { receivers, mayHaveGroups }: Topic, qos: number): boolean {
  if (dispatcher.cluster === null) return false;
  return mayHaveGroups || receivers.hosts.some(({ wants }) => qos === 0 || (wants & WANTS.LIVE) !== 0);
}

/**
 * Returns false if a message could wait for a gate or for its groups, or if a group could not take the batch apart. A group
 * must be the only receiver that a member could be, because that member would get its two copies out of order. A sink is no
 * member. At QoS 0 the group's messages share one object, which an offer to another thread would keep.
 */
function receiversTakeBatches(session: Session, publication: Publication): boolean {
  const { qos, retain, expirySeconds, topicBytes } = publication;
  const topic = publication.topic!;
  const { router, dispatcher } = session;
  if (retain && session.isStatusTopic(topicBytes, 0, topicBytes.length)) return false;
  const { taps, gates, unknownGroups } = dispatcher;
  const { shards, liveShards, hosts, spans } = topic.receivers;
  if (expirySeconds === 0 || (expirySeconds > 0 && mayLeaveNode(session, topic, qos))) return false;
  if (qos === 2 && (isStoredSingly(session, topic) || mayLeaveNode(session, topic, qos))) return false;
  if (qos > 0 && (unknownGroups.wouldHold(topic) || (gates.isAnyClosed && gates.closedFor(topic, session))))
    return false;
  const groups = taps.isEmpty ? topic.receivers.groups : taps.servedGroups(topic, session);
  if (groups.length === 0) return true;
  const { subscriptions } = router.subscribers.of(topic);
  const group = groups[0]!;
  if (qos === 0)
    return groups.length + subscriptions.length + shards.length + hosts.length === 1 && !group.isOnOtherShard;
  if (groups.length + liveShards.length > 1 || hosts.some(({ wants }) => (wants & WANTS.LIVE) !== 0))
    return false;
  if (!subscriptions.every(({ subscriber }) => subscriber.clientId.startsWith(BRIDGE_ID_PREFIX)))
    return false;
  if (spans === null || !group.isStored) return true;
  // Only this thread's members are known to have no ordinary subscription in the store.
  const { links } = router;
  if (group.ordered?.hasAbsent) return false;
  return group.destinationCount > 0 && !group.hasMembersBeside(links.shards[links.shard]!);
}
