/** The work of an mqtt thread for the messages that members return to their shared groups (contract/inbox.ts). */
import type { ByteReader } from '../../base/bytes.js';
import { DROP, DROPS } from '../../base/metrics.js';
import { STATUS, type Status } from '../../contract/contract.js';
import { Message, readMessage } from '../../contract/message.js';
import { REQUESTS_NAME, TAKE } from '../../contract/remote.js';
import { mustBeRepeated } from '../dispatch/store-calls.js';
import { Publication } from '../message/publication.js';
import type { Tenant } from '../message/tenant.js';
import type { Router } from '../routing/router.js';
import { ReportingPublisher } from './broker-publisher.js';

/** A request whose messages take this much memory is a part of a backlog. */
const BACKLOG_BYTES = 64 * 1024; // @tiny 512 4096

export class MovePublisher extends ReportingPublisher {
  readonly isMove = true;
}

/**
 * Handles INBOX_RETURNED. A stored backlog may be larger than the memory of clean members, so it is refused while all
 * connected members have long queues. The store asks again.
 */
export function publishReturned(router: Router, peer: number, callId: number, reader: ByteReader): void {
  const { caller } = router;
  const incarnation = caller.incarnationOf(peer);
  const reply = (status: Status) => caller.reply(peer, incarnation, callId, status);
  const tenant = router.tenant(reader.text());
  const key = reader.text();
  const message = new Message();
  const all: Publication[] = [];
  while (reader.remaining > 0) {
    const id = reader.u53();
    all.push(markReturned(Publication.of(readMessage(reader, message)), key, id, router.wallMs()));
  }
  const publish = () => publishAll(router, tenant, all, reply);
  if (all.reduce((sum, { costBytes }) => sum + costBytes, 0) < BACKLOG_BYTES) return publish();
  probeGroup(router, tenant, key, TAKE.PROBE_CAPACITY, hasCapacity => {
    if (hasCapacity) publish();
    else hasConnectedMember(router, tenant, key, has => (has ? reply(STATUS.UNAVAILABLE) : publish()));
  });
}

function publishAll(
  router: Router,
  tenant: Tenant,
  all: readonly Publication[],
  reply: (status: Status) => void,
): void {
  let status: Status = STATUS.OK;
  let open = 1;
  const settle = () => {
    if (--open === 0) reply(status);
  };
  const publisher = new ReportingPublisher(router, publication => {
    if (mustBeRepeated(publication)) status = STATUS.UNAVAILABLE;
    settle();
  });
  for (const publication of all) {
    if (publication.expirySeconds === 0) router.counters.values[DROPS + DROP.EXPIRED]! += 1;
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
function probeFor(key: string): Publication {
  const probe = new Publication();
  probe.topicBytes = Buffer.from(key.split('/').slice(2).join('/').replace(/[+#]/g, 'x'));
  return probe;
}

/**
 * Finds out whether the shared group `key` has a member of a kind in the cluster. Nodes of 0.4.0 and older read each kind
 * as WITH_CAPACITY. Their clients do not get the probe either, because it has expired and a persistent member is only named.
 */
export function probeGroup(
  router: Router,
  tenant: Tenant,
  key: string,
  kind: typeof TAKE.PROBE_IDLE | typeof TAKE.PROBE_CAPACITY,
  done: (has: boolean) => void,
): void {
  const probe = probeFor(key);
  probe.onlyGroup = key;
  probe.take = kind + REQUESTS_NAME;
  probe.qos = 1;
  probe.expirySeconds = 0;
  const publisher = new MovePublisher(router, ({ failure }) =>
    done(failure === 0 || failure === STATUS.NAMED),
  );
  publisher.publish(tenant, probe);
}

/** Handles INBOX_HAS_MEMBER. */
export function respondHasMember(router: Router, peer: number, callId: number, reader: ByteReader): void {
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
