import { BatchWriter, DELIVERY_BYTES } from '../../contract/inbox-push.js';
import type { FrameSender } from '../../kv/coprocessor/frame-batch.js';

/** A connection that gets messages. */
export interface PushTarget {
  readonly peer: number;
  readonly attachment: number;
  /** Only `PushBatches` uses this. It is set while the connection has deliveries that are not sent yet. */
  deliveries: Deliveries | undefined;
}

/** The deliveries of one connection in a batch. */
export interface Deliveries {
  readonly batch: Batch;
  readonly recipient: number;
  credit: number;
  /** The sequence number of each delivery, followed by the index of its entry. */
  readonly numbers: number[];
}

/** The INBOX_BATCH frame for one peer. */
class Batch {
  readonly writer = new BatchWriter();
  targets: PushTarget[] = [];
  private readonly indexes = new Map<Uint8Array, number>();
  private last: Uint8Array | undefined;
  private lastIndex = 0;

  /** Adds an entry unless the frame has the same object, and returns its index. */
  indexOf(entry: Uint8Array): number {
    if (entry === this.last) return this.lastIndex;
    let index = this.indexes.get(entry);
    if (index === undefined) this.indexes.set(entry, (index = this.writer.entry(entry)));
    this.last = entry;
    return (this.lastIndex = index);
  }

  finish(): void {
    const { writer } = this;
    for (const { attachment, deliveries } of this.targets) {
      const { recipient, credit, numbers } = deliveries!;
      writer.connection(attachment, recipient, credit, numbers.length >> 1);
      for (let at = 0; at < numbers.length; at += 2) writer.delivery(numbers[at]!, numbers[at + 1]!);
    }
  }

  reset(): void {
    for (const target of this.targets) target.deliveries = undefined;
    this.targets = [];
    this.indexes.clear();
    this.last = undefined;
    this.writer.reset();
  }
}

/** At most this many batches keep their buffers for later turns. */
const SPARE_MAX = 8;

/** Gathers deliveries into one frame for each peer. A frame has each entry once, however many connections get it. */
export class PushBatches {
  /** The approximate size of all frames. */
  bytes = 0;
  private readonly byPeer = new Map<number, Batch>();
  private readonly spare: Batch[] = [];

  /** Adds a delivery that has used `credit`. The entry is copied at once, and the same object must mean the same bytes. */
  add(target: PushTarget, recipient: number, seq: number, entry: Uint8Array, credit: number): void {
    const deliveries = target.deliveries ?? this.open(target, recipient);
    const { batch } = deliveries;
    const before = batch.writer.frame.length;
    deliveries.numbers.push(seq, batch.indexOf(entry));
    deliveries.credit += credit;
    this.bytes += batch.writer.frame.length - before + DELIVERY_BYTES;
  }

  private open(target: PushTarget, recipient: number): Deliveries {
    let batch = this.byPeer.get(target.peer);
    if (batch === undefined) this.byPeer.set(target.peer, (batch = this.spare.pop() ?? new Batch()));
    batch.targets.push(target);
    return (target.deliveries = { batch, recipient, credit: 0, numbers: [] });
  }

  sendAll(send: FrameSender): void {
    if (this.bytes === 0) return;
    for (const [peer, batch] of this.byPeer) {
      batch.finish();
      send(peer, batch.writer.frame.bytes, 0, batch.writer.frame.length);
    }
    this.clear();
  }

  clear(): void {
    for (const batch of this.byPeer.values()) {
      batch.reset();
      if (this.spare.length < SPARE_MAX) this.spare.push(batch);
    }
    this.byPeer.clear();
    this.bytes = 0;
  }
}
