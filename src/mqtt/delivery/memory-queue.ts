import { assert } from '../../base/assert.js';
import { admissionOf, exceedsStrictLimit } from '../../base/queue-limits.js';
import { BURST_BYTES_MAX } from '../message/burst.js';
import type { LocalGroup } from '../message/local-group.js';
import type { Publication } from '../message/publication.js';
import { StoreRoute } from '../message/source.js';
import type { Subscription } from '../message/subscription.js';
import type { GroupMoves } from './group-moves.js';
import { AWAITING, renumber } from './inflight-out.js';
import type { QueueBudget } from './queue-budget.js';
import { countQueueDrop } from './queue-drop.js';
import { countDenied } from './read-acl.js';
import { QueuedMessage, SendQueue, SharedInFlight, takeShared } from './send-queue.js';
import { type QueueOwner, SessionQueue } from './session-queue.js';

/** The parts that the queues in memory of one thread share. */
export interface MemoryQueues {
  readonly budget: QueueBudget;
  readonly moves: GroupMoves;
}

/** The queue of a transient session. It ends with the connection. */
export class MemoryQueue extends SessionQueue {
  /** Null until a message has had to wait. */
  waiting: SendQueue | null = null;
  /** The shared-group messages in flight. They go to another member if this one disconnects. */
  private sharedInFlight: SharedInFlight | null = null;
  private readonly all: MemoryQueues;

  constructor(session: QueueOwner, inflightMax: number, all: MemoryQueues) {
    super(session, inflightMax);
    this.all = all;
  }

  get isStored(): boolean {
    return false;
  }

  get attachment(): number {
    return 0;
  }

  get storeRoute(): StoreRoute {
    return (this.route ??= new StoreRoute());
  }

  get queuedCount(): number {
    return this.waiting === null ? 0 : this.waiting.count;
  }

  get queuedBytes(): number {
    return this.waiting === null ? 0 : this.waiting.bytes;
  }

  get nextPublishedAtMs(): number | undefined {
    return this.waiting?.at(0)?.publication.publishedAtMs;
  }

  protected get isEmpty(): boolean {
    return this.queuedCount === 0;
  }

  private get mustWait(): boolean {
    return this.isWindowFull || !this.isEmpty || !this.session.canWrite();
  }

  hasSpareCapacity(costBytes: number, heldCount: number): boolean {
    const { limits } = this.session.connection.policy;
    const messages = 2 * (this.queuedCount + heldCount);
    const bytes = 2 * this.queuedBytes;
    if (limits.connectedQueuesBytesMax === 0)
      return admissionOf(limits, messages, bytes, 2 * costBytes) === 'fits';
    return (
      !exceedsStrictLimit(limits, messages, bytes, 2 * costBytes) &&
      this.all.budget.hasSpareCapacity(costBytes)
    );
  }

  // -- messages ----------------------------------------------------------------------------------------------

  offer(publication: Publication, subscription: Subscription, qos: number): boolean {
    const retain = subscription.retainAsPublished && publication.retain ? 1 : 0;
    if (this.mustWait)
      return this.enqueue(new QueuedMessage(publication.compactCopy(), subscription, qos, retain));
    this.transmit(publication, subscription, qos, retain);
    return true;
  }

  /** Sends or queues a retained message for a new subscription, with RETAIN set [MQTT-3.3.1-8]. */
  offerRetained(publication: Publication, subscription: Subscription, qos: number): void {
    if (this.mustWait) this.enqueue(new QueuedMessage(publication, subscription, qos, 1));
    else this.transmit(publication, subscription, qos, 1);
  }

  offerBurst(burst: Publication): boolean {
    const { connection } = this.session;
    const bytes = Math.min(burst.passEnd - burst.passStart, BURST_BYTES_MAX);
    if (!this.isEmpty || !connection.acceptsBurst(burst, bytes)) return false;
    if (this.inflightMax - this.inflightCount < burst.count) return false;
    if (connection.throttle !== null && connection.throttle.outputCapacity(bytes) < burst.count) return false;
    this.lastPacketId = renumber(burst, this, this.lastPacketId);
    connection.sendBurst(burst, null);
    return true;
  }

