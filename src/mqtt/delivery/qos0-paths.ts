import { ByteWriter } from '../../base/bytes.js';
import type { WaitOutcome } from '../../base/wait-group.js';
import { Message, writeMessage } from '../../contract/message.js';
import { type LateCopies, QOS0_MODE, type Qos0Mode } from '../../contract/qos0.js';
import { writeTargetPart } from '../../contract/queue-entry.js';
import type { Publication } from '../message/publication.js';
import { NONE } from '../message/receivers.js';
import type { Subscription } from '../message/subscription.js';
import { CopyBalance } from './copy-balance.js';
import type { InboxQueue } from './inbox-queue.js';
import { changeQos0Mode, markQueueEnd } from './inbox-requests.js';
import { deliverQos0 } from './qos0.js';
import type { QueueOwner } from './session-queue.js';

/** A returning session changes to the live path when its queue has no more messages than this. */
const CAUGHT_UP_MESSAGES = 1024; // @tiny 4 64
/** The late copies of a connection travel in one command, which has at most about this size. */
const LATE_BYTES_MAX = 4 * 1024 * 1024;

interface Held {
  readonly publication: Publication;
  readonly subscription: Subscription;
}

/**
 * Moves the QoS 0 copies of a persistent session (contract/qos0.ts) between the live path and the inbox. As in a
 * `Handover`, the two paths overlap for a while, so that each message takes at least one, and its second copy is dropped.
 * Each *flush* is one of the whole cluster (publish/flusher.ts). The flush that follows the opening of the second path
 * first waits for the gap that tells equal messages apart (copy-balance.ts).
 *
 * When the client returns, its mode is QUEUED.
 *
 * 1. Live copies are discarded, because the inbox has them too, until the client has nearly emptied its queue.
 * 2. The copies from the inbox are noted from now on. A flush brings in the live copies of those that were sent before.
 * 3. Live copies are held from now on. A flush puts the discarded ones into the inbox's log. If a store or a node was too
 *    slow for these flushes, the session goes back to step 1.
 * 4. The mode becomes LIVE. A flush brings in the live copies of all messages that the inbox has queued.
 * 5. When the inbox's messages are sent, the held ones follow, apart from those that were noted.
 *
 * When the connection ends, its subscriptions stay in the thread's index, and their live copies are held.
 *
 * 1. A flush puts the messages that the client has received into the log, so that they are not queued.
 * 2. The mode becomes QUEUED. A flush brings in the live copies of all earlier messages, and the subscriptions leave.
 * 3. A flush puts the held messages into the log. The inbox gets them, and inserts those that it lacks before the others.
 * 4. The session is detached. The client's next connection waits for this, for up to `TIMINGS.refuseAfterMs`.
 *
 * A session has this object only once the feature has been on for it.
 */
export class Qos0Paths {
  /** True while the session's live QoS 0 copies are discarded or held. */
  isMoving = false;
  private readonly queue: InboxQueue;
  private readonly session: QueueOwner;
  /** The messages below this sequence number were queued before the connection began. */
  private readonly firstOwnSeq: number;
  /** The mode that the inbox has, or is about to get. */
  private mode: Qos0Mode;
  private discards = false;
  private held: Held[] = [];
  private heldBytes = 0;
  private balance: CopyBalance | null = null;
  /** The step that continues once the inbox's messages up to `lastSeq` are sent. */
  private awaited: { readonly lastSeq: number; readonly proceed: () => void } | null = null;
  /** The calls that wait for the end of `leave`, or null if the session is not leaving. */
  private afterLeaving: (() => void)[] | null = null;

  constructor(queue: InboxQueue, mode: Qos0Mode, firstOwnSeq: number) {
    this.firstOwnSeq = firstOwnSeq;
    this.queue = queue;
    this.session = queue.session;
    this.mode = mode;
  }

  /** Takes a live QoS 0 copy. Returns false if the caller must deliver it. */
  take(publication: Publication, subscription: Subscription): boolean {
    if (!this.isMoving) return false;
    const { session } = this;
    // No store gets the broker's own topics.
    if (publication.topic!.isReserved) return session.ended;
    // A shared group sends a message either live or to the inbox.
    if (this.discards && subscription.group === null) return true;
    const bytesMax = session.ended ? LATE_BYTES_MAX : session.connection.policy.limits.queueBytesMax;
    if (this.heldBytes >= bytesMax) session.connection.dropQos0(publication);
    else {
      this.held.push({ publication: publication.compactCopy(), subscription });
      this.heldBytes += publication.costBytes;
    }
    return true;
  }

