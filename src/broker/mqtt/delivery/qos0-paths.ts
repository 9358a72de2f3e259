import { assert } from '../../../common/base/assert.js';
import { ByteWriter } from '../../../common/base/bytes.js';
import { LEAVING_SESSIONS } from '../../../common/base/metrics.js';
import { TIMINGS } from '../../../common/base/timings.js';
import type { WaitOutcome } from '../../../common/base/wait-group.js';
import { Message, writeMessage } from '../../../common/contract/message.js';
import { type LateCopies, QOS0_MODE, type Qos0Mode } from '../../../common/contract/qos0.js';
import { writeTargetPart } from '../../../common/contract/queue-entry.js';
import type { Entry, Move } from '../connection/line.js';
import { REPLY_TIMEOUT_MS } from '../dispatch/egress.js';
import type { Publication } from '../message/publication.js';
import { NONE } from '../message/receivers.js';
import type { Subscription } from '../message/subscription.js';
import { LINE } from '../thread/work-limit.js';
import { CopyBalance } from './copy-balance.js';
import type { InboxQueue } from './inbox-queue.js';
import { changeQos0Mode, markQueueEnd } from './inbox-requests.js';
import { holdForMove, joinLine } from './join-line.js';
import { ReaderLag } from './reader-lag.js';
import type { QueueOwner } from './session-queue.js';

/** A returning session changes to the live path when its queue has no more messages than this. */
const CAUGHT_UP_MESSAGES = 1024; // @tiny 4 64
/** The late copies of a connection travel in one command, which has at most about this size. */
const LATE_BYTES_MAX = 4 * 1024 * 1024;
/** The flushes of a leaving session wait this long together. Its next connection waits twice as long. */
const LEAVING_MS_MAX = TIMINGS.refuseAfterMs / 2;

/**
 * | state | live copies are | copies from the inbox are | next states |
 * | --- | --- | --- | --- |
 * | live | delivered | sent | catching-up, holding |
 * | catching-up | discarded | sent | noting; holding if the setting is turned off |
 * | noting | discarded | sent and noted | holding; catching-up after a time-out |
 * | holding | held | sent and noted | live; catching-up after a time-out |
 * | leaving | held | not sent | left |
 * | left | not expected | not sent | none |
 *
 * The end of the connection leads from each of the first four states to one of the last two.
 */
type State = { readonly name: 'live' | 'left' } | Returning | Leaving;

interface Returning {
  name: 'catching-up' | 'noting' | 'holding';
  balance: CopyBalance;
  readonly lag: ReaderLag;
  /** The step that continues once the inbox's messages up to `lastSeq` are sent. */
  awaited: { readonly lastSeq: number; readonly proceed: () => void } | null;
}

interface Leaving {
  readonly name: 'leaving';
  /** The copies that the inbox has sent, if the client was still returning. */
  readonly balance: CopyBalance | undefined;
  readonly untilMs: number;
  /** True from step 3 on. */
  isStoring: boolean;
  /** The calls that wait until the session has left. */
  readonly deferred: (() => void)[];
}

const LIVE: State = { name: 'live' };
const LEFT: State = { name: 'left' };

/**
 * Moves the QoS 0 copies of a persistent session (contract/qos0.ts) between the live path and the inbox. As in a
 * `Handover`, the two paths overlap for a while, so that each message takes at least one, and its second copy is dropped.
 * Each *flush* is one of the whole cluster (publish/flusher.ts). The flush that follows the opening of the second path
 * first waits for the gap that tells equal messages apart (copy-balance.ts).
 *
 * A connected session cannot simply stay with its inbox. It must get QoS 0 messages also while the store is slow, lacks a
 * quorum, or has no more space for them.
 *
 * When the client returns, its mode is QUEUED.
 *
 * 1. Live copies are discarded, because the inbox has them too, until the client has nearly emptied its queue.
 *    A client that keeps falling behind loses QoS 0 messages instead (reader-lag.ts).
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
 * A drain and a stop wait for these steps too, because only this thread has the held copies.
 *
 * A session has this object only once the feature has been on for it.
 */
