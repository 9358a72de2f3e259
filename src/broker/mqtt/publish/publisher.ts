import { CERTIFICATES } from '../../../common/sparkplug/topics.js';
import type { Dispatcher } from '../dispatch/dispatcher.js';
import type { Gate } from '../dispatch/queue-gates.js';
import { lastPartOn } from '../message/batch.js';
import type { Drops } from '../message/drops.js';
import { FAILURE } from '../message/failure.js';
import { TARGET } from '../message/kind.js';
import { Publication } from '../message/publication.js';
import { Source } from '../message/source.js';
import type { Topic } from '../message/topic.js';
import type { Router } from '../routing/router.js';
import { CertificateStep } from './certificate-step.js';
import { Step } from './step.js';

/** Takes the place of a finished message in a queue, so that its bytes are freed before the queue is shifted. */
const FINISHED = new Publication();

/** A younger message is about to be finished, so a copy of it would free nothing. */
const COMPACTED_AFTER_MS = 500;

/** A step that only reports that its turn has come. */
class Marker extends Step {
  readonly begin: () => void;

  constructor(publisher: Publisher, done: () => void) {
    super();
    this.begin = () => {
      publisher.end(this);
      done();
    };
  }
}

/**
 * Keeps the messages of one source in order. Each message is dispatched once its topic's receivers are known, and
 * acknowledged once all awaited receivers have it. Both happen in the order of arrival ([MQTT-4.6.0-2], [MQTT-4.6.0-3],
 * [MQTT-4.6.0-6]), but later messages are dispatched while earlier ones still wait for storage.
 *
 * When nothing is pending, a message passes through `submit` without being kept.
 */
export abstract class Publisher extends Source {
  readonly dispatcher: Dispatcher;
  private entries: (Publication | Step)[] = [];
  private head = 0;
  private next = 0;
  /** The receivers of the queued messages before this position have been looked up or asked for. */
  private requested = 0;
  private heldCount = 0;
  private heldBytes = 0;
  private advancing = false;
  /** The number of dispatched messages whose insert into the inbox is deferred (`Publication.deferredInsert`). */
  private deferredCount = 0;
  /** Steps that have begun and not ended. */
  private stepsUnderWay = 0;

  constructor(dispatcher: Dispatcher, clientId?: string, supportsReasonCodes?: boolean, sourceKey?: number) {
    super(clientId, supportsReasonCodes, sourceKey);
    this.dispatcher = dispatcher;
  }

  get router(): Router {
    return this.dispatcher.router;
  }

  get drops(): Drops {
    return this.dispatcher.drops;
  }

  /** Returns the number of messages that were submitted and are not finished. */
  get pendingCount(): number {
    return this.heldCount;
  }

  /** The unfinished message behind which all others wait, if there is one. */
  get oldestPending(): Publication | undefined {
    const entry = this.entries[this.head];
    return entry instanceof Publication ? entry : undefined;
  }

  get pendingBytes(): number {
    return this.heldBytes;
  }

  /** Whether `submit` would dispatch a message to the topic before it returns. */
  dispatchesAtOnce(topic: Topic): boolean {
    const isFree = this.next === this.entries.length && this.stepsUnderWay === 0 && !this.advancing;
    return isFree && this.router.isReady(topic);
  }

  /** Returns the gate of a full sink or queue that is in a message's way. */
  private gateOf({ qos, kind, target, topic }: Publication): Gate | undefined {
    const { gates } = this.dispatcher;
    if (!gates.isAnyClosed || qos === 0 || !kind.waitsAtGates || target !== TARGET.SUBSCRIBERS)
      return undefined;
    return gates.closedFor(topic!, this);
  }

  /** Returns true if the next message waits at the gate. Otherwise it passes, unless this call has failed it. */
  protected waitsAt(_gate: Gate, _publication: Publication): boolean {
    return false;
  }

