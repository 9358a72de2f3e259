/** The work of an mqtt thread for the messages that members return to their shared groups (contract/inbox.ts). */
import type { ByteReader } from '../../../common/base/bytes.js';
import { STATUS, type Status } from '../../../common/contract/contract.js';
import { Message, readMessage } from '../../../common/contract/message.js';
import { TAKE } from '../../../common/contract/remote.js';
import type { Dispatcher } from '../dispatch/dispatcher.js';
import { GroupRequest } from '../message/group-request.js';
import { KIND } from '../message/kind.js';
import { Publication } from '../message/publication.js';
import type { Tenant } from '../message/tenant.js';
import { ReportingPublisher } from './broker-publisher.js';
import { hasConnectedMember, probeGroup } from './group-probes.js';

/** A request whose messages take this much memory is a part of a backlog. */
const BACKLOG_BYTES = 64 * 1024; // @tiny 512 4096

/**
 * Handles INBOX_RETURNED. A stored backlog may be larger than the memory of clean members, so it is refused while all
 * connected members have long queues. The store asks again.
 */
export function publishReturned(
  dispatcher: Dispatcher,
  peer: number,
  callId: number,
  reader: ByteReader,
): void {
  const { router } = dispatcher;
  const { caller } = router;
  const incarnation = caller.incarnationOf(peer);
  const reply = (status: Status) => caller.reply(peer, incarnation, callId, status);
  const tenant = router.tenant(reader.text());
  const key = reader.text();
  const message = new Message();
  const all: Publication[] = [];
  while (reader.remaining > 0) {
    const id = reader.u53();
    all.push(markReturned(Publication.of(readMessage(reader, message)), key, id, dispatcher.clusterMs()));
  }
  const publish = () => publishAll(dispatcher, tenant, all, reply);
  if (all.reduce((sum, { costBytes }) => sum + costBytes, 0) < BACKLOG_BYTES) return publish();
  probeGroup(dispatcher, tenant, key, TAKE.PROBE_CAPACITY, hasCapacity => {
    if (hasCapacity) publish();
    else hasConnectedMember(router, tenant, key, has => (has ? reply(STATUS.UNAVAILABLE) : publish()));
  });
}

function publishAll(
  dispatcher: Dispatcher,
  tenant: Tenant,
  all: readonly Publication[],
  reply: (status: Status) => void,
): void {
  let status: Status = STATUS.OK;
  let open = 1;
  const settle = () => {
    if (--open === 0) reply(status);
  };
  const publisher = new ReportingPublisher(dispatcher, publication => {
    if (publication.mustBeRepeated) status = STATUS.UNAVAILABLE;
    settle();
  });
  for (const publication of all) {
    if (publication.expirySeconds === 0) dispatcher.drops.count('expired');
    else {
      open++;
      publisher.publish(tenant, publication);
    }
  }
  settle();
}

/**
 * Addresses a message to the shared group `key` alone. With a deduplication id it is a returned message; with 0 it counts as
 * new. `take` is as in `GroupRequest`.
 */
export function markReturned(
  publication: Publication,
  key: string,
  id: number,
  nowMs: number,
  take: number | null = null,
): Publication {
  publication.kind = id === 0 ? KIND.CLIENT : KIND.RETURNED;
  publication.deduplicationId = id;
  publication.addressTo(new GroupRequest(key, take));
  // Ranges remember an id for ten minutes from the message's time.
  publication.expirySeconds = publication.remainingSeconds(nowMs);
  publication.publishedAtMs = nowMs;
  return publication;
}
