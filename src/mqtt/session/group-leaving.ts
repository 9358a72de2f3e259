import type { LocalGroup } from '../message/local-group.js';
import { hasConnectedMember } from '../publish/group-probes.js';
import type { Session } from './session.js';

/**
 * Gives the messages that a session has not been sent yet to the other members of a shared group that it has left. If
 * no other member is connected, the session still gets them (MQTT 5, 3.10.4), so a last member can drain its queue.
 */
export function returnUnsent(session: Session, { key, filter }: LocalGroup): void {
  if (session.ended || (session.inboxConsumer === null && session.queuedCount === 0)) return;
  const { router, tenant, shard } = session;
  hasConnectedMember(router, tenant, key, has => {
    if (!has || session.ended || session.subscriptions.get(key) !== undefined) return;
    if (session.inboxConsumer !== null) return session.inboxConsumer.leaveGroup(filter);
    shard.groupMoves.move(session, session.sendQueue!.takeOfGroup(key));
  });
}
