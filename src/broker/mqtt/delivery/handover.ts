import { assert } from '../../../common/base/assert.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { matches, overlaps } from '../../../common/topic/topic.js';
import type { Publication } from '../message/publication.js';
import { merge, type Subscription } from '../message/subscription.js';
import { CopyBalance } from './copy-balance.js';
import type { InboxQueue } from './inbox-queue.js';
import { holdForMove, joinLine } from './join-line.js';
import { subscriptionsTo } from './read-acl.js';
import type { QueueOwner } from './session-queue.js';

/** The subscription that each changed filter had before, or undefined if it had none. Shared ones are left out. */
export type Replaced = ReadonlyMap<string, Subscription | undefined>;

/** A part of a change of subscriptions, which calls `done` when it is in effect. */
export type Effect = (done: () => void) => void;

/** With more pairs of filters than this, an overlap is assumed, because the search would block the thread. */
const PAIRS_MAX = 4096; // @tiny 0 2

/**
 * Moves topics of a connected persistent session between its two paths. A message with QoS 1 or 2 reaches the session
 * live if its subscriptions grant QoS 0, and through the inbox otherwise. The thread decides when the live copy arrives,
 * and the inbox decides at the message's place in its log. If both simply changed, the messages in between would take
 * neither path or both. So the paths overlap for a while, and `CopyBalance` drops the second copy:
 *
 * 1. The routes are added, so that every publisher serves both paths. Topics that leave the live path are still
 *    delivered live, and the copies of both paths are noted.
 * 2. A flush of the cluster (mqtt/publish/flusher.ts) brings in the live copies of what the inbox had delivered before.
 * 3. Live copies for topics that enter the live path are held from now on. A second flush puts the messages that were
 *    not held, and those that were delivered live before step 1, into the inbox's log.
 * 4. The inbox stores the change, and its delivery pauses. A third flush brings in the live copies of all messages that
 *    precede the change in the log.
 * 5. The inbox's messages are sent, and then the held ones, which are newer. The client gets its acknowledgement.
 *
 * The flushes of steps 3 and 4 follow the gap that `CopyBalance` needs. A flush that times out can lose
 * messages, so the flushes wait for a slow node until the handover has lasted `TIMINGS.refuseAfterMs`.
 *
 * A session has one handover at a time; its other SUBSCRIBE and UNSUBSCRIBE packets wait.
 */
export class Handover {
  private readonly session: QueueOwner;
  private readonly queue: InboxQueue;
  private readonly balance: CopyBalance;
  private readonly replaced: Replaced;
  /** The replaced subscriptions that count towards the copy which the session's subscriptions share. */
  private readonly formerParts: Subscription[] = [];
  /** Stores the change in the inbox. */
  private readonly store: Effect;
  /** The states of steps 1 and 2, of step 3, and of step 4. The end of the connection ends any of them. */
  private state: 'noting' | 'holding' | 'storing' | 'ended' = 'noting';
  private readonly waiting: (() => void)[] = [];

  /** The shard's index must already have the new subscriptions. */
  constructor(queue: InboxQueue, replaced: Replaced, store: Effect) {
    const { session } = queue;
    this.session = session;
    this.queue = queue;
    this.balance = this.queue.copyBalance ??= new CopyBalance();
    this.replaced = replaced;
    this.store = store;
    for (const [filter, old] of replaced)
      if (old !== undefined && !(old.hasOwnCopy && (session.subscriptions.get(filter) ?? old).hasOwnCopy))
        this.formerParts.push(old);
  }

  run(addRoutes: Effect, done: () => void): void {
    const { session, queue } = this;
    assert(queue.handover === null, 'a session has one handover at a time');
    const untilMs = session.turns.monotonicMs() + TIMINGS.refuseAfterMs;
    const flush: Effect = next => session.flusher.cluster(next, session.ended ? 0 : untilMs);
    const gap: Effect = next => session.turns.timestampGap.after(next);
    const hold: Effect = next => {
      if (this.state === 'noting') this.state = 'holding';
      next();
    };
    const store: Effect = next => {
      if (this.state === 'ended') return next();
      this.state = 'storing';
      queue.isPaused = true;
      this.store(next);
    };
    queue.handover = this;
    this.balance.open();
    inSequence([addRoutes, flush, hold, gap, flush, store, gap, flush], () => {
      if (!session.ended) this.finish();
      this.leave(done);
    });
  }

  private finish(): void {
    const { turns } = this.session;
    this.queue.isPaused = false;
    this.queue.pump();
    this.sendHeld();
    this.balance.close(turns.monotonicMs());
    turns.endTurn();
  }

  private leave(done: () => void): void {
    this.state = 'ended';
    this.session.connection.line?.takeMoving(this);
    this.queue.handover = null;
    done();
    for (const proceed of this.waiting.splice(0)) proceed();
  }

  /** Stores the change at once, because the connection has closed and the session is about to be detached. */
  cutShort(): void {
    assert(this.state !== 'ended', 'a queue forgets a handover that has ended');
    if (this.state !== 'storing') this.store(() => {});
    this.leave(() => {});
  }

  /** Returns true if the inbox has not been sent a new subscription yet, so that all its messages are older than that. */
  isUnstored(subscription: Subscription): boolean {
    const { filter } = subscription;
    return (
      this.state !== 'storing' &&
      this.replaced.has(filter) &&
      this.session.subscriptions.get(filter) === subscription
    );
  }

  whenEnded(proceed: () => void): void {
    this.waiting.push(proceed);
  }

