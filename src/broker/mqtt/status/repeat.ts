/** Sends a retained status to one session whose last message on that topic was another (checks.ts). */
import { OP, STATUS } from '../../../common/contract/contract.js';
import { readInserted, writeInsertForOne } from '../../../common/contract/inbox-messages.js';
import { recipientOf } from '../../../common/contract/inbox-push.js';
import { Message } from '../../../common/contract/message.js';
import { markQueueEnd } from '../delivery/inbox-requests.js';
import { subscriptionsTo } from '../delivery/read-acl.js';
import { hashOfPayload } from '../message/payload-hash.js';
import type { Publication } from '../message/publication.js';
import { merge, type Subscription } from '../message/subscription.js';
import { callback } from '../peers/caller.js';
import type { OrderedSession } from '../retained/output-order.js';
import type { DeviceStatus } from './lookup.js';
import { SessionNotes } from './session-notes.js';
import type { NotedTopic } from './topics.js';

/** The approximate memory of a `Repeat`. */
const REPEAT_BYTES = 300;

/** Reports whether a connected session has been sent all messages that are queued for it now. */
export function checkCaughtUp(session: OrderedSession, done: (isCaughtUp: boolean) => void): void {
  const { storedQueue, queue, turns } = session;
  const isFree = () =>
    !session.ended &&
    session.outputOrder === null &&
    session.retainedFeed === null &&
    session.connection.line === null &&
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

/** Returns true if a subscription gets a status through its session's stored queue. */
export function isQueued(
  { queue }: OrderedSession,
  to: Subscription | undefined,
  status: Publication,
): boolean {
  return queue.isStored && status.qos > 0 && to !== undefined && to.qos > 0;
}

/** Identifies a status. All attempts at a stored will have the same time (publish/retain-step.ts). */
export function digestOf(status: Publication): number {
  return toDigest(hashOfPayload(status), status.publishedAtMs);
}

export const toDigest = (payloadHash: number, publishedAtMs: number): number => payloadHash ^ publishedAtMs;

/** The last status that was repeated to a session on a topic. */
interface Repeat {
  readonly digest: number;
  /** The store's `decidedMs` while the repeat is on its way through the session's queue, and otherwise null. */
  queuedAtMs: number | null;
  /** The copies that have been sent, each by its lowest identifier. */
  readonly sent: Set<number>;
}

/** Sends repeats. The original of a repeat may only have been delayed, so a session gets whichever of the two comes first. */
export class Repeats {
  readonly notes: SessionNotes<Repeat>;

  constructor(bytesMax: number) {
    this.notes = new SessionNotes(bytesMax, REPEAT_BYTES);
  }

  /** Sends or queues a status, if the session still subscribes to it. */
  send(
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
    const subscription = subscriptionFor(session, copies, isOwn);
    // This thread cannot see the later messages in the queue of an ended connection, so the topic must have only statuses.
    if (session.ended ? isOwn || topic.unretainedMs > 0 : subscription === undefined) return done('unwanted');
    const repeat = this.expect(session, copies, digestOf(publication));
    if (subscription !== undefined && !isQueued(session, subscription, publication))
      return done(
        session.canWrite() && session.deliver(publication, subscription, false) ? 'sent' : 'failed',
      );
    // One insert serves all subscriptions of the session.
    if (repeat.queuedAtMs !== null) return done('unwanted');
    repeat.queuedAtMs = status.decidedMs;
    insert(session, publication, result => {
      if (result !== 'sent') repeat.queuedAtMs = null;
      done(result);
    });
  }

  private expect(session: OrderedSession, { topic, ids }: Copies, digest: number): Repeat {
    const last = this.notes.get(session, topic.name);
    const repeat = last?.digest === digest ? last : { digest, queuedAtMs: null, sent: new Set<number>() };
    repeat.sent.delete(lowestOf(ids));
    this.notes.set(session, topic.name, repeat);
    return repeat;
  }

  /** Returns false for the second of a repeat and its original, and for a repeat that a later message has passed in the queue. */
  admits(session: OrderedSession, { topic, ids }: Copies, publication: Publication, qos: number): boolean {
    const repeat = this.notes.get(session, topic.name);
    if (repeat?.digest !== digestOf(publication)) return true;
    const { queuedAtMs, sent } = repeat;
    if (qos > 0 && queuedAtMs !== null) {
      repeat.queuedAtMs = null;
      if (topic.retainedMs > queuedAtMs || isOutdated(topic, publication)) return false;
    }
    // The copy for a shared group or a job queue looks like the original.
    if (sent.delete(lowestOf(ids)))
      return subscriptionsTo(session, topic.name).some(({ group }) => group !== null);
    sent.add(lowestOf(ids));
    return true;
  }
}

/** A member of a shared group gets only some messages of a topic, so only ordinary subscriptions count. */
export function subscriptionFor(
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
