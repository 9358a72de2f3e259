/** Sends a retained status to one session whose last message on that topic was another (checks.ts). */
import { OP, STATUS } from '../../contract/contract.js';
import { readInserted, writeInsertForOne } from '../../contract/inbox-messages.js';
import { recipientOf } from '../../contract/inbox-push.js';
import { Message } from '../../contract/message.js';
import { markQueueEnd } from '../delivery/inbox-requests.js';
import { subscriptionsTo } from '../delivery/read-acl.js';
import { hashOfPayload } from '../message/payload-hash.js';
import type { Publication } from '../message/publication.js';
import { merge, type Subscription } from '../message/subscription.js';
import { callback } from '../peers/caller.js';
import type { OrderedSession } from '../retained/output-order.js';
import type { DeviceStatus } from './lookup.js';
import type { NotedTopic, Repeat } from './topics.js';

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
  readonly topic: NotedTopic;
  readonly ids: readonly number[] | null;
}

/** Returns the identifier that tells such copies apart, or 0 if they have none. */
export function lowestOf(ids: Copies['ids']): number {
  return ids === null || ids.length === 0 ? 0 : Math.min(...ids);
}

export type RepeatResult = 'sent' | 'unwanted' | 'failed';

/** Returns true if a message without RETAIN may have been published after a status, which must then not be repeated. */
export function isOutdated({ unretainedMs }: NotedTopic, { publishedAtMs }: Publication): boolean {
  return unretainedMs >= publishedAtMs;
}

/** Sends or queues a status, if the session still subscribes to it. */
export function repeatStatus(
  session: OrderedSession,
  copies: Copies,
  status: DeviceStatus,
  done: (result: RepeatResult) => void,
): void {
  const { publication } = status;
  const { topic } = copies;
  if (isOutdated(topic, publication)) return done('unwanted');
  session.router.setTopic(publication, session.tenant);
  const isOwn = status.client === recipientOf(session.tenant.name, session.clientId);
  // This thread cannot see the later messages in the queue of an ended connection, so the topic must have only statuses.
  if (session.ended)
    return isOwn || topic.unretainedMs > 0 ? done('unwanted') : insert(session, publication, done);
  const subscription = subscriptionFor(session, copies, isOwn);
  if (subscription === undefined) return done('unwanted');
  if (session.queue.isStored && publication.qos > 0 && subscription.qos > 0) {
    topic.queuedRepeat = withReceiver(topic.queuedRepeat, session, status);
    return insert(session, publication, done);
  }
  done(session.canWrite() && session.deliver(publication, subscription, false) ? 'sent' : 'failed');
}

function withReceiver(
  last: Repeat | null,
  session: OrderedSession,
  { publication, decidedMs }: DeviceStatus,
): Repeat {
  const sessions = isRepeatOf(last, publication) ? last!.sessions : new WeakSet();
  const { publishedAtMs } = publication;
  return { publishedAtMs, hash: hashOfPayload(publication), decidedMs, sessions: sessions.add(session) };
}

function isRepeatOf(repeat: Repeat | null, publication: Publication): boolean {
  return repeat?.publishedAtMs === publication.publishedAtMs && repeat.hash === hashOfPayload(publication);
}

/** Returns false for a repeat that a later message has passed on its way through the session's queue. */
export function admitsQueued(
  session: OrderedSession,
  topic: NotedTopic | undefined,
  publication: Publication,
): boolean {
  if (topic === undefined || !isRepeatOf(topic.queuedRepeat, publication)) return true;
  const { sessions, decidedMs } = topic.queuedRepeat!;
  return !sessions.delete(session) || (topic.retainedMs <= decidedMs && !isOutdated(topic, publication));
}

/** A member of a shared group gets only some messages of a topic, so only ordinary subscriptions count. */
function subscriptionFor(
  session: OrderedSession,
  { topic: { name: topic }, ids }: Copies,
  isOwn: boolean,
): Subscription | undefined {
  const matching = subscriptionsTo(session, topic).filter(({ group }) => group === null);
  const single = matching.find(one => one.hasOwnCopy && ids?.includes(one.ids![0]!));
  const parts = (single === undefined ? matching.filter(one => !one.hasOwnCopy) : [single]).filter(
    one => !(one.noLocal && isOwn) && session.readAcl?.allows(one, topic) !== false,
  );
  const subscription = parts.length > 1 ? merge(parts) : parts[0];
  // After a change of identifiers, the later messages have come as other copies, which have their own check.
  return subscription !== undefined && lowestOf(subscription.ids) === lowestOf(ids)
    ? subscription
    : undefined;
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
