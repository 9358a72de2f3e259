/**
 * A session has three things that wait for it, and they are sent in this order.
 *
 * 1. **The unwritten bytes** (output/backlog.ts) are encoded, and are never dropped.
 * 2. **The line** has the messages. Each takes a numbered *place* when it begins to wait, and the lowest place goes first. The
 *    class `Line` keeps the messages of QoS 0. The others wait in the session's queue (delivery/session-queue.ts), in memory or
 *    in the store, because they have its limits and need packet ids. Two things change the order:
 *    - QoS 0 passes the queued messages that cannot be sent, because the client may never acknowledge. It also passes an older
 *      backlog after each full buffer.
 *    - A *hold* stops the live messages from some place on, until the retained messages of a SUBSCRIBE are sent
 *      (retained/holds.ts). Those take the place just before it.
 *
 *    While a persistent session changes between the live path and the inbox, its live copies wait at the very end (`Move`).
 * 3. **The owed topics** (retained/owed-topics.ts) are those whose last message the line has dropped, or has followed with an
 *    older one. Their values are read from the store when nothing waits before them, so they cannot be outdated. A viewer's
 *    conflated topics are owed too, but as a position in an order that the viewers share (delivery/conflation.ts).
 *
 * Acknowledgements and pings pass the line.
 */
import { Fifo } from '../../../common/base/fifo.js';
import { ENTRY_BYTES } from '../message/copy-memory.js';
import type { HeldMemory } from '../message/held-memory.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import type { Policy } from '../policy/policy.js';
import type { ClientName } from './client-log.js';
import type { Receiver } from './sender.js';

/** The end of a line. A hold that does not exist stands there. */
export const END_OF_LINE = Number.POSITIVE_INFINITY;

/** Places are even, so that there is room before each. */
let lastPlace = 0;

/** Returns the place of a message that passes the hold at `heldFrom`. Without one, that is behind all other messages. */
export function takePlace(heldFrom = END_OF_LINE): number {
  return heldFrom === END_OF_LINE ? (lastPlace += 2) : heldFrom - 1;
}

/** A connection as its line sees it. */
export interface Reader extends Receiver {
  readonly io: { readonly overflows: Budget; readonly heldMemory: HeldMemory };
  readonly client: ClientName;
  readonly policy: Policy;
  line: Line | null;
  starved: boolean;
  readonly isBufferFull: boolean;
  readonly unsentBytes: number;
  /** Null until the client is accepted. */
  readonly session: LineOwner | null;
  dropQos0(publication: Publication): void;
  resumeSending(): void;
}

/** A session as its line sees it. */
export interface LineOwner {
  readonly queue: { sendWaiting(): void };
  readonly drops: { count(reason: 'session_gone', count: number): void };
  /** Returns the place from which a SUBSCRIBE holds the live messages of a QoS. */
  heldFrom(qos: number): number;
  write(publication: Publication, qos: 0, packetId: 0, dup: 0, retain: number, ids: Entry['ids']): boolean;
  onMissed(publication: Publication): void;
}

/** The account of the overflows of all lines (overflow-budget.ts). */
interface Budget {
  readonly ticks: number;
  add(copy: Publication, tenant: string): void;
  remove(copy: Publication, tenant: string): void;
}

/** Keeps a live copy from taking a place, until the inbox has sent the older messages. */
export interface Move {
  /** The `Handover` or the `Qos0Paths` that takes the copy back. */
  readonly mover: object;
  readonly to: Subscription;
  /** The subscription whose copy from the inbox this one replaces, or undefined if it replaces none. */
  readonly counterpart: Subscription | undefined;
}

/**
 * | kind | the message | counts in the account | is dropped |
 * | --- | --- | --- | --- |
 * | overflow | is live, and has found the buffer full | `bursts` | by overflow-budget.ts, and by a rate |
 * | held | is live, and has met a hold or has a `Move` | `held` | by a rate |
 * | paced | is retained or conflated, and its sender has waited for its turn | `held` | never |
 */
type Kind = 'overflow' | 'held' | 'paced';

export interface Entry {
  readonly kind: Kind;
  readonly place: number;
  /** The tick of the budget in which the message arrived. */
  readonly tick: number;
  readonly copy: Publication;
  readonly retain: number;
  readonly ids: readonly number[] | null;
  readonly isShared: boolean;
  readonly move: Move | null;
}

/** The messages of QoS 0 that wait for a session, by their places. The object exists only while it has some. */
export class Line {
  overflowBytes = 0;
  /** The tick since which the line has had an overflow. */
  overflowsSinceTick = 0;
  /** The number of the entries with a `Move`, and the sum of their `costBytes`. */
  movingCount = 0;
  movingBytes = 0;
  /** When the connection has sent `passesAtBytes`, the line's present messages pass the queue. They end at `passesUpTo`. */
  private passesAtBytes = 0;
  private passesUpTo = 0;
  private readonly entries = new Fifo<Entry>();
  private readonly reader: Reader;
  private readonly session: LineOwner;

