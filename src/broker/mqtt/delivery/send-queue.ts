import { isLookedUp } from '../message/looked-up.js';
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
  /** Its place in the session's line (connection/line.ts). */
  place = 0;

  constructor(publication: Publication, subscription: Subscription, qos: number, retain: number) {
    this.publication = publication;
    this.subscription = subscription;
    this.qos = qos;
    this.retain = retain;
  }

  /** Returns a copy of the message at `start` of a batch. */
  static of(batch: QueuedBatch, start = batch.start): QueuedMessage {
    const queued = new QueuedMessage(batch.publicationAt(start), batch.subscription, batch.qos, batch.retain);
    queued.queuedAtTick = batch.queuedAtTick;
    queued.place = batch.place;
    return queued;
  }

  get isLookedUp(): boolean {
    return isLookedUp(this.publication, this.retain);
  }

  get count(): number {
    return 1;
  }

  get costBytes(): number {
    return this.publication.costBytes;
  }

  get publishedAtMs(): number {
    return this.publication.publishedAtMs;
  }

  get copy(): QueuedCopy {
    const { publication, qos, subscription } = this;
    return { publication, qos, ids: subscription.ids, isShared: subscription.group !== null, seq: 0 };
  }
}

export type Entry = QueuedMessage | QueuedBatch;

/**
 * The messages that wait, by their places, until a transient session's in-flight window or socket has capacity. Most entries are
 * packets, whose messages become objects only if somebody takes them out or looks at them.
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
    const entries: Entry[] = [];
    while (this.count > 0) entries.push(this.shiftEntry());
    this.budget = budget;
    for (const entry of entries) this.add(entry, entry.place);
  }

  get oldest(): Entry | undefined {
    return this.queue[this.head];
  }

  oldestEntries(countMax: number): Entry[] {
    return this.queue.slice(this.head, this.head + countMax) as Entry[];
  }

  /** The messages that are in no batch. */
  get singleMessages(): QueuedMessage[] {
    return this.queue.filter(entry => entry instanceof QueuedMessage);
  }

  /** The oldest message. The queue must not be empty. */
  get first(): QueuedMessage {
    const entry = this.oldest!;
    return entry instanceof QueuedBatch ? QueuedMessage.of(entry) : entry;
  }

  /** Yields the messages behind the oldest `skipped` ones. The queue must not change meanwhile. */
  *messagesAfter(skipped: number): Generator<QueuedMessage> {
    for (let at = this.head, left = skipped; at < this.queue.length; at++) {
      const entry = this.queue[at]!;
      if (left < entry.count) yield* messagesOf(entry).slice(Math.max(0, left));
      left -= entry.count;
    }
  }

  add(entry: Entry, place: number): void {
    const { queue } = this;
    if (this.budget !== null) entry.queuedAtTick = this.budget.ticks;
    entry.place = place;
    let at = queue.length;
    while (at > this.head && queue[at - 1]!.place > place) at--;
    if (at === queue.length) queue.push(this.added(entry));
    else queue.splice(at, 0, this.added(entry));
  }

  private added(entry: Entry): Entry {
    this.count += entry.count;
    this.bytes += entry.costBytes;
    this.budget?.add(this, entry);
    return entry;
  }

  private removed<Kind extends Entry>(entry: Kind): Kind {
    this.count -= entry.count;
    this.bytes -= entry.costBytes;
    this.budget?.remove(this, entry);
    return entry;
  }

  /** Removes and returns the oldest message. The queue must not be empty. */
  shift(): QueuedMessage {
    const { oldest, first } = this;
    if (oldest instanceof QueuedBatch) this.onPassed(oldest, 1, oldest.pass(oldest.locate(oldest.start)));
    else this.shiftEntry();
    return first;
  }

  /** Removes and returns the oldest message that no lookup has found, if there is one. */
  shiftLive(): QueuedMessage | undefined {
    const { queue, head } = this;
    let at = head;
    while (queue[at] instanceof QueuedMessage && (queue[at] as QueuedMessage).isLookedUp) at++;
    if (at === queue.length) return undefined;
    const passed = Array.from({ length: at - head }, () => this.shiftEntry());
    const live = this.shift();
    this.putBack(passed);
    return live;
  }

  /** Must be called when the oldest entry, a batch, has passed messages with this sum of `costBytes`. */
  onPassed(batch: QueuedBatch, count: number, costBytes: number): void {
    this.count -= count;
    this.bytes -= costBytes;
    if (batch.count === 0) this.dropOldest();
    else if (this.budget !== null) this.takenAtTick = this.budget.ticks;
  }

  /** Discards the oldest entry with all its messages. */
  dropOldest(): void {
    const entry = this.shiftEntry();
    if (entry instanceof QueuedBatch) entry.packets.release();
  }

  private shiftEntry(): Entry {
    const { queue } = this;
    const entry = this.removed(this.oldest!);
    if (this.budget !== null) this.takenAtTick = this.budget.ticks;
    queue[this.head++] = undefined;
    if (this.head === queue.length) queue.length = this.head = 0;
    else if (this.head > 512 && this.head * 2 > queue.length) {
      queue.splice(0, this.head);
      this.head = 0;
    }
    return entry;
  }

  /** Removes and returns the newest message. The queue must not be empty. */
  pop(): QueuedMessage {
    const { queue } = this;
    const entry = this.removed(queue.pop()!);
    const messages = messagesOf(entry);
    const newest = messages.pop()!;
    if (entry instanceof QueuedBatch) entry.packets.release();
    for (const queued of messages) queue.push(this.added(queued));
    if (this.head === queue.length) queue.length = this.head = 0;
    return newest;
  }

  /**
   * Removes and returns the messages of a shared group among the oldest `countMax`, until they exceed `bytesMax`. That
   * does not count as reading by the client.
   */
  takeOfGroup(key: string, countMax = this.count, bytesMax = this.bytes): QueuedMessage[] {
    const { takenAtTick } = this;
    const taken: QueuedMessage[] = [];
    const kept: Entry[] = [];
    for (let left = Math.min(countMax, this.count), bytes = 0; left > 0 && bytes <= bytesMax;) {
      if (this.oldest!.subscription.group?.key === key) {
        const queued = this.shift();
        taken.push(queued);
        bytes += queued.costBytes;
        left--;
      } else {
        left -= this.oldest!.count;
        kept.push(this.shiftEntry());
      }
    }
    this.putBack(kept);
    this.takenAtTick = takenAtTick;
    return taken;
  }

  /** Makes entries that were taken out the oldest ones again. No limit refuses them. */
  putBack(entries: readonly Entry[]): void {
    if (this.head < entries.length) {
      this.queue = [...entries, ...this.queue.slice(this.head)];
      this.head = entries.length;
    }
    for (const entry of entries.toReversed()) this.queue[--this.head] = this.added(entry);
  }
}

/** Returns the messages that are left in an entry, and does not change it. */
function messagesOf(entry: Entry): QueuedMessage[] {
  if (entry instanceof QueuedMessage) return [entry];
  const messages: QueuedMessage[] = [];
  for (let start = entry.start; start < entry.packets.end; start = entry.locate(start).payloadEnd)
    messages.push(QueuedMessage.of(entry, start));
  return messages;
}
