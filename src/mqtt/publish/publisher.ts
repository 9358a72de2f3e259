import { STATUS } from '../../contract/contract.js';
import type { Router } from '../routing/router.js';
import type { Topic } from '../tenant.js';
import { Publication } from './publication.js';

/** Where a message comes from, as routing needs to know it. */
export interface Source {
  /** Identifies the source towards ordered shared groups; an unsigned 32-bit number. */
  readonly sourceKey: number;
  /** The client's, for no local; '' for the broker itself. */
  readonly clientId: string;
  /** Of the connection that has, or had, a stored session; 0: none. */
  readonly attachment: number;
  /** It can be told why a message is not kept; if not, it waits until it is. */
  readonly supportsReasonCodes: boolean;
  /** An answer that `publication` waited for has come; its `failure` says if it was not OK. */
  settle(publication: Publication): void;
  /** A store died with a message of ours: whether it has it is unknown. */
  onStoreLost(): void;
  /** Whether a refusal has to end it, with all that the store has not been given yet. */
  readonly endsByRefusal?: boolean;
}

/**
 * What has its place among the messages of a source and is none itself: a SUBSCRIBE, an UNSUBSCRIBE. It begins when all
 * that came before it are dispatched, and what comes behind it is dispatched when it has ended. Steps do not wait for
 * each other.
 */
export abstract class Step extends Publication {
  hasBegun = false;

  /** Calls `Publisher.end` sooner or later, maybe at once. */
  abstract begin(): void;
}

/**
 * The messages of one source in order: first each is dispatched once its topic's receivers are known, then each is
 * acknowledged once all that must have it have it. Both happen in the order of arrival ([MQTT-4.6.0-2],
 * [MQTT-4.6.0-3], [MQTT-4.6.0-6]); later messages are dispatched while earlier ones still wait for storage.
 *
 * When nothing waits, a message passes through `submit` without being kept at all.
 */
export abstract class Publisher implements Source {
  readonly router: Router;
  private queue: Publication[] = [];
  private head = 0;
  private next = 0;
  private heldCount = 0;
  private heldBytes = 0;
  private advancing = false;
  /** Messages that are dispatched, but for stored sessions (`Publication.late`). */
  private lateCount = 0;
  /** Steps that have begun and not ended. */
  private stepsUnderWay = 0;
  abstract readonly sourceKey: number;
  abstract readonly clientId: string;
  abstract readonly supportsReasonCodes: boolean;

  get attachment(): number {
    return 0;
  }

  constructor(router: Router) {
    this.router = router;
  }

  /** Messages that have come and are not finished. */
  get pendingCount(): number {
    return this.heldCount;
  }

  get pendingBytes(): number {
    return this.heldBytes;
  }

  /** Whether `submit` would dispatch a message to the topic before it returns. */
  dispatchesAtOnce(topic: Topic): boolean {
    const isFree = this.next === this.queue.length && this.stepsUnderWay === 0 && !this.advancing;
    return isFree && topic.routed && this.router.cacheLease.isCurrent;
  }

  /** Takes a message; its topic is set. False when it is finished already and the object may be filled anew. */
  submit(publication: Publication): boolean {
    if (this.head === this.queue.length && publication.topic!.routed && this.router.cacheLease.isCurrent) {
      this.dispatch(publication);
      if (isFinished(publication)) {
        this.acknowledge(publication);
        return false;
      }
      this.keep(publication);
      this.next++;
      return true;
    }
    this.keep(publication);
    this.advance();
    return true;
  }

  private dispatch(publication: Publication): void {
    if (this.lateCount > 0) publication.isBehind = true;
    this.router.dispatch(publication, this);
    if (publication.late !== null) this.lateCount++;
  }

  /** Takes a message that goes nowhere but must be answered in its turn. False when it is answered already. */
  submitRefused(publication: Publication): boolean {
    if (this.head === this.queue.length) {
      this.acknowledge(publication);
      return false;
    }
    this.keep(publication);
    this.advance();
    return true;
  }

  protected submitStep(step: Step): void {
    step.waits = 1;
    this.keep(step);
    this.advance();
  }

