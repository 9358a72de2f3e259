import { assert } from '../../base/assert.js';
import { admissionOf, exceedsStrictLimit } from '../../base/queue-limits.js';
import { PUBLISH } from '../../codec/codec.js';
import { SLAB_BYTES } from '../../transport/receive-memory.js';
import type { LocalGroup } from '../message/local-group.js';
import type { Publication } from '../message/publication.js';
import { StoreRoute } from '../message/source.js';
import type { Subscription } from '../message/subscription.js';
import type { GroupMoves } from './group-moves.js';
import { AWAITING, renumber } from './inflight-out.js';
import type { QueueBudget } from './queue-budget.js';
import { countQueueDrop } from './queue-drop.js';
import { QueuedBatch } from './queued-batch.js';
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
    return this.waiting?.oldest?.publishedAtMs;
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

  offerBatch(batch: Publication, subscription: Subscription): boolean {
    const { connection, hooks } = this.session;
    if (connection.aliases !== null || hooks.deliveries?.followsAnyOf(batch, subscription)) return false;
    const isUnchanged = subscription.ids === null && subscription.group === null && !batch.retain;
    if (!isUnchanged || !this.canSendWhole(batch)) return this.enqueueBatch(batch, subscription);
    this.lastPacketId = renumber(batch, this, this.lastPacketId);
    connection.sendBatch(batch, null);
    return true;
  }

  private canSendWhole(batch: Publication): boolean {
    const { connection } = this.session;
    const bytes = batch.passEnd - batch.passStart;
    if (!this.isEmpty || !connection.acceptsBatch(batch, bytes)) return false;
    if (this.inflightMax - this.inflightCount < batch.count) return false;
    return connection.throttle === null || connection.throttle.outputCapacity(bytes) >= batch.count;
  }

  /** Queues a batch, and sends as much of it as fits. Returns false if some of its messages might be dropped or checked. */
  private enqueueBatch(batch: Publication, subscription: Subscription): boolean {
    const { session } = this;
    if (this.checksQueued || session.io.sender.monitor !== null) return false;
    const { limits } = session.connection.policy;
    const waiting = this.openWaiting();
    const costBytes = QueuedBatch.costOf(batch);
    const { budget } = this;
    const beforeLast = waiting.count + batch.count - 1;
    const fits =
      budget === null
        ? admissionOf(limits, beforeLast, waiting.bytes, costBytes) === 'fits'
        : budget.isFarFromFull(QueuedBatch.memoryOf(batch)) &&
          !exceedsStrictLimit(limits, beforeLast, waiting.bytes, costBytes);
    if (!fits) return false;
    const wasEmpty = this.isEmpty;
    waiting.pushBatch(new QueuedBatch(batch, subscription), costBytes);
    if (wasEmpty) this.pump();
    if (!this.isEmpty) this.hurryIfFilling();
    return true;
  }

  /** True if the session's rights or its retained messages decide whether a queued message is sent. */
  private get checksQueued(): boolean {
    return this.session.readAcl !== null || this.session.retainedFeed !== null;
  }

  /** Sends as many packets of a batch as fit into the window, with new ids and flags. Returns false if it may not. */
  private transmitSlice(batch: QueuedBatch): boolean {
    const { connection, io } = this.session;
    const { buffer, start, end } = batch;
    if (batch.ids !== null || connection.throttle !== null || io.sender.monitor !== null) return false;
    if (end - start > SLAB_BYTES || !connection.acceptsBatch(batch, end - start)) return false;
    const countMax = Math.min(batch.count, this.inflightMax - this.inflightCount);
    const shared = batch.subscription.group && (this.sharedInFlight ??= new SharedInFlight());
    let [count, payloadBytes] = [0, 0];
    batch.hold();
    for (; count < countMax; count++) {
      const packet = batch.locate(batch.start);
      if (batch.isRetained && !this.session.ignoresRetained(buffer, packet.topicStart, packet.topicEnd))
        break;
      const id = this.takeId(AWAITING.PUBACK);
      buffer[batch.start] = (PUBLISH << 4) | (batch.qos << 1) | batch.retain;
      buffer[packet.topicEnd] = id >> 8;
      buffer[packet.topicEnd + 1] = id;
      payloadBytes += packet.payloadEnd - packet.payloadStart;
      shared?.add(id, batch);
      this.waiting!.shiftFrom(batch, packet);
    }
    if (count > 0) io.sender.sendCopy(buffer, start, batch.start, connection, count, payloadBytes);
    batch.release();
    return count > 0;
  }

  /** Sends the next message of a batch from its bytes. Returns false if the message needs an object. */
  private transmitNext(batch: QueuedBatch): boolean {
    const { lastPacketId } = this;
    const packet = batch.locate(batch.start);
    const id = this.takeId(AWAITING.PUBACK);
    if (!this.session.writeStored(batch.buffer, packet, batch, id)) {
      this.release(id);
      this.lastPacketId = lastPacketId;
      return false;
    }
    if (batch.subscription.group !== null) (this.sharedInFlight ??= new SharedInFlight()).add(id, batch);
    this.waiting!.shiftFrom(batch, packet);
    return true;
  }

  private transmit(publication: Publication, subscription: Subscription, qos: number, retain: number): void {
    const id = this.takeId(qos === 1 ? AWAITING.PUBACK : AWAITING.PUBREC);
    const { deliveries } = this.session.hooks;
    if (!this.session.write(publication, qos, id, 0, retain, subscription.ids)) {
      deliveries?.unsent(this, publication, 0);
      return this.release(id);
    }
    deliveries?.sent(this, publication, 0, id, subscription.group !== null);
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

  /** The budget in which the queue counts, or null if its own limits bound it. */
  private get budget(): QueueBudget | null {
    return this.session.connection.policy.limits.connectedQueuesBytesMax > 0 ? this.all.budget : null;
  }

  private openWaiting(): SendQueue {
    const waiting = (this.waiting ??= new SendQueue(this.session));
    waiting.useBudget(this.budget);
    return waiting;
  }

  private hurryIfFilling(): void {
    const { io, connection } = this.session;
    if (this.budget?.isFilling !== false) io.outbox.hurry(connection);
  }

  private enqueue(queued: QueuedMessage): boolean {
    const { session, budget } = this;
    const { limits } = session.connection.policy;
    const waiting = this.openWaiting();
    this.hurryIfFilling();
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
      const { oldest } = waiting;
      const isPlain = oldest instanceof QueuedBatch && !this.checksQueued;
      if (isPlain && (this.transmitSlice(oldest) || this.transmitNext(oldest))) continue;
      const mayRead = session.readAcl === null || session.readAcl.allowsQueued(waiting.at(0)!.copy);
      if (mayRead === undefined) break;
      const { publication, subscription, qos, retain } = waiting.shift();
      if (session.retainedFeed?.shouldSendQueued(publication, retain, subscription) === false) continue;
      if (mayRead) this.transmit(publication, subscription, qos, retain);
      else {
        countDenied(session, publication);
        session.hooks.deliveries?.unsent(this, publication, 0);
      }
    }
  }

  /** The messages of shared groups go to other members, and the rest count as dropped. */
  close(): void {
    const { session } = this;
    const unconfirmed = this.queuedCount + this.countUnconfirmed();
    const { deliveries } = session.hooks;
    this.followed?.abandon();
    if (deliveries !== null)
      for (const { publication, subscription } of this.waiting?.singleMessages ?? [])
        if (subscription.group === null) deliveries.unsent(this, publication, 0, 'session_gone');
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
