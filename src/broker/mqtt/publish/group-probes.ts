/** Finds out whether a shared group has members anywhere in the cluster. */

import type { ByteReader } from '../../../common/base/bytes.js';
import { STATUS } from '../../../common/contract/contract.js';
import { type ProbeTake, probeMessage } from '../../../common/contract/remote.js';
import type { Dispatcher } from '../dispatch/dispatcher.js';
import { GroupRequest } from '../message/group-request.js';
import { Publication } from '../message/publication.js';
import type { Tenant } from '../message/tenant.js';
import type { TopicGroup } from '../message/topic-group.js';
import type { Router } from '../routing/router.js';
import { MovePublisher } from './broker-publisher.js';

/** Returns a topic that the filter of the shared group `key` matches. Groups are found among the receivers of a topic. */
function topicOfGroup(key: string): Buffer {
  return Buffer.from(key.split('/').slice(2).join('/').replace(/[+#]/g, 'x'));
}

/** Finds out whether the shared group `key` has a member that `take` allows. The probe travels as a message would. */
export function probeGroup(
  dispatcher: Dispatcher,
  tenant: Tenant,
  key: string,
  take: ProbeTake,
  done: (has: boolean) => void,
): void {
  const probe = Publication.of(probeMessage(topicOfGroup(key)));
  probe.addressTo(new GroupRequest(key, take, true));
  const publisher = new MovePublisher(dispatcher, ({ status }) =>
    done(status === STATUS.OK || status === STATUS.NAMED),
  );
  publisher.publish(tenant, probe);
}

/** Finds out from the routes whether the shared group `key` has a connected member. */
export function hasConnectedMember(
  router: Router,
  tenant: Tenant,
  key: string,
  done: (has: boolean) => void,
): void {
  if (tenant.groups.has(key)) return done(true);
  const { shards, shard } = router.links;
  const name = topicOfGroup(key);
  const topic = router.topicOf(tenant, name, 0, name.length);
  // The routes may still show a member that has just left this thread.
  const isFound = (group: TopicGroup) => group.key === key && group.hasMembersBeside(shards[shard]!);
  router.whenReady(topic, () => done(topic.receivers.groups.some(isFound)));
}

/** Handles INBOX_HAS_MEMBER. */
export function respondHasMember(router: Router, peer: number, callId: number, reader: ByteReader): void {
  const { caller } = router;
  const incarnation = caller.incarnationOf(peer);
  hasConnectedMember(router, router.tenant(reader.text()), reader.text(), has =>
    caller.reply(peer, incarnation, callId, has ? STATUS.OK : STATUS.GONE),
  );
}