  /** Notes a QoS 0 copy that is sent from the inbox. */
  noteStored(publication: Publication, ids: readonly number[] | null): void {
    this.balance?.admitsStored(publication, ids);
  }

  /** Removes the held copies, and returns those that the inbox has not sent. */
  private takeHeld(): Held[] {
    const { held, balance } = this;
    this.held = [];
    this.heldBytes = 0;
    this.balance = null;
    return held.filter(
      ({ publication, subscription: { group, ids } }) =>
        group !== null || balance?.admitsLive(publication, ids) !== false,
    );
  }

  // -- Returning -----------------------------------------------------------------------------------------------

  /** Begins with a connection whose session has the mode QUEUED. */
  resume(): void {
    this.isMoving = true;
    if (this.queue.resumedSeq > 0 && queuesQos0(this.session)) {
      // This makes the gateway hold each SUBACK until all publishers send the new filters' messages to the inbox.
      this.change(QOS0_MODE.QUEUED, () => {});
      return this.catchUp(this.queue.resumedSeq);
    }
    this.balance = new CopyBalance();
    this.hold();
  }

  private catchUp(lastSeq: number): void {
    const { queue } = this;
    this.discards = true;
    this.balance = null;
    this.held = this.held.filter(({ subscription }) => subscription.group !== null);
    this.heldBytes = this.held.reduce((bytes, { publication }) => bytes + publication.costBytes, 0);
    this.whenSent(lastSeq, () =>
      markQueueEnd(queue, end => {
        if (this.session.ended) return;
        const isBehind = end.lastSeq - Math.max(lastSeq, queue.nextSeqToSend) > CAUGHT_UP_MESSAGES;
        if (isBehind && this.discards) this.catchUp(end.lastSeq);
        else this.noteAndHold();
      }),
    );
  }

  private noteAndHold(): void {
    this.balance = new CopyBalance();
    this.flushWhileConnected(outcome => {
      if (outcome === 'timed-out' && queuesQos0(this.session)) this.catchUp(0);
      else this.hold();
    });
  }

  private hold(): void {
    this.discards = false;
    this.session.turns.timestampGap.after(() =>
      this.flushWhileConnected(outcome => this.chooseMode(outcome)),
    );
  }

  private chooseMode(outcome: WaitOutcome): void {
    if (!queuesQos0(this.session)) this.goLive(QOS0_MODE.OFF);
    else if (outcome === 'timed-out') this.catchUp(0);
    else this.goLive(QOS0_MODE.LIVE);
  }

  private goLive(mode: Qos0Mode): void {
    this.change(mode, nextSeq =>
      this.flushWhileConnected(() => this.whenSent((nextSeq ?? 0) - 1, () => this.sendHeld())),
    );
  }

  private sendHeld(): void {
    const { session } = this;
    this.isMoving = false;
    for (const { publication, subscription } of this.takeHeld()) {
      if (publication.retain) session.retainedFeed?.seen.note(publication, subscription.ids);
      if (!session.outputOrder?.held.take(publication, subscription, 0))
        deliverQos0(session, publication, subscription);
    }
    this.followSetting();
    session.turns.endTurn();
  }

  private flushWhileConnected(proceed: (outcome: WaitOutcome) => void): void {
    const { session } = this;
    if (!session.ended) session.flusher.cluster(outcome => session.ended || proceed(outcome));
  }

  private whenSent(lastSeq: number, proceed: () => void): void {
    // The inbox says nothing of earlier messages that are gone.
    this.awaited = { lastSeq: lastSeq < this.firstOwnSeq ? this.queue.resumedSeq : lastSeq, proceed };
    this.onPumped();
  }

  /** Call it when the queue has sent what it could. */
  onPumped(): void {
    const { awaited } = this;
    if (awaited === null || this.session.ended || this.queue.nextSeqToSend <= awaited.lastSeq) return;
    this.awaited = null;
    awaited.proceed();
  }

  // -- The setting ---------------------------------------------------------------------------------------------

