import { BatchWriter, RUN_BYTES } from '../../../common/contract/inbox-push.js';
import { isSharedEntry } from '../../../common/contract/queue-entry.js';
import type { FrameSender } from '../../kv/coprocessor/frame-batch.js';
import type { EntryRun } from '../state/entry-run.js';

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
  /** The last run: its first sequence number, the index of its first entry, and its length. */
  seq: number;
  index: number;
  count: number;
  /** The same three numbers for each earlier run. */
  earlier: number[] | undefined;
}

interface Skip {
  readonly attachment: number;
  readonly recipient: number;
  readonly seq: number;
  readonly isRepairDue: boolean;
}

const NONE: readonly number[] = [];

/** The INBOX_BATCH frame for one peer. */
class Batch {
  readonly writer = new BatchWriter();
  targets: PushTarget[] = [];
  skips: Skip[] | undefined;
  /** The entries that `indexes` lacks, because the frame has had a single connection, and the index of each. */
  private entries: Uint8Array[] = [];
  private entryIndexes: number[] = [];
  private readonly indexes = new Map<Uint8Array, number>();
  /** For each run of entries, the part that was added last, and the index of that part's first entry. */
  readonly parts = new Map<EntryRun, { from: number; to: number; index: number }>();
  /** The entry that was used last, and its index. */
  last: Uint8Array | undefined;
  lastIndex = 0;

  /** Makes an entry the last one, and adds it unless the frame has the same object. Returns the added bytes. */
  use(entry: Uint8Array): number {
    const { entries, entryIndexes, indexes } = this;
    if (this.targets.length > 1) while (entries.length > 0) indexes.set(entries.pop()!, entryIndexes.pop()!);
    const known = indexes.size === 0 ? undefined : indexes.get(entry);
    this.last = entry;
    this.lastIndex = known ?? this.writer.entry(entry);
    if (known !== undefined) return 0;
    // No other connection gets the entry of a shared group's member.
    if (isSharedEntry(entry)) return entry.length;
    entries.push(entry);
    entryIndexes.push(this.lastIndex);
    return entry.length;
  }

  finish(): void {
    const { writer } = this;
    for (const { attachment, deliveries } of this.targets) {
      const { recipient, credit, seq, index, count, earlier = NONE } = deliveries!;
      writer.connection(attachment, recipient, credit, earlier.length / 3 + 1);
      for (let at = 0; at < earlier.length; at += 3)
        writer.run(earlier[at]!, earlier[at + 1]!, earlier[at + 2]!);
      writer.run(seq, index, count);
    }
    if (this.skips === undefined) return;
    for (const { attachment, recipient, seq, isRepairDue } of this.skips)
      writer.skip(attachment, recipient, seq, isRepairDue);
  }

  reset(): void {
    for (const target of this.targets) target.deliveries = undefined;
    this.targets = [];
    this.entries = [];
    this.entryIndexes = [];
    if (this.indexes.size > 0) this.indexes.clear();
    if (this.parts.size > 0) this.parts.clear();
    this.last = this.skips = undefined;
    this.writer.reset();
  }
}

/** At most this many batches keep their buffers for later turns. */
const SPARE_MAX = 8; // @tiny 0 1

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
    if (entry !== batch.last) this.bytes += batch.use(entry);
    deliveries.credit += credit;
    this.extend(deliveries, seq, batch.lastIndex, 1);
  }

  /** Does the same for the entries [from, to) of a run. */
  addRun(
    target: PushTarget,
    recipient: number,
    seq: number,
    run: EntryRun,
    from: number,
    to: number,
    credit: number,
  ): void {
    const deliveries = target.deliveries ?? this.open(target, recipient);
    const { parts, writer } = deliveries.batch;
    let part = parts.get(run);
    if (part === undefined || from < part.from || to > part.to) {
      const index = writer.blobs(run.bytes, run.offsets[from]!, run.offsets[to]!, to - from);
      parts.set(run, (part = { from, to, index }));
      this.bytes += run.sizeOf(from, to);
    }
    deliveries.credit += credit;
    this.extend(deliveries, seq, part.index + from - part.from, to - from);
  }

  private extend(deliveries: Deliveries, seq: number, index: number, count: number): void {
    if (seq !== deliveries.seq + deliveries.count || index !== deliveries.index + deliveries.count)
      this.beginRun(deliveries, seq, index);
    deliveries.count += count;
  }

  /** Tells a connection that its queue has nothing more to push up to `seq`. */
  skip({ peer, attachment }: PushTarget, recipient: number, seq: number, isRepairDue = false): void {
    (this.batchFor(peer).skips ??= []).push({ attachment, recipient, seq, isRepairDue });
    this.bytes += RUN_BYTES;
  }

  private batchFor(peer: number): Batch {
    let batch = this.byPeer.get(peer);
    if (batch === undefined) this.byPeer.set(peer, (batch = this.spare.pop() ?? new Batch()));
    return batch;
  }

  private beginRun(deliveries: Deliveries, seq: number, index: number): void {
    if (deliveries.count > 0)
      (deliveries.earlier ??= []).push(deliveries.seq, deliveries.index, deliveries.count);
    deliveries.seq = seq;
    deliveries.index = index;
    deliveries.count = 0;
    this.bytes += RUN_BYTES;
  }

  private open(target: PushTarget, recipient: number): Deliveries {
    const batch = this.batchFor(target.peer);
    batch.targets.push(target);
    return (target.deliveries = {
      batch,
      recipient,
      credit: 0,
      seq: 0,
      index: 0,
      count: 0,
      earlier: undefined,
    });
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