export class Qos0Paths {
  private state: State = LIVE;
  private readonly queue: InboxQueue;
  private readonly session: QueueOwner;
  /** The messages below this sequence number were queued before the connection began. */
  private readonly firstOwnSeq: number;
  /** The mode that the inbox has, or is about to get. */
  private mode: Qos0Mode;
  /** Continues the SUBSCRIBE or UNSUBSCRIBE that waits for the end of the return. */
  private delayedChange: (() => void) | null = null;
  private changesDueMs = Number.POSITIVE_INFINITY;

  constructor(queue: InboxQueue, mode: Qos0Mode, firstOwnSeq: number) {
    this.firstOwnSeq = firstOwnSeq;
    this.queue = queue;
    this.session = queue.session;
    this.mode = mode;
  }

  /** True while the session's live QoS 0 copies are discarded or held. */
  get isMoving(): boolean {
    return this.state !== LIVE && this.state !== LEFT;
  }

  /** True while the session has left its connection, and has copies that the inbox may lack. */
  get hasLateCopies(): boolean {
    return this.state.name === 'leaving' && (this.session.connection.line !== null || this.state.isStoring);
  }

  private get returning(): Returning {
    assert(isReturning(this.state), 'only a connected session that is not live takes the steps of a return');
    return this.state;
  }

  /** Takes a live QoS 0 copy. Returns false if the caller must deliver it. */
  take(publication: Publication, subscription: Subscription): boolean {
    if (!this.isMoving) return false;
    const { session } = this;
    // No store gets the broker's own messages at QoS 0.
    if (publication.topic!.isReserved && publication.qos === 0) return session.ended;
    // A shared group sends a message either live or to the inbox.
    const discards = this.state.name === 'catching-up' || this.state.name === 'noting';
    if (discards && subscription.group === null) return true;
    const bytesMax = session.ended ? LATE_BYTES_MAX : session.connection.policy.limits.queueBytesMax;
    const counterpart = subscription.group === null ? subscription : undefined;
    const fits = (session.connection.line?.movingBytes ?? 0) < bytesMax;
    if (fits && holdForMove(session, publication, { mover: this, to: subscription, counterpart }))
      return true;
    session.connection.dropQos0(publication);
    if (counterpart !== undefined) session.onMissed(publication);
    return true;
  }

  private takeHeld(isTaken?: (move: Move) => boolean): Entry[] {
    return this.session.connection.line?.takeMoving(this, isTaken) ?? [];
  }

  /** Notes a QoS 0 copy that is sent from the inbox. */
  noteStored(publication: Publication, ids: readonly number[] | null): void {
    const { state } = this;
    if (state.name === 'noting' || state.name === 'holding') state.balance.admitsStored(publication, ids);
  }

  /** Returns true if a slow reader loses a QoS 0 copy from the inbox. It keeps those of its absence. */
  isTooLate({ publishedAtMs }: Publication, seq: number): boolean {
    const { state, session } = this;
    if (!isReturning(state) || seq < this.firstOwnSeq) return false;
    state.lag.setBlocked(false, session.turns.monotonicMs());
    return !state.lag.admits(publishedAtMs, session.turns.clusterMs());
  }

  // -- Returning -----------------------------------------------------------------------------------------------

  /** Begins with a connection whose session has the mode QUEUED. */
  resume(): void {
    if (this.session.ended) return;
    assert(this.state === LIVE && this.mode === QOS0_MODE.QUEUED, 'a connection resumes its queue once');
    this.state = { name: 'catching-up', balance: new CopyBalance(), lag: new ReaderLag(), awaited: null };
    if (this.queue.resumedSeq > 0 && queuesQos0(this.session)) {
      // This makes the gateway hold each SUBACK until all publishers send the new filters' messages to the inbox.
      this.change(QOS0_MODE.QUEUED, () => {});
      return this.catchUp(this.queue.resumedSeq);
    }
    this.hold();
  }

