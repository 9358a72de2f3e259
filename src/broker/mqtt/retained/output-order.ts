import { Fifo } from '../../../common/base/fifo.js';
import type { ConflatedOutput } from '../delivery/conflated-output.js';
import type { InboxQueue } from '../delivery/inbox-queue.js';
import type { QueueOwner } from '../delivery/session-queue.js';
import type { StoredDelivery, Verdict } from '../delivery/stored-delivery.js';
import { isLookedUp } from '../message/looked-up.js';
import type { Publication } from '../message/publication.js';
import { Step } from '../publish/step.js';
import { Holds } from './holds.js';
import type { RetainedFeed } from './retained-feed.js';

/** A session whose output is kept in order. */
export interface OrderedSession extends QueueOwner {
  readonly storedQueue: InboxQueue | null;
  retainedFeed: RetainedFeed | null;
  outputOrder: OutputOrder | null;
  readonly conflated: ConflatedOutput | null;
  /** The times at which the subscriptions were made that have declined the earlier retained messages, by filter. */
  readonly declinedAtMs: ReadonlyMap<string, number> | null;
  /** True if the session's messages with RETAIN must be seen one by one, because of its device statuses or its owed topics. */
  readonly watchesRetained: boolean;
  onControl(step: OrderedStep): void;
  /** Is called for each page of retained messages that may lack earlier writes. */
  onPartialLookup(filters: readonly string[]): void;
  end(step: Step): void;
}

/** Nothing waits longer than this, or than half of the client's keep-alive. */
export const WAIT_MS_MAX = 2000;
const NOT_HELD = -1;

/**
 * A packet whose response is sent in its turn. The client's later messages wait as for any step, which ends when the
 * answer and the messages that follow it are sent.
 */
export abstract class OrderedStep extends Step {
  protected readonly session: OrderedSession;
  /** True while the step is in the session's `OutputOrder`. */
  isOrdered = false;
  /** The monotonic time at which it stops waiting, and stops holding others up. */
  dueMs = 0;
  hasResponded = false;
  protected isReady = false;

  constructor(session: OrderedSession) {
    super();
    this.session = session;
  }

  /** True while messages that follow the response are on their way through the inbox. */
  get awaitsInbox(): boolean {
    return false;
  }

  protected abstract respond(): void;

  /** Sends the messages that follow the response. Returns true if none is left that could be sent without an acknowledgement. */
  protected sendMessages(): boolean {
    return true;
  }

  /** Takes the step's turn. Returns true if the turn is over. */
  send(): boolean {
    if (!this.isReady) return false;
    this.respondOnce();
    return this.sendMessages();
  }

  private respondOnce(): void {
    if (this.hasResponded) return;
    this.hasResponded = true;
    if (!this.session.ended) this.respond();
  }

  /** Is called when the step has left the order, because its turn is over or it is overdue. */
  onLeft(): void {}

  /** Ends the step if it has begun, is ready and has left the order. */
  endIfDone(): void {
    if (this.isOrdered || !this.isReady || this.state !== 'running') return;
    this.respondOnce();
    this.end();
  }

  protected end(): void {
    this.session.end(this);
  }
}

/** A response that needs no work, such as PINGRESP. It does not wait for the client's earlier messages. */
class PlainResponse extends OrderedStep {
  protected readonly respond: () => void;

  constructor(session: OrderedSession, respond: () => void) {
    super(session);
    this.respond = respond;
    this.isReady = true;
  }

  begin(): void {
    this.endIfDone();
  }
}

/** Calls `respond` when the messages that must precede it are sent, which is nearly always at once. */
export function respondInOrder(session: OrderedSession, respond: () => void): void {
  if (session.outputOrder?.isBusy) session.onControl(new PlainResponse(session, respond));
  else respond();
}

/** Follows the CONNACK of a resumed session with the first window of its queue. */
export class Resuming extends OrderedStep {
  protected override isReady = true;

  begin(): void {
    this.endIfDone();
  }

  protected respond(): void {}

  protected override sendMessages(): boolean {
    return this.session.storedQueue!.hasResumed || this.session.queue.isWindowFull;
  }
}

/**
 * Gives a client's output the order that a broker with a single thread has: CONNACK and the first window of a resumed
 * queue, and then each SUBACK with its retained messages, before the responses to later packets and before the
 * subscription's live messages (holds.ts). A device that sleeps at its PUBACK or PINGRESP relies on that.
 *
 * Only the output waits. Pipelined SUBSCRIBE packets take effect together, and share their lookups. A step gives way
 *
 * - when its next message would need an acknowledgement from the client,
 * - after `WAIT_MS_MAX` or half of the keep-alive, and
 * - at once if a store has just refused its tenant for lack of a majority, or the client sends DISCONNECT.
 *
 * Its remaining messages then follow later. The waiting packets count against `limits.pendingPublishBytesMax`. A session
 * has this object only while something is unfinished.
 *
 * A resumed queue is first held for `RESUME_HOLD_MS`, or until the client sends a packet.
 */