  constructor(reader: Reader) {
    this.reader = reader;
    this.session = reader.session!;
  }

  /** True if the first message waits only for room in the output buffer. */
  get isDue(): boolean {
    return (this.entries.at(0)?.place ?? END_OF_LINE) < this.session.heldFrom(0);
  }

  /** The number of ticks for which the oldest message of the overflow has waited. */
  get waitedTicks(): number {
    if (this.overflowBytes === 0) return 0;
    let at = 0;
    while (this.entries.at(at)!.kind !== 'overflow') at++;
    return this.reader.io.overflows.ticks - this.entries.at(at)!.tick;
  }

  /** Adds a message, or a batch that the client takes in its received bytes. Only the kind `held` stays behind a hold. */
  add(
    kind: Kind,
    publication: Publication,
    retain: number,
    { ids, group }: Pick<Subscription, 'ids' | 'group'>,
    move: Move | null = null,
  ): void {
    const { entries, reader } = this;
    const { overflows, heldMemory } = reader.io;
    const copy = publication.compactCopy();
    const place = move ? END_OF_LINE : takePlace(kind === 'held' ? END_OF_LINE : this.session.heldFrom(0));
    let at = entries.length;
    while (at > 0 && entries.at(at - 1)!.place > place) at--;
    entries.insert(at, {
      kind,
      place,
      tick: overflows.ticks,
      copy,
      retain,
      ids,
      isShared: group !== null,
      move,
    });
    (kind === 'overflow' ? overflows : heldMemory).add(copy, reader.client.tenant!);
    if (kind !== 'held') reader.starved = true;
    if (kind === 'overflow' && this.overflowBytes === 0) this.overflowsSinceTick = overflows.ticks;
    if (kind === 'overflow') this.overflowBytes += bytesOf(copy);
    if (move === null) return;
    this.movingCount++;
    this.movingBytes += copy.costBytes;
  }

  /** Returns whether the queue's message at `place` must wait for the line. */
  precedes(place: number): boolean {
    if (!this.isDue) return false;
    if (this.entries.at(0)!.place <= Math.max(place, this.passesUpTo)) return true;
    const { sentBytes, policy } = this.reader;
    this.passesAtBytes ||= sentBytes + policy.limits.connectionBufferBytesMax;
    if (sentBytes >= this.passesAtBytes) this.passesUpTo = lastPlace;
    return sentBytes >= this.passesAtBytes;
  }

  /** Fills the output buffer from the line and the queue. It resumes no other sender, so it may run within a delivery. */
  pump(): void {
    const { entries, reader, session } = this;
    if (reader.openSocket === null) return this.close();
    for (session.queue.sendWaiting(); this.isDue && !reader.isBufferFull; session.queue.sendWaiting()) {
      const entry = entries.shift()!;
      this.release(entry);
      this.passesAtBytes = 0;
      if (entry.kind !== 'paced' && reader.throttle?.holdsOutput) this.drop(entry);
      else session.write(entry.copy, 0, 0, 0, entry.retain, entry.ids);
    }
    if (entries.length === 0) reader.line = null;
    else if (this.isDue) reader.starved = true;
  }

  /** Drops the newest messages of the overflow, so that at most `bytesMax` of it remain. */
  shorten(bytesMax: number): void {
    let bytes = 0;
    const dropped = this.take(({ kind, copy }) => kind === 'overflow' && (bytes += bytesOf(copy)) > bytesMax);
    for (const entry of dropped) this.drop(entry);
  }

  /** Removes and returns some of the copies that `mover` holds, or all. */
  takeMoving(mover: object, isTaken: (move: Move) => boolean = () => true): Entry[] {
    return this.take(({ move }) => move?.mover === mover && isTaken(move));
  }

  /** Drops the messages of a connection that ends. A `Move` keeps its copies, because the inbox may need them. */
  close(): void {
    for (const entry of this.take(({ move }) => move === null))
      if (entry.kind === 'held') this.session.drops.count('session_gone', 1);
      else this.drop(entry);
  }

  private take(isTaken: (entry: Entry) => boolean): Entry[] {
    const { entries } = this;
    const taken: Entry[] = [];
    for (const entry of entries.takeAll()) (isTaken(entry) ? taken : entries).push(entry);
    for (const entry of taken) this.release(entry);
    if (entries.length === 0) this.reader.line = null;
    return taken;
  }

  private release({ kind, copy, move }: Entry): void {
    const { io, client } = this.reader;
    (kind === 'overflow' ? io.overflows : io.heldMemory).remove(copy, client.tenant!);
    if (kind === 'overflow') this.overflowBytes -= bytesOf(copy);
    if (move === null) return;
    this.movingCount--;
    this.movingBytes -= copy.costBytes;
  }

  private drop({ copy, isShared }: Entry): void {
    this.reader.dropQos0(copy);
    if (!isShared) this.session.onMissed(copy);
  }
}

function bytesOf(copy: Publication): number {
  return ENTRY_BYTES + copy.costBytes;
}
