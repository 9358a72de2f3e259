import type { ByteReader } from '../../base/bytes.js';
import { WILLS } from '../../base/metrics.js';
import { STATUS, type Status } from '../../contract/contract.js';
import { readConnectionStamp } from '../../contract/fence.js';
import { Message, readMessage } from '../../contract/message.js';
import { encodeOrigin } from '../../contract/origin.js';
import { readPublishTenant } from '../../contract/shard.js';
import { readWillOrigin } from '../../contract/will.js';
import { statusOf } from '../dispatch/store-calls.js';
import { Publication } from '../message/publication.js';
import { ReportingPublisher } from '../publish/broker-publisher.js';
import type { Shard } from '../shard.js';
import { wrapIfDelayed } from '../tenants/delayed-publish.js';

/**
 * Handles INBOX_WILL from a store, or from the main thread for a clean session of a dead node. Each will gets its own
 * publisher, so that wills do not wait for each other.
 */
export function publishStoredWill(shard: Shard, peer: number, callId: number, reader: ByteReader): void {
  const { router, flusher, tenants, willRights } = shard;
  const name = readPublishTenant(reader);
  const publication = Publication.of(readMessage(reader, new Message()));
  const origin = readWillOrigin(reader);
  const incarnation = router.caller.incarnationOf(peer);
  const stamp = router.fence && readConnectionStamp(reader);
  const reply = (status: Status) => router.caller.reply(peer, incarnation, callId, status);
  const publish = () => {
    tenants.accountOf(name); // The will is subject to the quotas of stored data.
    if (peer !== router.links.main)
      publication.deduplicationId = router.deduplicationIds.ofStored(publication);
    publication.publishedAtMs = router.wallMs();
    if (router.taps !== null && origin !== undefined) publication.origin = encodeOrigin(origin);
    router.counters.values[WILLS]! += 1;
    shard.monitor?.published(name, origin?.clientId, publication, 'will');
    wrapIfDelayed(shard, name, publication, () => origin);
    publication.isWill = true;
    if (publication.retain) publication.stamp = stamp;
    // The reply lets the will's client connect again, and its messages must not overtake the will.
    const flushAndReply = (status: Status) => flusher.thread(() => reply(status));
    const isRepeatedHere = publication.stamp !== null && publication.deduplicationId === 0;
    const publisher = new ReportingPublisher(router, finished => {
      if (finished === publication && !isRepeatedHere) flushAndReply(statusOf(publication));
    });
    publisher.publish(router.tenant(name), publication);
    if (isRepeatedHere) publisher.whenDispatched(() => flushAndReply(STATUS.OK));
  };
  const { topicBytes, qos, retain } = publication;
  willRights.judgeStored(name, origin, { topic: topicBytes.toString('utf8'), qos, retain }, decision => {
    if (decision === false) willRights.countDropped(name, origin?.clientId, topicBytes);
    if (!decision) return reply(decision === null ? STATUS.UNAVAILABLE : STATUS.OK);
    if (stamp === null) return publish();
    router.fence!.checkWill(name, origin!.clientId, stamp, isSuperseded =>
      isSuperseded ? reply(STATUS.OK) : publish(),
    );
  });
}
