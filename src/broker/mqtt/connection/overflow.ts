import { Fifo } from '../../../common/base/fifo.js';
import { ENTRY_BYTES } from '../message/copy-memory.js';
import type { Publication } from '../message/publication.js';
import type { ClientName } from './client-log.js';
import type { Receiver, Sender } from './sender.js';

/** A connection as its overflow sees it. */
export interface Reader extends Receiver {
  readonly io: { readonly sender: Sender };
  readonly client: ClientName;
  overflow: Overflow | null;
  starved: boolean;
  readonly isBufferFull: boolean;
  readonly unsentBytes: number;
  dropQos0(publication: Publication): void;
  onMissed(publication: Publication): void;
  resumeSending(): void;
}

/** The account of the droppable messages of all overflows (overflow-budget.ts). */
interface Budget {
  readonly ticks: number;
  add(copy: Publication, tenant: string): void;
  remove(copy: Publication, tenant: string): void;
}

interface Entry {
  readonly copy: Publication;
  readonly qos: number;
  readonly packetId: number;
  readonly dup: number;
  readonly retain: number;
  readonly ids: readonly number[] | null;
  readonly isShared: boolean;
  /** The tick of the budget in which a droppable message arrived, or COMMITTED. */
  readonly tick: number;
}

const COMMITTED = -1;

/**
 * The messages that wait behind a connection's full output buffer. They are not encoded yet, so they can still be dropped,
 * and acknowledgements and pings pass them. The object exists only while it has messages.
 *
 * Live QoS 0 messages are *droppable*, and count against the node's budget. Any other PUBLISH joins the same line, so that
 * it neither overtakes them nor waits for later ones. It is *committed*: its sender regards it as written, and
 * `connectionBufferBytesMax` bounds the sum of such messages.
 */
export class Overflow {
  readonly openedAtTick: number;
  readonly tenant: string;
  droppableBytes = 0;
  committedBytes = 0;
  private readonly entries = new Fifo<Entry>();
  private readonly reader: Reader;
  private readonly budget: Budget;

  constructor(reader: Reader, budget: Budget) {
    this.reader = reader;
    this.budget = budget;
    this.openedAtTick = budget.ticks;
    this.tenant = reader.client.tenant!;
  }

  /** The number of ticks for which the oldest droppable message has waited. */
  get waitedTicks(): number {
    if (this.droppableBytes === 0) return 0;
    let at = 0;
    while (this.entries.at(at)!.tick === COMMITTED) at++;
    return this.budget.ticks - this.entries.at(at)!.tick;
  }

  /** Appends a droppable message, or a batch that the client takes in its received bytes. */
  keep(publication: Publication, retain: number, ids: readonly number[] | null, isShared: boolean): void {
    const copy = publication.compactCopy();
    this.entries.push({ copy, qos: 0, packetId: 0, dup: 0, retain, ids, isShared, tick: this.budget.ticks });
    this.droppableBytes += bytesOf(copy);
    this.budget.add(copy, this.tenant);
    this.reader.starved = true;
  }

  /** Appends a committed message. The arguments and the result are those of `Sender.send`. */
  commit(
    publication: Publication,
    qos: number,
    packetId: number,
    dup: number,
    retain: number,
    ids: readonly number[] | null,
  ): boolean {
    if (!this.reader.io.sender.approve(publication, this.reader, qos, dup, ids)) return false;
    const copy = publication.compactCopy();
    this.entries.push({ copy, qos, packetId, dup, retain, ids, isShared: false, tick: COMMITTED });
    this.committedBytes += bytesOf(copy);
    return true;
  }

  /** Moves messages into the output buffer until that is full. It resumes no sender, so it may run within a delivery. */
  pump(): void {
    const { entries, reader } = this;
    while (entries.length > 0 && !reader.isBufferFull) {
      const entry = entries.shift()!;
      const { copy, qos, packetId, dup, retain, ids, tick } = entry;
      const isCommitted = tick === COMMITTED;
      if (isCommitted) this.committedBytes -= bytesOf(copy);
      else this.release(copy);
      if (!isCommitted && reader.throttle?.holdsOutput) this.drop(entry);
      else reader.io.sender.send(copy, reader, qos, packetId, dup, retain, ids, isCommitted);
    }
    if (entries.length === 0) reader.overflow = null;
    else reader.starved = true;
  }

  /** Drops the newest droppable messages, so that at most `bytesMax` of them remain. */
  shorten(bytesMax: number): void {
    const { entries, reader } = this;
    const dropped: Entry[] = [];
    let bytes = 0;
    for (const entry of entries.takeAll()) {
      const stays = entry.tick === COMMITTED || (bytes += bytesOf(entry.copy)) <= bytesMax;
      (stays ? entries : dropped).push(entry);
    }
    for (const { copy } of dropped) this.release(copy);
    if (entries.length === 0) reader.overflow = null;
    for (const entry of dropped) this.drop(entry);
  }

  private drop({ copy, isShared }: Entry): void {
    this.reader.dropQos0(copy);
    if (!isShared) this.reader.onMissed(copy);
  }

  /** Drops the QoS 0 messages of a connection that ends. The session's queue accounts for the others. */
  close(): void {
    this.shorten(0);
    this.reader.overflow = null;
    for (const { copy, qos } of this.entries.takeAll()) if (qos === 0) this.reader.dropQos0(copy);
  }

  private release(copy: Publication): void {
    this.droppableBytes -= bytesOf(copy);
    this.budget.remove(copy, this.tenant);
  }
}

function bytesOf(copy: Publication): number {
  return ENTRY_BYTES + copy.costBytes;
}