  /** Gives the session the mode that its tenant's setting asks for. A session that is moving does so afterwards. */
  followSetting(): void {
    const isOn = queuesQos0(this.session);
    // Publishers no longer send the inbox anything.
    if (!isOn) this.discards = false;
    if (this.isMoving || this.session.ended || isOn === (this.mode !== QOS0_MODE.OFF)) return;
    this.change(isOn ? QOS0_MODE.LIVE : QOS0_MODE.OFF, () => {});
  }

  private change(mode: Qos0Mode, done: (nextSeq: number | undefined) => void, late?: LateCopies): void {
    this.mode = mode;
    changeQos0Mode(this.queue, { mode, late }, done);
  }

  // -- Leaving -------------------------------------------------------------------------------------------------

  /** Call it when the session has ended, and before its subscriptions are removed. `mayWait` is false during a stop. */
  leave(mayWait: boolean): void {
    const { session, queue } = this;
    const comparedSeq = this.isMoving ? queue.nextSeqToSend : undefined;
    const subscriptions = session.subscriptions.where(({ group }) => group === null);
    const keeps = this.mode === QOS0_MODE.LIVE && mayWait && subscriptions.length > 0;
    const [held, balance] = [this.held, this.balance];
    const isQueued = ({ subscription }: Held) =>
      subscription.group === null && (keeps || this.mode === QOS0_MODE.QUEUED);
    this.held = held.filter(one => !isQueued(one));
    session.drops.count('session_gone', this.takeHeld().length);
    this.isMoving = keeps;
    if (!keeps) return;
    this.held = held.filter(isQueued);
    this.balance = balance;
    this.afterLeaving = [];
    const removeFromIndex = keepInIndex(session, subscriptions);
    const closeLivePath = (firstSeq: number | undefined) =>
      session.flusher.cluster(() => {
        removeFromIndex();
        this.storeLate(comparedSeq, firstSeq);
      });
    session.flusher.cluster(() =>
      this.change(QOS0_MODE.QUEUED, firstSeq =>
        session.turns.timestampGap.after(() => closeLivePath(firstSeq)),
      ),
    );
  }

  private storeLate(comparedSeq: number | undefined, firstSeq: number | undefined): void {
    const { session } = this;
    const entries = this.takeHeld().map(entryOf);
    const done = (nextSeq?: number) => {
      if (nextSeq === undefined) session.drops.count('store_unavailable', entries.length, session.identity);
      const calls = this.afterLeaving!;
      this.afterLeaving = null;
      for (const call of calls) call();
    };
    if (entries.length === 0 || firstSeq === undefined) return done();
    const late = { comparedSeq: comparedSeq ?? firstSeq, firstSeq, entries };
    session.flusher.cluster(() => this.change(QOS0_MODE.QUEUED, done, late));
  }

  /** Returns true if the session is still leaving, and then calls `proceed` when it has left. */
  defers(proceed: () => void): boolean {
    this.afterLeaving?.push(proceed);
    return this.afterLeaving !== null;
  }
}

/** Returns whether a session's tenant has the feature. Bridges, sinks and job queues have settings of their own. */
export function queuesQos0({ connection: { policy } }: Pick<QueueOwner, 'connection'>): boolean {
  return policy.features.queueQos0 && policy.ofTenant === null;
}

/** Adds copies of subscriptions to the thread's index and routes. Returns a function that removes them. */
function keepInIndex(session: QueueOwner, subscriptions: readonly Subscription[]): () => void {
  const { router, tenant } = session;
  const copies = subscriptions.map(one => one.copy());
  const routes = router.routes.change(tenant, () => {});
  for (const copy of copies) {
    router.subscribers.add(copy);
    routes.addSubscription(copy.filter, '', false, 0);
  }
  routes.commit();
  return () => {
    for (const copy of copies) {
      router.subscribers.remove(copy);
      router.routes.removeSubscription(tenant, copy.filter, '', false);
    }
  };
}

function entryOf({ publication, subscription: { retainAsPublished, ids } }: Held): Uint8Array {
  const writer = writeTargetPart(
    new ByteWriter(128),
    0,
    retainAsPublished && publication.retain,
    ids ?? NONE,
  );
  writeMessage(writer, publication.toMessage(new Message()));
  return writer.view();
}
