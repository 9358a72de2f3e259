import type { MessageHead } from '../../contract/message.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import type { QueueBudget } from './queue-budget.js';
import { QueuedBatch } from './queued-batch.js';
import type { QueuedCopy } from './read-acl.js';
import type { QueueOwner } from './session-queue.js';

/** A QoS 1 or 2 message for a transient session: in its queue, or in flight. */
export class QueuedMessage {
  readonly publication: Publication;
  readonly subscription: Subscription;
  readonly qos: number;
  readonly retain: number;
  /** The tick of the `QueueBudget` in which the message entered a queue. */
  queuedAtTick = 0;

  constructor(publication: Publication, subscription: Subscription, qos: number, retain: number) {
    this.publication = publication;
    this.subscription = subscription;
    this.qos = qos;
    this.retain = retain;
  }

  /** Returns a copy of the message at `start` of a batch. */
  static of(batch: QueuedBatch, start = batch.start): QueuedMessage {
    const queued = new QueuedMessage(batch.publicationAt(start), batch.subscription, 1, batch.retain);
    queued.queuedAtTick = batch.queuedAtTick;
    return queued;
  }

  get publishedAtMs(): number {
    return this.publication.publishedAtMs;
  }

  get copy(): QueuedCopy {
    const { publication, qos, subscription } = this;
    return { publication, qos, ids: subscription.ids, isShared: subscription.group !== null, seq: 0 };
  }
}

type Entry = QueuedMessage | QueuedBatch;

/**
 * The messages that wait, in order, until a transient session's in-flight window or socket has capacity. An entry may be a
 * batch. A message of a batch becomes an object only if somebody takes it out or looks at it.
 */
export class SendQueue {
  readonly session: QueueOwner;
  private queue: (Entry | undefined)[] = [];
  private head = 0;
  /** The number of messages. */
  count = 0;
  /** The approximate memory that the queued messages hold. */
  bytes = 0;
  /** The tick of the budget in which the oldest message was last taken. */
  takenAtTick = 0;
  private budget: QueueBudget | null = null;

  constructor(session: QueueOwner) {
    this.session = session;
  }

  /** Counts the messages in this budget from now on, or in none. */
  useBudget(budget: QueueBudget | null): void {
    if (budget === this.budget) return;
    const messages: QueuedMessage[] = [];
    while (this.count > 0) messages.push(this.shift());
    this.budget = budget;
    for (const queued of messages) this.push(queued);
  }

  get oldest(): Entry | undefined {
    return this.queue[this.head];
  }

  /** The messages that are in no batch. */
  get singleMessages(): QueuedMessage[] {
    return this.queue.filter(entry => entry instanceof QueuedMessage);
  }

  /** Returns the message behind `index` older ones. */
  at(index: number): QueuedMessage | undefined {
    if (index > 0 && this.count > this.queue.length - this.head) {
      this.queue = this.queue.slice(this.head).flatMap(one => this.messagesOf(one!));
      this.head = 0;
    }
    const entry = this.queue[this.head + index];
    return entry instanceof QueuedBatch ? QueuedMessage.of(entry) : entry;
  }

  /** Returns the entries that take the place of one, which are all single messages. */
  private messagesOf(entry: Entry): QueuedMessage[] {
    if (entry instanceof QueuedMessage) return [entry];
    const messages: QueuedMessage[] = [];
    while (entry.count > 0) {
      messages.push(this.added(QueuedMessage.of(entry)));
      this.pass(entry, entry.locate(entry.start));
    }
    return messages;
  }

  push(queued: QueuedMessage): void {
    if (this.budget !== null) queued.queuedAtTick = this.budget.ticks;
    this.queue.push(this.added(queued));
  }

  /** `costBytes` is that of all messages of the batch. */
  pushBatch(batch: QueuedBatch, costBytes: number): void {
    batch.queuedAtTick = this.budget?.ticks ?? 0;
    this.queue.push(batch);
    this.count += batch.count;
    this.bytes += costBytes;
    this.budget?.resize(this, batch.memoryBytes);
  }

  private added(queued: QueuedMessage): QueuedMessage {
    this.count++;
    this.bytes += queued.publication.costBytes;
    this.budget?.add(this, queued);
    return queued;
  }

  /** Removes and returns the oldest message. The queue must not be empty. */
  shift(): QueuedMessage {
    const entry = this.oldest!;
    const queued = this.at(0)!;
    if (entry instanceof QueuedBatch) this.shiftFrom(entry, entry.locate(entry.start));
    else {
      this.onTaken(true);
      this.removed(queued);
    }
    return queued;
  }

  /** Removes the next message of the oldest entry, a batch. The message has these offsets. */
  shiftFrom(batch: QueuedBatch, packet: MessageHead): void {
    this.pass(batch, packet);
    this.onTaken(batch.count === 0);
  }