  /**
   * True while SUBSCRIBE and UNSUBSCRIBE must wait, because they could alter or hold back one of a message's two copies. They
   * wait for only `REPLY_TIMEOUT_MS` together, because the client may read on only after its SUBACK.
   */
  get delaysChanges(): boolean {
    return isReturning(this.state) && this.session.turns.monotonicMs() < this.changesDueMs;
  }

  /** Calls `proceed` when changes no longer have to wait. */
  delayChange(proceed: () => void): void {
    const { turns } = this.session;
    assert(this.delayedChange === null, 'later changes wait behind the first');
    const check = () => (this.delaysChanges ? turns.atNextTick(check) : this.releaseChanges());
    this.changesDueMs = turns.monotonicMs() + REPLY_TIMEOUT_MS;
    this.delayedChange = proceed;
    turns.atNextTick(check);
  }

  releaseChanges(): void {
    const { delayedChange } = this;
    this.changesDueMs = 0;
    this.delayedChange = null;
    delayedChange?.();
  }

  private catchUp(lastSeq: number): void {
    const { queue, returning } = this;
    assert(this.mode === QOS0_MODE.QUEUED, 'live copies are discarded only while the inbox has them too');
    returning.name = 'catching-up';
    returning.balance = new CopyBalance();
    this.takeHeld(({ counterpart }) => counterpart !== undefined);
    this.whenSent(lastSeq, () =>
      markQueueEnd(queue, end => {
        if (this.session.ended) return;
        const isBehind = end.lastSeq - Math.max(lastSeq, queue.nextSeqToSend) > CAUGHT_UP_MESSAGES;
        if (isBehind && returning.name === 'catching-up') this.catchUp(end.lastSeq);
        else this.noteAndHold();
      }),
    );
  }

  private noteAndHold(): void {
    if (this.returning.name === 'catching-up') this.returning.name = 'noting';
    this.flushWhileConnected(outcome => {
      if (outcome === 'timed-out' && queuesQos0(this.session)) this.catchUp(0);
      else this.hold();
    });
  }

  private hold(): void {
    this.returning.name = 'holding';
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
    const { name, balance, lag } = this.returning;
    assert(
      name === 'holding' && this.mode !== QOS0_MODE.QUEUED,
      'the live path takes over when the inbox has stopped',
    );
    this.state = LIVE;
    if (lag.isSlow) session.io.overflows.markSlow(session.connection);
    for (const { copy, move } of unsentOf(this.takeHeld(), balance)) joinLine(session, copy, move!.to, 0);
    this.followSetting();
    this.releaseChanges();
    session.turns.endTurn();
  }

  private flushWhileConnected(proceed: (outcome: WaitOutcome) => void): void {
    const { session } = this;
    if (!session.ended) session.flusher.cluster(outcome => session.ended || proceed(outcome));
  }

  private whenSent(lastSeq: number, proceed: () => void): void {
    const { returning } = this;
    assert(returning.awaited === null, 'a return takes one step at a time');
    // The inbox says nothing of earlier messages that are gone.
    returning.awaited = { lastSeq: lastSeq < this.firstOwnSeq ? this.queue.resumedSeq : lastSeq, proceed };
    this.onPumped();
  }

  /** Call it when the queue has sent what it could. */
  onPumped(): void {
    const { state, queue, session } = this;
    if (!isReturning(state) || session.ended) return;
    state.lag.setBlocked(queue.nextToSend !== undefined && !queue.isReading, session.turns.monotonicMs());
    const { awaited } = state;
    if (awaited === null || queue.nextSeqToSend <= awaited.lastSeq) return;
    state.awaited = null;
    awaited.proceed();
  }

  // -- The setting ---------------------------------------------------------------------------------------------

  /** Gives the session the mode that its tenant's setting asks for. A session that is moving does so afterwards. */
  followSetting(): void {
    const isOn = queuesQos0(this.session);
    // Publishers no longer send the inbox anything.
    if (!isOn && isReturning(this.state)) this.state.name = 'holding';
    if (this.isMoving || this.session.ended || isOn === (this.mode !== QOS0_MODE.OFF)) return;
    this.change(isOn ? QOS0_MODE.LIVE : QOS0_MODE.OFF, () => {});
  }