  /** Takes a message whose topic is set. Returns false if it is already finished, so that the object may be reused. */
  submit(publication: Publication): boolean {
    if (publication.topic!.isSpecial && !this.passesSparkplug(publication))
      return this.submitRefused(publication);
    if (
      this.head === this.entries.length &&
      (publication.count > 1 || this.router.isReady(publication.topic!)) &&
      this.gateOf(publication) === undefined
    ) {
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

  /**
   * Puts a certificate before a birth, and refuses a message to the topic of a certificate. Clients and operators are
   * refused earlier and with a reason, so that concerns only the broker's own publishers, such as those of dead letters.
   */
  private passesSparkplug(publication: Publication): boolean {
    const topic = publication.topic!;
    if (publication.isRemote || publication.target !== TARGET.SUBSCRIBERS || !topic.tenant.isSparkplugAware)
      return true;
    if (topic.isBirth) CertificateStep.submit(publication, this);
    if (!topic.name.startsWith(CERTIFICATES)) return true;
    this.drops.drop('not_authorized', publication, this);
    publication.topic = null;
    return false;
  }

  private dispatch(publication: Publication): void {
    this.dispatcher.dispatch(publication, this, this.deferredCount > 0);
    if (publication.deferredInsert !== null) this.deferredCount++;
  }

  /**
   * Takes a refused message, which must still be acknowledged in order. Returns false if it was acknowledged at once.
   */
  submitRefused(publication: Publication): boolean {
    if (this.head === this.entries.length) {
      this.acknowledge(publication);
      return false;
    }
    this.keep(publication);
    this.advance();
    return true;
  }

  submitStep(step: Step): void {
    this.entries.push(step);
    this.heldCount++;
    this.heldBytes += step.costBytes;
    this.advance();
  }

  /** Calls `done`, possibly at once, when all messages that were submitted so far are dispatched. */
  whenDispatched(done: () => void): void {
    if (this.next === this.entries.length) done();
    else this.submitStep(new Marker(this, done));
  }

  private begin(step: Step): void {
    if (step.state !== 'queued') return;
    step.state = 'running';
    this.stepsUnderWay++;
    step.begin();
  }

  end(step: Step): void {
    step.state = 'ended';
    this.stepsUnderWay--;
    this.advance();
  }

  /** Begins all queued steps at once, in order, because the connection is closing. */
  beginSteps(): void {
    for (const entry of this.entries.slice(this.next)) if (entry instanceof Step) this.begin(entry);
  }

  /** Makes messages that wait for long hold no more memory than `pendingBytes` counts. Call it about once a second. */
  compactPending(): void {
    if (this.heldCount === 0) return;
    const ageMs = this.dispatcher.clusterMs() - (this.oldestPending?.publishedAtMs ?? 0);
    if (ageMs >= 0 && ageMs < COMPACTED_AFTER_MS) return;
    for (let at = this.head; at < this.entries.length; at++) this.messageAt(at)?.leaveSharedBuffer();
  }

  /** Returns the message at a position of the queue, or undefined if that is a step. */
  private messageAt(at: number): Publication | undefined {
    const entry = this.entries[at];
    return entry instanceof Publication ? entry : undefined;
  }

  private keep(publication: Publication): void {
    this.onKept(publication);
    this.entries.push(publication);
    this.heldCount += publication.count;
    this.heldBytes += publication.costBytes;
  }

  /** Dispatches the queued messages that no longer have to wait, and acknowledges the finished ones. */
  advance(): void {
    if (this.advancing) return;
    this.advancing = true;
    let awaitsRoutes = false;
    while (this.next < this.entries.length) {
      const publication = this.entries[this.next]!;
      if (publication instanceof Step) {
        if (this.mustWait(publication)) break;
        this.next++;
        this.begin(publication);
        continue;
      }
      const { topic } = publication;
      if (topic === null) {
        this.next++; // The message was refused.
        continue;
      }
      if (this.stepsUnderWay > 0) break;
      // A batch has just been routed. Newer receivers of its first topic need not be those of its other topics.
      if (publication.count === 1 && !this.router.cache.isRouted(topic)) {
        this.awaitReceivers(topic);
        awaitsRoutes = publication.qos > 0;
        break;
      }
      if (!this.router.cacheLease.isCurrent) {
        this.router.cacheLease.hold(this);
        awaitsRoutes = publication.qos > 0;
        break;
      }
      const gate = this.gateOf(publication);
      if (gate !== undefined && this.waitsAt(gate, publication)) break;
      this.next++;
      if (publication.topic !== null) this.dispatch(publication);
    }
    this.advancing = false;
    this.onAdvanced(awaitsRoutes);
    this.finish();
  }

  private mustWait(step: Step): boolean {
    // A deferred insert is dispatched, and that of a will may wait for as long as there is no majority.
    if (step instanceof Marker) return false;
    return this.deferredCount > 0 || (this.stepsUnderWay > 0 && step.followsSteps && step.state === 'queued');
  }

  /** Waits for the receivers of the next message, and asks for those of all later ones meanwhile. */
  private awaitReceivers(next: Topic): void {
    const { cache } = this.router;
    cache.request(next).waiting.add(this);
    // Without the table each message would be a request of its own, and they would delay its loading.
    if (!cache.isLoaded) return;
    for (
      this.requested = Math.max(this.requested, this.next + 1);
      this.requested < this.entries.length;
      this.requested++
    ) {
      const topic = this.messageAt(this.requested)?.topic ?? null;
      if (topic !== null && !cache.isRouted(topic)) cache.request(topic);
    }
  }

  override settle(publication: Publication): void {
    publication.waits--;
    if (publication.waits > 0) {
      if (awaitsOnlyGates(publication) && !this.advancing) this.finish();
    } else if (publication.wholeBatch !== null) this.settle(publication.endSlice());
    else if (this.deferredCount > 0) {
      this.insertDeferred();
      this.advance();
    } else if (!this.advancing) this.finish();
  }

  /** True if some messages have not been sent to the store yet. */
  protected get hasUnstored(): boolean {
    return this.deferredCount > 0 || this.next < this.entries.length;
  }

  /**
   * Fails the messages that have not been sent to the store, because they would overtake the failed one that the client
   * resends. Returns their number.
   */
  protected failUnstored(): number {
    let count = 0;
    for (let at = this.head; at < this.entries.length; at++) {
      const publication = this.messageAt(at);
      if (publication === undefined) continue;
      const isHeld = at >= this.next || publication.deferredInsert !== null;
      if (!isHeld || publication.qos === 0 || publication.kind.isWill) continue;
      publication.failure = FAILURE.UNAVAILABLE;
      if (at >= this.next) publication.topic = null;
      count += publication.count;
    }
    return count;
  }

  /** Returns the last pending message that needs an acknowledgement. */
  protected get lastUnacknowledged(): Publication | undefined {
    for (let at = this.entries.length - 1; at >= this.head; at--) {
      const publication = this.messageAt(at);
      if (publication !== undefined && publication.packetId !== 0) return publication;
    }
    return undefined;
  }

  override newestRetained(publication: Publication): Publication {
    const topic = publication.topic!;
    const own = publication.wholeBatch ?? publication;
    for (let at = this.next - 1; at >= this.head && this.entries[at + 1] !== own; at--) {
      const later = this.messageAt(at);
      if (!later?.retain || later.kind.isWill || later.topic?.tenant !== topic.tenant) continue;
      const newest = lastPartOn(later, topic);
      if (newest !== undefined) return newest;
    }
    return publication;
  }

  /** Sends the deferred inserts in order, and stops at the first message that still awaits a reply. */
  private insertDeferred(): void {
    for (let at = this.head; at < this.next && this.deferredCount > 0; at++) {
      const publication = this.messageAt(at);
      if (!publication?.deferredInsert) continue;
      if (publication.waits > 0) return;
      this.deferredCount--;
      this.dispatcher.inserts.sendDeferred(publication);
    }
  }

  private finish(): void {
    const { entries } = this;
    const before = this.head;
    while (this.head < this.next) {
      const entry = entries[this.head]!;
      if (entry instanceof Step ? entry.state !== 'ended' : !isFinished(entry)) break;
      entries[this.head++] = FINISHED;
      this.heldBytes -= entry.costBytes;
      this.heldCount -= entry instanceof Step ? 1 : entry.count;
      if (entry instanceof Step) continue;
      this.acknowledge(entry);
      if (entry.loan !== null) entry.loan.open--;
    }
    const oldest = this.oldestPending;
    if (oldest !== undefined && awaitsOnlyGates(oldest)) this.acknowledgeFitting(oldest);
    if (this.head === before) return;
    if (this.head === entries.length) {
      entries.length = this.head = this.next = this.requested = 0;
    } else if (this.head > 256 && this.head * 2 > entries.length) {
      entries.splice(0, this.head);
      this.next -= this.head;
      this.requested -= this.head;
      this.head = 0;
    }
    this.onPendingDecreased();
  }

  /** Called in order for each finished message. Its `failure` is set if a receiver did not get it. */
  protected abstract acknowledge(publication: Publication): void;

  /** Called, perhaps repeatedly, when the messages of a batch that precede its withheld ones are finished. */
  protected acknowledgeFitting(_publication: Publication): void {}

  /** Called when a message is queued because it cannot finish at once. */
  protected onKept(_publication: Publication): void {}

  /** Called after each `advance`. `awaitsRoutes` is true if the next message has QoS 1 or 2, and waits for its routes. */
  protected onAdvanced(_awaitsRoutes: boolean): void {}

  /** Called when the number of pending messages has decreased. */
  protected onPendingDecreased(): void {}
}

function awaitsOnlyGates({ waits, withheld, deferredInsert }: Publication): boolean {
  return withheld !== null && waits > 0 && waits === withheld.waits && deferredInsert === null;
}

function isFinished({ waits, deferredInsert }: Publication): boolean {
  return waits === 0 && deferredInsert === null;
}
