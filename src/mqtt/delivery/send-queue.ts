import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import type { QueueBudget } from './queue-budget.js';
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

  get copy(): QueuedCopy {
    const { publication, qos, subscription } = this;
    return { publication, qos, ids: subscription.ids, isShared: subscription.group !== null, seq: 0 };
  }
}

/** The messages that wait, in order, until a transient session's in-flight window or socket has capacity. */
export class SendQueue {
  readonly session: QueueOwner;
  private queue: (QueuedMessage | undefined)[] = [];
  private head = 0;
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

  get count(): number {
    return this.queue.length - this.head;
  }

  /** Returns the message behind `index` older ones. */
  at(index: number): QueuedMessage | undefined {
    return this.queue[this.head + index];
  }

  push(queued: QueuedMessage): void {
    this.queue.push(queued);
    this.bytes += queued.publication.costBytes;
    if (this.budget === null) return;
    queued.queuedAtTick = this.budget.ticks;
    this.budget.add(this, queued);
  }

  /** Removes and returns the oldest message. The queue must not be empty. */
  shift(): QueuedMessage {
    const { queue } = this;
    const queued = queue[this.head]!;
    queue[this.head++] = undefined;
    if (this.budget !== null) this.takenAtTick = this.budget.ticks;
    return this.removed(queued);
  }

  /** Removes and returns the newest message. The queue must not be empty. */
  pop(): QueuedMessage {
    return this.removed(this.queue.pop()!);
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
    for (const queued of messages.toReversed()) {
      this.queue[--this.head] = queued;
      this.bytes += queued.publication.costBytes;
      this.budget?.add(this, queued);
    }
  }

  private removed(queued: QueuedMessage): QueuedMessage {
    const { queue } = this;
    this.bytes -= queued.publication.costBytes;
    this.budget?.remove(this, queued);
    if (this.head === queue.length) queue.length = this.head = 0;
    else if (this.head > 512 && this.head * 2 > queue.length) {
      queue.splice(0, this.head);
      this.head = 0;
    }
    return queued;
  }
}

/**
 * A member's unacknowledged shared messages, oldest first. Acknowledgements come in that order [MQTT-4.6.0-2], so the
 * search nearly always ends at the first entry. A Map would allocate a new table whenever it became empty.
 */
export class SharedInFlight {
  private readonly ids: number[] = [];
  private readonly messages: (QueuedMessage | null)[] = [];
  private head = 0;
  private end = 0;

  add(packetId: number, message: QueuedMessage): void {
    this.ids[this.end] = packetId;
    this.messages[this.end++] = message;
  }

  delete(packetId: number): void {
    const { ids, messages } = this;
    let at = this.head;
    while (at < this.end && ids[at] !== packetId) at++;
    if (at === this.end) return;
    for (; at > this.head; at--) {
      ids[at] = ids[at - 1]!;
      messages[at] = messages[at - 1]!;
    }
    messages[this.head++] = null;
    if (this.head * 2 >= this.end) this.moveToFront();
  }

  private moveToFront(): void {
    const { ids, messages, head, end } = this;
    for (let at = head; at < end; at++) {
      ids[at - head] = ids[at]!;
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
    return this.messages.filter(message => message !== null);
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