  private pass(batch: QueuedBatch, packet: MessageHead): void {
    const { memoryBytes } = batch;
    this.count--;
    this.bytes -= batch.pass(packet);
    this.budget?.resize(this, batch.memoryBytes - memoryBytes);
  }

  private onTaken(isEntryDone: boolean): void {
    const { queue } = this;
    if (this.budget !== null) this.takenAtTick = this.budget.ticks;
    if (!isEntryDone) return;
    queue[this.head++] = undefined;
    if (this.head === queue.length) queue.length = this.head = 0;
    else if (this.head > 512 && this.head * 2 > queue.length) {
      queue.splice(0, this.head);
      this.head = 0;
    }
  }

  /** Removes and returns the newest message. The queue must not be empty. */
  pop(): QueuedMessage {
    const { queue } = this;
    const messages = this.messagesOf(queue.pop()!);
    const newest = messages.pop()!;
    queue.push(...messages);
    if (this.head === queue.length) queue.length = this.head = 0;
    return this.removed(newest);
  }

  /**
   * Removes and returns the messages of a shared group among the oldest `countMax`, until they exceed `bytesMax`. That
   * does not count as reading by the client.
   */
  takeOfGroup(key: string, countMax = this.count, bytesMax = this.bytes): QueuedMessage[] {
    const { takenAtTick } = this;
    const taken: QueuedMessage[] = [];
    const kept: QueuedMessage[] = [];
    for (let left = Math.min(countMax, this.count), bytes = 0; left > 0 && bytes <= bytesMax; left--) {
      const queued = this.shift();
      const isOfGroup = queued.subscription.group?.key === key;
      (isOfGroup ? taken : kept).push(queued);
      if (isOfGroup) bytes += queued.publication.costBytes;
    }
    this.putBack(kept);
    this.takenAtTick = takenAtTick;
    return taken;
  }

  /** Makes messages that were taken out the oldest ones again. No limit refuses them. */
  putBack(messages: readonly QueuedMessage[]): void {
    if (this.head < messages.length) {
      this.queue = [...messages, ...this.queue.slice(this.head)];
      this.head = messages.length;
    }
    for (const queued of messages.toReversed()) this.queue[--this.head] = this.added(queued);
  }

  private removed(queued: QueuedMessage): QueuedMessage {
    this.count--;
    this.bytes -= queued.publication.costBytes;
    this.budget?.remove(this, queued);
    return queued;
  }
}

/**
 * A member's unacknowledged shared messages, oldest first. Acknowledgements come in that order [MQTT-4.6.0-2], so the
 * search nearly always ends at the first entry. A Map would allocate a new table whenever it became empty.
 */
export class SharedInFlight {
  private readonly ids: number[] = [];
  private readonly messages: (Entry | null)[] = [];
  /** The offset of each message that lies in a batch. */
  private readonly starts: number[] = [];
  private head = 0;
  private end = 0;

  /** Adds a message, or the next message of a batch. */
  add(packetId: number, message: Entry): void {
    if (message instanceof QueuedBatch) message.hold();
    this.ids[this.end] = packetId;
    this.starts[this.end] = message instanceof QueuedBatch ? message.start : 0;
    this.messages[this.end++] = message;
  }

  delete(packetId: number): void {
    const { ids, messages, starts } = this;
    let at = this.head;
    while (at < this.end && ids[at] !== packetId) at++;
    if (at === this.end) return;
    const message = messages[at];
    if (message instanceof QueuedBatch) message.release();
    for (; at > this.head; at--) {
      ids[at] = ids[at - 1]!;
      starts[at] = starts[at - 1]!;
      messages[at] = messages[at - 1]!;
    }
    messages[this.head++] = null;
    if (this.head * 2 >= this.end) this.moveToFront();
  }

  private moveToFront(): void {
    const { ids, messages, starts, head, end } = this;
    for (let at = head; at < end; at++) {
      ids[at - head] = ids[at]!;
      starts[at - head] = starts[at]!;
      messages[at - head] = messages[at]!;
      messages[at] = null;
    }
    this.head = 0;
    this.end = end - head;
  }

  /** Returns the packet ids of the messages that `takeShared` takes. */
  movableIds(): number[] {
    return this.ids.filter((_, at) => this.messages[at]?.qos === 1);
  }

  values(): QueuedMessage[] {
    return this.messages.flatMap((one, at) =>
      one instanceof QueuedBatch ? QueuedMessage.of(one, this.starts[at]) : (one ?? []),
    );
  }
}

/**
 * Takes a member's unacknowledged shared messages, in order. QoS 2 messages already sent are not redelivered
 * [MQTT-4.8.2-5].
 */
export function takeShared(inFlight: SharedInFlight | null, backlog: SendQueue | null): QueuedMessage[] {
  const taken = inFlight?.values().filter(({ qos }) => qos < 2) ?? [];
  while (backlog !== null && backlog.count > 0) {
    const queued = backlog.shift();
    if (queued.subscription.group !== null) taken.push(queued);
  }
  return taken;
}