export class OutputOrder {
  readonly holds: Holds;
  private readonly session: OrderedSession;
  private readonly steps = new Fifo<OrderedStep>();
  private readonly waitMs: number;
  /** The number of steps at the head that must give way. */
  private overdue = 0;
  private isWatched = false;
  private isAdvancing = false;
  private mustAdvance = false;
  /** The client's number of packets when the hold of its resumed queue began, or `NOT_HELD`. */
  private heldAtPackets = NOT_HELD;

  constructor(session: OrderedSession) {
    const { silenceMsMax } = session.connection;
    this.session = session;
    this.holds = new Holds(session);
    this.waitMs = silenceMsMax > 0 ? Math.min(WAIT_MS_MAX, silenceMsMax / 3) : WAIT_MS_MAX;
  }

  /** Starts the time-outs. Most steps end at once, and a pending tick would keep this object alive needlessly. */
  watch(): void {
    if (!this.isWatched) this.session.turns.atNextTick(this.tick);
    this.isWatched = true;
  }

  /** True if a response would have to wait. */
  get isBusy(): boolean {
    return this.steps.length > 0;
  }

  add(step: OrderedStep): void {
    step.isOrdered = true;
    step.dueMs = this.session.turns.monotonicMs() + this.waitMs;
    this.steps.push(step);
  }

  /** Holds the resumed queue. Its messages are fetched meanwhile. */
  beginHold(): void {
    const { turns, connection } = this.session;
    if (!turns.resumeHold.isOn) return;
    this.heldAtPackets = connection.receivedPackets;
    turns.resumeHold.after(() => this.endHold());
  }

  /** Ends the hold if the client has sent a packet since its CONNACK. */
  onInput(): void {
    if (this.heldAtPackets !== this.session.connection.receivedPackets) this.endHold();
  }

  private endHold(): void {
    const { session } = this;
    if (this.heldAtPackets === NOT_HELD) return;
    this.heldAtPackets = NOT_HELD;
    if (session.connection.openSocket === null) return;
    session.storedQueue!.pump();
    session.resumeOrdered();
  }

  /** Decides on the inbox's next message. */
  judgeStored(delivery: StoredDelivery, publication: Publication): Verdict {
    const { storedQueue, retainedFeed } = this.session;
    if (delivery.seq <= storedQueue!.resumedSeq)
      return this.heldAtPackets === this.session.connection.receivedPackets ? 'wait' : 'send';
    if (!isLookedUp(publication, delivery.entry.head.retain))
      return this.holds.takeStored(delivery, publication);
    // A retained message waits for its SUBACK, unless that waits for a message behind this one.
    const isEarly = retainedFeed?.requestOf(publication)?.step.hasResponded === false;
    const first = this.steps.at(0);
    return isEarly && first !== undefined && !(first.hasResponded && first.awaitsInbox) ? 'wait' : 'send';
  }

  private readonly tick = (): void => {
    const { session, steps } = this;
    if (session.outputOrder !== this) return;
    const nowMs = session.turns.monotonicMs();
    while (this.overdue < steps.length && steps.at(this.overdue)!.dueMs <= nowMs) this.overdue++;
    this.holds.expire(nowMs);
    session.turns.atNextTick(this.tick);
    this.advance();
  };

  /** Lets everything pass that waits now. */
  release(): void {
    this.overdue = this.steps.length;
    this.holds.expire(Number.POSITIVE_INFINITY);
    this.advance();
  }

  /** Sends what no longer has to wait. It may dispatch waiting messages, so it must not be called during a delivery. */
  advance(): void {
    this.mustAdvance = true;
    if (this.isAdvancing) return;
    const { session, steps, holds } = this;
    this.isAdvancing = true;
    while (this.mustAdvance) {
      this.mustAdvance = false;
      holds.sendDue();
      while (steps.length > 0 && (steps.at(0)!.send() || this.overdue > 0)) this.endTurnOf(steps.shift()!);
    }
    this.isAdvancing = false;
    if (steps.length === 0 && holds.isIdle && session.outputOrder === this) session.outputOrder = null;
    session.retainedFeed?.requestPage();
    session.conflated?.pump();
  }

  private endTurnOf(step: OrderedStep): void {
    if (this.overdue > 0) this.overdue--;
    step.isOrdered = false;
    step.onLeft();
    this.holds.sendDue();
    step.endIfDone();
  }
}
