/** Sends a retained status to one session whose last message on that topic was another (status-checks.ts). */
import { OP, STATUS } from '../../contract/contract.js';
import { readInserted, writeInsertForOne } from '../../contract/inbox-messages.js';
import { recipientOf } from '../../contract/inbox-push.js';
import { Message } from '../../contract/message.js';
import { markQueueEnd } from '../delivery/inbox-requests.js';
import { subscriptionsTo } from '../delivery/read-acl.js';
import type { Publication } from '../message/publication.js';
import { merge, type Subscription } from '../message/subscription.js';
import { callback } from '../peers/caller.js';
import type { OrderedSession } from './output-order.js';
import type { RetainedStatus } from './status-lookup.js';

/** Reports whether a connected session has been sent all messages that are queued for it now. */
export function checkCaughtUp(session: OrderedSession, done: (isCaughtUp: boolean) => void): void {
  const { storedQueue, queue, turns } = session;
  const isFree = () =>
    !session.ended &&
    session.outputOrder === null &&
    session.retainedFeed === null &&
    !queue.qos0Paths?.isMoving;
  if (storedQueue === null || !isFree()) return done(isFree() && queue.queuedCount === 0);
  markQueueEnd(storedQueue, mark => {
    const check = () => {
      const isReached = storedQueue.hasReached(mark);
      if (isReached || !isFree() || turns.monotonicMs() >= mark.dueMs)
        done(isReached && mark.lastSeq >= 0 && isFree());
      else turns.atNextTick(check);
    };
    check();
  });
}

/** The copies of a topic's messages that a session gets with the same subscription identifiers. */
export interface Copies {
  readonly topic: string;
  readonly ids: readonly number[] | null;
}

export type RepeatResult = 'sent' | 'unwanted' | 'failed';

/** Sends or queues a status, if the session still subscribes to it. */
export function repeatStatus(
  session: OrderedSession,
  copies: Copies,
  status: RetainedStatus,
  done: (result: RepeatResult) => void,
): void {
  const { publication } = status;
  session.router.setTopic(publication, session.tenant);
  const isOwn = status.client === recipientOf(session.tenant.name, session.clientId);
  if (session.ended) return isOwn ? done('unwanted') : insert(session, publication, done);
  const subscription = subscriptionFor(session, copies, isOwn);
  if (subscription === undefined) return done('unwanted');
  if (session.queue.isStored && publication.qos > 0 && subscription.qos > 0)
    return insert(session, publication, done);
  done(session.canWrite() && session.deliver(publication, subscription, false) ? 'sent' : 'failed');
}

/** A member of a shared group gets only some messages of a topic, so only ordinary subscriptions count. */
function subscriptionFor(
  session: OrderedSession,
  { topic, ids }: Copies,
  isOwn: boolean,
): Subscription | undefined {
  const matching = subscriptionsTo(session, topic).filter(({ group }) => group === null);
  const single = matching.find(one => one.hasOwnCopy && ids?.includes(one.ids![0]!));
  const parts = (single === undefined ? matching.filter(one => !one.hasOwnCopy) : [single]).filter(
    one => !(one.noLocal && isOwn) && session.readAcl?.allows(one, topic) !== false,
  );
  return parts.length > 1 ? merge(parts) : parts[0];
}

/** The store matches the message itself, because the client id may belong to another session by now. */
function insert(
  { router, drops, tenant, clientId }: OrderedSession,
  publication: Publication,
  done: (result: RepeatResult) => void,
): void {
  const message = publication.toMessage(new Message());
  // A client whose connection has ended can only be reached through its queue, which needs QoS 1.
  message.qos ||= 1;
  const call = callback(
    (status, reply) => {
      if (status !== STATUS.OK) return done('failed');
      const { receivers, dropped } = readInserted(reply);
      if (dropped > 0) drops.drop('queue_full', publication, clientId);
      done(receivers > 0 ? 'sent' : 'unwanted');
    },
    () => done('failed'),
  );
  writeInsertForOne(router.caller.begin(OP.INBOX_INSERT, call), tenant.name, clientId, message);
  router.caller.send(router.storeOf(tenant.name));
}
