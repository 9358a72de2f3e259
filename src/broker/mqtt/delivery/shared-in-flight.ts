import { QueuedBatch } from './queued-batch.js';
import { type Entry, QueuedMessage, type SendQueue } from './send-queue.js';

/** A single message, or adjacent messages of one batch whose packet ids are consecutive. */
interface Sent {
  readonly entry: Entry;
  /** The offset in the batch at which the messages began, and the number from there on that have been acknowledged. */
  readonly start: number;
  acknowledged: number;
  firstId: number;
  count: number;
  /** The size of all messages from `start` on. It is counted until the last one is acknowledged. */
  bytes: number;
}

/**
 * A member's unacknowledged shared messages, oldest first. Acknowledgements come in that order [MQTT-4.6.0-2], so nearly
 * each one only shortens the first element.
 */
export class SharedInFlight {
  bytes = 0;
  private readonly sent: (Sent | null)[] = [];
  private head = 0;
  private end = 0;

  /** Adds a message, or the next message of a batch. */
  add(packetId: number, entry: Entry, bytes: number): void {
    const start = entry instanceof QueuedBatch ? entry.start : 0;
    const last = this.end > this.head ? this.sent[this.end - 1]! : null;
    if (
      last?.entry !== entry ||
      last.firstId + last.count !== packetId ||
      last.start + last.bytes !== start
    ) {
      this.sent[this.end++] = this.held({
        entry,
        start,
        acknowledged: 0,
        firstId: packetId,
        count: 1,
        bytes,
      });
      return;
    }
    last.count++;
    last.bytes += bytes;
    this.bytes += bytes;
  }

  private held(sent: Sent): Sent {
    if (sent.entry instanceof QueuedBatch) sent.entry.packets.hold();
    this.bytes += sent.bytes;
    return sent;
  }

  delete(packetId: number): void {
    for (let at = this.head; at < this.end; at++) {
      const sent = this.sent[at]!;
      const index = packetId - sent.firstId;
      if (index < 0 || index >= sent.count) continue;
      if (index > 0) this.split(at++, index);
      sent.firstId++;
      sent.acknowledged++;
      if (--sent.count === 0) this.removeAt(at);
      return;
    }
  }

  /** Moves the first `count` messages of an element into a new one before it. */
  private split(at: number, count: number): void {
    const sent = this.sent[at]!;
    this.sent.splice(at, 0, this.held({ ...sent, count }));
    this.sent.length = ++this.end;
    sent.firstId += count;
    sent.acknowledged += count;
    sent.count -= count;
  }

  private removeAt(position: number): void {
    const { sent } = this;
    const { entry, bytes } = sent[position]!;
    if (entry instanceof QueuedBatch) entry.packets.release();
    this.bytes -= bytes;
    for (let at = position; at > this.head; at--) sent[at] = sent[at - 1]!;
    sent[this.head++] = null;
    if (this.head * 2 < this.end) return;
    for (let at = this.head; at < this.end; at++) {
      sent[at - this.head] = sent[at]!;
      sent[at] = null;
    }
    this.end -= this.head;
    this.head = 0;
  }

  /** Returns the packet ids of the messages that `takeShared` takes. */
  movableIds(): number[] {
    return this.sent.flatMap(one =>
      one?.entry.qos === 1 ? Array.from({ length: one.count }, (_, at) => one.firstId + at) : [],
    );
  }

  /** The messages in flight of each entry, with their approximate size. */
  get parts(): { readonly entry: Entry; readonly count: number; readonly bytes: number }[] {
    return this.sent.flatMap(one =>
      one === null ? [] : { ...one, bytes: (one.bytes * one.count) / (one.count + one.acknowledged) },
    );
  }

  values(): QueuedMessage[] {
    return this.sent.flatMap(one => (one === null ? [] : messagesOf(one)));
  }
}

function messagesOf({ entry, start, acknowledged, count }: Sent): QueuedMessage[] {
  if (!(entry instanceof QueuedBatch)) return [entry];
  const messages: QueuedMessage[] = [];
  for (let index = 0, at = start; index < acknowledged + count; index++, at = entry.locate(at).payloadEnd)
    if (index >= acknowledged) messages.push(QueuedMessage.of(entry, at));
  return messages;
}

/**
 * Takes a member's unacknowledged shared messages, in order. QoS 2 messages already sent are not redelivered
 * [MQTT-4.8.2-5].
 */
export function takeShared(inFlight: SharedInFlight | null, backlog: SendQueue | null): QueuedMessage[] {
  const taken = inFlight?.values().filter(({ qos }) => qos < 2) ?? [];
  while (backlog !== null && backlog.count > 0)
    if (backlog.oldest!.subscription.group === null) backlog.dropOldest();
    else taken.push(backlog.shift());
  return taken;
}