  /**
   * Takes the live copy of a QoS 1 or 2 message for one of the new subscriptions. Returns false if that copy does not
   * change its path, so that the caller handles it as usual.
   */
  take(publication: Publication, subscription: Subscription): boolean {
    assert(publication.qos > 0 && this.state !== 'ended', 'only a running handover moves QoS 1 and 2');
    const topic = publication.topic!.name;
    if (this.leavesSharedCopy(subscription, topic)) return true;
    const old = this.formerOf(subscription, topic);
    if (old === undefined || (old.qos === 0) === (subscription.qos === 0)) return false;
    const stored = old.qos === 0 ? subscription : old;
    const counterpart = this.hasEqualCopy(subscription, topic, stored.ids) ? undefined : stored;
    if (old.qos === 0) this.send(publication, old, counterpart);
    else if (this.state !== 'noting') this.hold(publication, subscription, counterpart);
    return true;
  }

  /** All held copies pass when they reach a bound. */
  private hold(publication: Publication, to: Subscription, counterpart: Subscription | undefined): void {
    const { connection } = this.session;
    const { queueMessagesMax, queueBytesMax } = connection.policy.limits;
    const { movingCount = 0, movingBytes = 0 } = connection.line ?? {};
    const fits = movingCount + 1 < queueMessagesMax && movingBytes + publication.costBytes < queueBytesMax;
    if (fits && holdForMove(this.session, publication, { mover: this, to, counterpart })) return;
    this.sendHeld();
    this.send(publication, to, counterpart);
  }

  /**
   * Returns whether a subscription gains a copy of its own, and has shared one with others so far. Their copy stands for
   * it until the handover ends, because the inbox may still give that copy its options.
   */
  private leavesSharedCopy({ filter, hasOwnCopy }: Subscription, topic: string): boolean {
    if (!hasOwnCopy || this.replaced.get(filter)?.hasOwnCopy !== false) return false;
    return subscriptionsTo(this.session, topic).some(other => !other.hasOwnCopy && other.group === null);
  }

  /** Returns the subscription through which the session would have received this copy before the change. */
  private formerOf(subscription: Subscription, topic: string): Subscription | undefined {
    const { replaced } = this;
    const { filter, hasOwnCopy, parts } = subscription;
    if (hasOwnCopy) return replaced.has(filter) ? replaced.get(filter) : subscription;
    const unchanged = (parts ?? [subscription]).filter(part => !replaced.has(part.filter));
    const all = unchanged.concat(this.formerParts.filter(part => matches(part.filter, topic)));
    return all.length === 0 ? undefined : merge(all);
  }

  /**
   * Returns whether the inbox keeps delivering a copy with these identifiers for another subscription than `moving`.
   * `CopyBalance` cannot tell such copies apart, and would drop that one.
   */
  private hasEqualCopy(moving: Subscription, topic: string, ids: Subscription['ids']): boolean {
    return subscriptionsTo(this.session, topic).some(other => {
      const isOtherCopy = other !== moving && (other.hasOwnCopy || moving.hasOwnCopy);
      const staysStored = other.qos > 0 && this.replaced.get(other.filter)?.qos !== 0;
      return isOtherCopy && staysStored && other.group === null && other.ids?.[0] === ids?.[0];
    });
  }

  private sendHeld(): void {
    for (const { copy, move } of this.session.connection.line?.takeMoving(this) ?? [])
      this.send(copy, move!.to, move!.counterpart);
  }

  private send(publication: Publication, to: Subscription, counterpart: Subscription | undefined): void {
    if (this.balance.admitsLive(publication, counterpart)) joinLine(this.session, publication, to, 0);
  }
}

/** Returns whether a change, which the shard's index already has, may move a topic from one path to the other. */
export function needsHandover({ subscriptions, connection }: QueueOwner, replaced: Replaced): boolean {
  if (connection.openSocket === null) return false;
  const storedNow: string[] = [];
  const storedBefore: string[] = [];
  for (const [filter, old] of replaced) {
    const now = subscriptions.get(filter);
    if (old !== undefined && now !== undefined && changesPath(old, now)) return true;
    if (isStoredPart(old) !== isStoredPart(now)) (isStoredPart(now) ? storedNow : storedBefore).push(filter);
  }
  if (storedNow.length + storedBefore.length === 0) return false;
  const liveNow = subscriptions.qos0Count === 0 ? [] : subscriptions.where(isLivePart);
  const liveBefore = [...liveNow.filter(({ filter }) => !replaced.has(filter)), ...replaced.values()];
  return mayOverlap(storedNow, liveBefore.filter(isLivePart)) || mayOverlap(storedBefore, liveNow);
}

/** A subscription at QoS 0 may share the stored copy of another one, unless it has its own. */
function changesPath(old: Subscription, now: Subscription): boolean {
  return old.qos === 0 ? now.qos > 0 || old.hasOwnCopy !== now.hasOwnCopy : now.qos === 0;
}

/** Returns whether a subscription sends the copy that it shares with others through the inbox. */
export function isStoredPart(subscription: Subscription | undefined): boolean {
  return subscription !== undefined && subscription.qos > 0 && !subscription.hasOwnCopy;
}

/** Returns whether a subscription takes the live path, unless it shares its copy with one that takes the inbox. */
export function isLivePart(subscription: Subscription | undefined): subscription is Subscription {
  return subscription?.qos === 0 && !subscription.hasOwnCopy && subscription.group === null;
}

function mayOverlap(filters: readonly string[], others: readonly Subscription[]): boolean {
  if (filters.length * others.length > PAIRS_MAX) return true;
  return filters.some(filter => others.some(other => overlaps(filter, other.filter)));
}

function inSequence([first, ...rest]: readonly Effect[], done: () => void): void {
  if (first === undefined) done();
  else first(() => inSequence(rest, done));
}