  private change(mode: Qos0Mode, done: (nextSeq: number | undefined) => void, late?: LateCopies): void {
    this.mode = mode;
    changeQos0Mode(this.queue, { mode, late }, done);
  }

  // -- Leaving -------------------------------------------------------------------------------------------------

  /** Call it when the session has ended, and before its subscriptions are removed. */
  leave(persists: boolean): void {
    const { session, queue, state } = this;
    assert(session.ended && (state === LIVE || isReturning(state)), 'a session leaves once, after its end');
    const comparedSeq = this.isMoving ? queue.nextSeqToSend : undefined;
    const subscriptions = session.subscriptions.where(({ group }) => group === null);
    const keeps = this.mode === QOS0_MODE.LIVE && persists && subscriptions.length > 0;
    const balance = isReturning(state) ? state.balance : undefined;
    const isQueued = keeps || this.mode === QOS0_MODE.QUEUED;
    const lost = this.takeHeld(({ counterpart }) => counterpart === undefined || !isQueued);
    session.drops.count('session_gone', unsentOf(lost, balance).length);
    this.state = LEFT;
    if (!keeps) return void this.takeHeld();
    const untilMs = session.turns.monotonicMs() + LEAVING_MS_MAX;
    this.state = { name: 'leaving', balance, untilMs, isStoring: false, deferred: [] };
    session.io.counters.values[LEAVING_SESSIONS]! += 1;
    const flush = (proceed: () => void) => session.flusher.cluster(proceed, untilMs);
    const removeFromIndex = keepInIndex(session, subscriptions);
    const closeLivePath = (firstSeq: number | undefined) =>
      flush(() => {
        removeFromIndex();
        this.storeLate(comparedSeq, firstSeq);
      });
    const openQueue = () =>
      this.change(QOS0_MODE.QUEUED, firstSeq =>
        session.turns.timestampGap.after(() => closeLivePath(firstSeq)),
      );
    // A whole fleet may leave at once.
    const { storeRequests } = session.io.workLimits;
    flush(() =>
      storeRequests.isReached
        ? storeRequests.wait(LINE.ofSessions(session.tenant), { onSlot: openQueue })
        : openQueue(),
    );
  }

  private storeLate(comparedSeq: number | undefined, firstSeq: number | undefined): void {
    const { session, state } = this;
    assert(state.name === 'leaving', 'the late copies are stored once');
    const entries = unsentOf(this.takeHeld(), state.balance).map(entryOf);
    const done = (nextSeq?: number) => {
      if (nextSeq === undefined) session.drops.count('store_unavailable', entries.length, session.identity);
      this.state = LEFT;
      session.io.counters.values[LEAVING_SESSIONS]! -= 1;
      for (const call of state.deferred) call();
    };
    if (entries.length === 0 || firstSeq === undefined) return done();
    state.isStoring = true;
    const late = { comparedSeq: comparedSeq ?? firstSeq, firstSeq, entries };
    session.flusher.cluster(() => this.change(QOS0_MODE.QUEUED, done, late), state.untilMs);
  }

  /** Returns true if the session is still leaving, and then calls `proceed` when it has left. */
  defers(proceed: () => void): boolean {
    if (this.state.name !== 'leaving') return false;
    this.state.deferred.push(proceed);
    return true;
  }
}

/** Returns the held copies that the inbox has not sent. */
function unsentOf(held: readonly Entry[], balance: CopyBalance | undefined): Entry[] {
  return held.filter(({ copy, move }) => balance?.admitsLive(copy, move!.counterpart) !== false);
}

function isReturning(state: State): state is Returning {
  return state.name === 'catching-up' || state.name === 'noting' || state.name === 'holding';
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

function entryOf({ copy, retain, ids }: Entry): Uint8Array {
  const writer = writeTargetPart(new ByteWriter(128), 0, retain === 1, ids ?? NONE);
  writeMessage(writer, copy.toMessage(new Message()));
  return writer.view();
}