  private begin(step: Step): void {
    if (step.hasBegun) return;
    step.hasBegun = true;
    this.stepsUnderWay++;
    step.begin();
  }

  end(step: Step): void {
    step.waits = 0;
    this.stepsUnderWay--;
    this.advance();
  }

  /** The source is going: steps begin at once, in their order, whatever they waited for. */
  beginSteps(): void {
    for (const publication of this.queue.slice(this.next))
      if (publication instanceof Step) this.begin(publication);
  }

  private keep(publication: Publication): void {
    this.onKept(publication);
    this.queue.push(publication);
    this.heldCount += publication.count;
    this.heldBytes += publication.costBytes;
  }

  /** A topic that was being matched may be routed now. */
  advance(): void {
    if (this.advancing) return;
    this.advancing = true;
    while (this.next < this.queue.length) {
      const publication = this.queue[this.next]!;
      const { topic } = publication;
      if (topic === null) {
        if (this.lateCount > 0 && publication instanceof Step) break;
        this.next++; // refused, or a step
        if (publication instanceof Step) this.begin(publication);
        continue;
      }
      if (this.stepsUnderWay > 0) break;
      if (!topic.routed) {
        this.router.match(topic, this);
        break;
      }
      if (!this.router.cacheLease.isCurrent) {
        this.router.cacheLease.hold(this);
        break;
      }
      this.next++;
      this.dispatch(publication);
    }
    this.advancing = false;
    this.finish();
  }

  settle(publication: Publication): void {
    publication.waits--;
    if (publication.waits > 0) return;
    if (this.lateCount > 0) {
      this.insertLate();
      this.advance();
    } else if (!this.advancing) this.finish();
  }

  /** Some messages have not been given to the store yet. */
  protected get holdsBack(): boolean {
    return this.lateCount > 0 || this.next < this.queue.length;
  }

  /** They would overtake what has failed, and is sent again. */
  protected failHeld(): void {
    for (let at = this.head; at < this.queue.length; at++) {
      const publication = this.queue[at]!;
      const isHeld = at >= this.next || publication.late !== null;
      if (!isHeld || publication.qos === 0 || publication.isWill) continue;
      publication.failure = STATUS.UNAVAILABLE;
      if (at >= this.next) publication.topic = null;
    }
  }

  /** The last message that wants an acknowledgement and has none yet. */
  protected get lastUnanswered(): Publication | undefined {
    return this.queue.findLast((publication, at) => at >= this.head && publication.packetId !== 0);
  }

  /** Stored sessions get messages in their order, so one that still waits holds up those behind it. */
  private insertLate(): void {
    for (let at = this.head; at < this.next && this.lateCount > 0; at++) {
      const publication = this.queue[at]!;
      const { late } = publication;
      if (late === null) continue;
      if (publication.waits > 0) return;
      this.lateCount--;
      this.router.insertLate(publication, late);
    }
  }

  private finish(): void {
    const { queue } = this;
    const before = this.head;
    while (this.head < this.next) {
      const publication = queue[this.head]!;
      if (!isFinished(publication)) break;
      this.head++;
      this.heldCount -= publication.count;
      this.heldBytes -= publication.costBytes;
      this.acknowledge(publication);
      if (publication.loan !== null) publication.loan.open--;
    }
    if (this.head === before) return;
    if (this.head === queue.length) {
      queue.length = this.head = this.next = 0;
    } else if (this.head > 256 && this.head * 2 > queue.length) {
      queue.splice(0, this.head);
      this.next -= this.head;
      this.head = 0;
    }
    this.onPendingDecreased();
  }

  /** The message is with all that must have it, or its `failure` says why not. */
  protected abstract acknowledge(publication: Publication): void;

  /** The message waits. */
  protected onKept(_publication: Publication): void {}

  /** Fewer messages are pending than before. */
  protected abstract onPendingDecreased(): void;

  abstract onStoreLost(): void;
}

function isFinished({ waits, late }: Publication): boolean {
  return waits === 0 && late === null;
}
