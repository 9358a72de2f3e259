import type { ByteReader } from '../../../common/base/bytes.js';
import { WILLS } from '../../../common/base/metrics.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import { encodeOrigin } from '../../../common/contract/origin.js';
import { readPublishTenant } from '../../../common/contract/shard.js';
import { readStoredWill, stampOfWill } from '../../../common/contract/will.js';
import { KIND } from '../message/kind.js';
import { Publication } from '../message/publication.js';
import { ReportingPublisher } from '../publish/broker-publisher.js';
import { wrapIfDelayed } from '../tenants/delayed-publish.js';
import type { DueParts } from './will-rights.js';

/**
 * Handles INBOX_WILL from a store, or from the main thread for a clean session of a dead node. Each will gets its own
 * publisher, so that wills do not wait for each other.
 */
export function publishStoredWill(parts: DueParts, peer: number, callId: number, reader: ByteReader): void {
  const { router, dispatcher, cluster, flusher, tenants, willRights } = parts;
  const name = readPublishTenant(reader);
  const will = readStoredWill(reader);
  const { message, origin } = will;
  const publication = Publication.of(message);
  const incarnation = router.caller.incarnationOf(peer);
  const stamp = stampOfWill(will);
  const dueMs = Math.min(will.dueMs ?? Number.POSITIVE_INFINITY, dispatcher.clusterMs());
  const reply = (status: Status) => router.caller.reply(peer, incarnation, callId, status);
  const publish = () => {
    tenants.accountOf(name); // The will is subject to the quotas of stored data.
    publication.kind = peer === router.links.main ? KIND.WILL : KIND.STORED_WILL;
    publication.deduplicationId = will.willId;
    // An older release has stored its wills without an id.
    if (publication.kind.isRepeatedBySource)
      publication.deduplicationId ||= dispatcher.deduplicationIds.next();
    publication.publishedAtMs = dispatcher.clusterMs();
    if (dispatcher.needsOrigins && origin !== undefined) publication.origin = encodeOrigin(origin);
    router.counters.values[WILLS]! += 1;
    parts.hooks.monitor?.published(name, origin?.clientId, publication, 'will');
    wrapIfDelayed(tenants, name, publication, () => origin);
    if (publication.retain && stamp !== null) {
      const times = { aliveMs: stamp.connectedMs, dueMs, uncertaintyMs: will.uncertaintyMs ?? 0 };
      publication.stamp = { ...stamp, clientId: origin!.clientId, ...times };
    }
    // The reply lets the will's client connect again, and its messages must not overtake the will.
    const flushAndReply = (status: Status) => flusher.thread(() => reply(status));
    const isRepeatedHere =
      cluster !== null && publication.stamp !== null && !publication.kind.isRepeatedBySource;
    const onFinished = (finished: Publication) => {
      if (finished === publication && !isRepeatedHere) flushAndReply(publication.status);
    };
    const publisher = new ReportingPublisher(dispatcher, onFinished, origin?.clientId);
    publisher.publish(router.tenant(name), publication);
    if (isRepeatedHere) publisher.whenDispatched(() => flushAndReply(STATUS.OK));
  };
  const { topicBytes, qos, retain } = publication;
  willRights.judgeStored(name, origin, { topic: topicBytes.toString('utf8'), qos, retain }, decision => {
    if (decision === false) willRights.countDropped(name, origin?.clientId, topicBytes);
    if (!decision) return reply(decision === null ? STATUS.UNAVAILABLE : STATUS.OK);
    if (cluster === null || stamp === null) return publish();
    cluster.willCheck.checkWill(name, origin!.clientId, stamp, isSuperseded =>
      isSuperseded ? reply(STATUS.OK) : publish(),
    );
  });
}
