import type { QueuedCopy } from '../auth/read-acl.js';
import type { Publication } from '../publish/publication.js';
import type { Subscription } from '../tenant.js';
import type { QueueBudget } from './queue-budget.js';
import type { Session } from './session.js';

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
  readonly session: Session;
  private readonly queue: (QueuedMessage | undefined)[] = [];
  private head = 0;
  /** The approximate memory that the queued messages hold. */
  bytes = 0;
  /** The tick of the budget in which the oldest message was last taken. */
  takenAtTick = 0;
  private budget: QueueBudget | null = null;

  constructor(session: Session) {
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

  values(): QueuedMessage[] {
    return this.messages.filter(message => message !== null);
  }
}

/** A message that a shared group must give to another member. */
export interface SharedRedelivery {
  readonly publication: Publication;
  readonly group: string;
}

/**
 * Takes a member's unacknowledged shared messages, in order. QoS 2 messages already sent are not redelivered
 * [MQTT-4.8.2-5].
 */
export function takeShared(inFlight: SharedInFlight | null, backlog: SendQueue | null): SharedRedelivery[] {
  const taken: SharedRedelivery[] = [];
  for (const { publication, subscription, qos } of inFlight?.values() ?? [])
    if (qos < 2) taken.push({ publication, group: subscription.group!.key });
  while (backlog !== null && backlog.count > 0) {
    const { publication, subscription } = backlog.shift();
    if (subscription.group !== null) taken.push({ publication, group: subscription.group.key });
  }
  return taken;
}
