/** The work of an mqtt thread for the messages that members return to their shared groups (contract/inbox.ts). */
import type { ByteReader } from '../../base/bytes.js';
import { DROP, DROPS } from '../../base/metrics.js';
import { STATUS, type Status } from '../../contract/contract.js';
import { Message, readMessage } from '../../contract/message.js';
import type { Router } from '../routing/router.js';
import type { Tenant } from '../tenant.js';
import { ReportingPublisher } from './broker-publisher.js';
import { Publication } from './publication.js';
import { mustBeRepeated } from './store-calls.js';

/** Handles INBOX_RETURNED. */
export function publishReturned(router: Router, peer: number, callId: number, reader: ByteReader): void {
  const { caller, counters } = router;
  const incarnation = caller.incarnationOf(peer);
  const tenant = router.tenant(reader.text());
  const group = reader.text();
  const nowMs = router.wallMs();
  const message = new Message();
  let status: Status = STATUS.OK;
  let open = 1;
  const settle = () => {
    if (--open === 0) caller.reply(peer, incarnation, callId, status);
  };
  const publisher = new ReportingPublisher(router, publication => {
    if (mustBeRepeated(publication)) status = STATUS.UNAVAILABLE;
    settle();
  });
  while (reader.remaining > 0) {
    const deduplicationId = reader.u53();
    const publication = markReturned(
      Publication.of(readMessage(reader, message)),
      group,
      deduplicationId,
      nowMs,
    );
    if (publication.expirySeconds === 0) counters.values[DROPS + DROP.EXPIRED]! += 1;
    else {
      open++;
      publisher.publish(tenant, publication);
    }
  }
  settle();
}

/** Addresses a message to the shared group `key` alone, with the deduplication id of a returned message. */
export function markReturned(publication: Publication, key: string, id: number, nowMs: number): Publication {
  publication.deduplicationId = id;
  publication.onlyGroup = key;
  // Ranges remember an id for ten minutes from the message's time.
  publication.expirySeconds = publication.remainingSeconds(nowMs);
  publication.publishedAtMs = nowMs;
  return publication;
}

/** Returns an empty message to a topic that the filter of the shared group `key` matches. */
export function probeFor(key: string): Publication {
  const probe = new Publication();
  probe.topicBytes = Buffer.from(key.split('/').slice(2).join('/').replace(/[+#]/g, 'x'));
  return probe;
}

/** Handles INBOX_HAS_MEMBER. */
export function answerHasMember(router: Router, peer: number, callId: number, reader: ByteReader): void {
  const { caller } = router;
  const incarnation = caller.incarnationOf(peer);
  hasConnectedMember(router, router.tenant(reader.text()), reader.text(), has =>
    caller.reply(peer, incarnation, callId, has ? STATUS.OK : STATUS.GONE),
  );
}

/** Finds out whether the shared group `key` has a connected member in the cluster. It routes a message that nobody gets. */
export function hasConnectedMember(
  router: Router,
  tenant: Tenant,
  key: string,
  done: (has: boolean) => void,
): void {
  if (tenant.groups.has(key)) return done(true);
  const { shards, shard } = router.links;
  const probe = probeFor(key);
  probe.onlyGroup = '';
  // The routes may still show a member that has just left this thread.
  const isFound = ({ topic }: Publication) =>
    topic!.receivers.groups.some(group => group.key === key && group.hasMembersBeside(shards[shard]!));
  new ReportingPublisher(router, routed => done(isFound(routed))).publish(tenant, probe);
}