  private transmit(publication: Publication, subscription: Subscription, qos: number, retain: number): void {
    const id = this.takeId(qos === 1 ? AWAITING.PUBACK : AWAITING.PUBREC);
    if (!this.session.write(publication, qos, id, 0, retain, subscription.ids)) return this.release(id);
    if (subscription.group === null) return;
    this.sharedInFlight ??= new SharedInFlight();
    this.sharedInFlight.add(id, new QueuedMessage(publication.compactCopy(), subscription, qos, retain));
  }

  private takeId(state: number): number {
    return (this.lastPacketId = this.takeNext(this.lastPacketId, state));
  }

  takeSpareId(): number {
    return this.takeId(AWAITING.PUBACK);
  }

  private enqueue(queued: QueuedMessage): boolean {
    const { session } = this;
    const { limits } = session.connection.policy;
    const waiting = (this.waiting ??= new SendQueue(session));
    const budget = limits.connectedQueuesBytesMax > 0 ? this.all.budget : null;
    waiting.useBudget(budget);
    if (budget === null || budget.isFilling) session.io.outbox.hurry(session.connection);
    const cost = queued.publication.costBytes;
    while (budget === null || exceedsStrictLimit(limits, waiting.count, waiting.bytes, cost)) {
      const admission = admissionOf(limits, waiting.count, waiting.bytes, cost);
      if (admission === 'fits') break;
      const dropped = admission === 'displaces' ? waiting.shift() : queued;
      countQueueDrop(session, dropped.publication, 'limits');
      if (dropped === queued) return false;
    }
    if (budget !== null && !budget.admit(waiting, queued.publication)) {
      countQueueDrop(session, queued.publication, 'budget');
      return false;
    }
    waiting.push(queued);
    return true;
  }

  pump(): void {
    const { session, waiting } = this;
    while (waiting !== null && waiting.count > 0 && !this.isWindowFull && session.canWrite()) {
      const mayRead = session.readAcl === null || session.readAcl.allowsQueued(waiting.at(0)!.copy);
      if (mayRead === undefined) break;
      const { publication, subscription, qos, retain } = waiting.shift();
      if (session.retainedFeed?.shouldSendQueued(publication, retain, subscription) === false) continue;
      if (mayRead) this.transmit(publication, subscription, qos, retain);
      else countDenied(session, publication);
    }
  }

  /** The messages of shared groups go to other members, and the rest count as dropped. */
  close(): void {
    const { session } = this;
    const unconfirmed = this.queuedCount + this.countUnconfirmed();
    const redeliveries = takeShared(this.sharedInFlight, this.waiting);
    this.sharedInFlight = null;
    assert(redeliveries.length <= unconfirmed, 'only an unconfirmed message moves to another member');
    session.io.drops.count('session_gone', unconfirmed - redeliveries.length);
    this.all.moves.move(session, redeliveries);
  }

  protected onReceived(packetId: number): void {
    this.sharedInFlight?.delete(packetId);
    this.sendPubrel(packetId);
  }

  protected onFinished(packetId: number): void {
    this.release(packetId);
    this.sharedInFlight?.delete(packetId);
    this.resume();
  }

  // -- shared groups -----------------------------------------------------------------------------------------

  protected returnUnsent({ key }: LocalGroup): void {
    this.all.moves.move(this.session, this.waiting!.takeOfGroup(key));
  }

  yieldToIdle(key: string, done: () => void): void {
    this.all.moves.offerToIdle(this.waiting!, key, done);
  }

  returnInFlight(): void {
    const { sharedInFlight } = this;
    if (sharedInFlight === null) return;
    this.sharedInFlight = null;
    for (const packetId of sharedInFlight.movableIds()) this.release(packetId);
    this.all.moves.move(this.session, takeShared(sharedInFlight, null));
  }
}
