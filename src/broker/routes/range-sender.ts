import { ByteWriter } from '../../common/base/bytes.js';
import { OP } from '../../common/contract/contract.js';
import { beginInterest, ChangesWriter, PLACE } from '../../common/contract/interest.js';
import { PLACE_ENDED, writeRangeSetId } from '../../common/contract/range-sets.js';
import { type HostStream, type InterestWire, PART_BYTES } from './host-stream.js';
import type { Announced } from './origin.js';
import { type OwnSet, Weights } from './own-set.js';

/** The sending of one whole range set to one host. */
interface Transfer {
  /** The filters that are still to be sent, or null once all have been. */
  entries: Iterator<Announced> | null;
  /** The stream's number of the part that was sent last, or 0 before the first. */
  part: number;
}

const NO_FILTERS = new Weights();

/**
 * Sends this node's range sets to the other nodes, within the streams of interest.ts. Every host is sent every change.
 * A host that has asked is also sent each whole set, in parts that share the window of the host's stream. A host whose
 * stream starts anew asks again.
 */
export class RangeSender {
  private readonly wire: InterestWire;
  private readonly streams: ReadonlyMap<number, HostStream>;
  private readonly sets = new Set<OwnSet>();
  /** The transfers to each host that has asked. */
  private readonly transfers = new WeakMap<HostStream, Map<OwnSet, Transfer>>();
  private readonly frame = new ByteWriter(4096);
  private readonly changes = new ChangesWriter(this.frame);

  constructor(wire: InterestWire, streams: ReadonlyMap<number, HostStream>) {
    this.wire = wire;
    this.streams = streams;
  }

  // -- Sets ----------------------------------------------------------------------------------------------------

  add(set: OwnSet): void {
    this.sets.add(set);
  }

  /** Starts the transfers of a set whose filters have all been listed. */
  listed(set: OwnSet): void {
    for (const stream of this.streams.values()) {
      this.transfers.get(stream)?.set(set, { entries: set.filters.entries(), part: 0 });
      this.pump(stream);
    }
  }

  remove(set: OwnSet): void {
    this.sets.delete(set);
    for (const stream of this.streams.values()) this.transfers.get(stream)?.delete(set);
    this.broadcast(set, NO_FILTERS, PLACE_ENDED);
  }

  /** Sends filters of a set to all hosts. A host whose link is full misses them, and its stream starts anew later. */
  broadcast(set: OwnSet, filters: Weights, place = 0): void {
    const entries = filters.entries();
    for (let isDone = false; !isDone;) {
      isDone = this.write(set, 0, place, entries);
      for (const stream of this.streams.values()) {
        if (!stream.isReceiver || !stream.getsChanges || stream.isBehind) continue;
        if (this.wire.congested(stream.peer)) stream.isBehind = true;
        else this.send(stream);
      }
    }
  }

  /** Returns whether every host that `counts` has confirmed all parts of a set. */
  isTransferred(set: OwnSet, counts: (stream: HostStream) => boolean = () => true): boolean {
    for (const stream of this.streams.values()) {
      if (!stream.isReceiver || !counts(stream)) continue;
      const transfer = this.transfers.get(stream)?.get(set);
      if (transfer?.entries !== null || transfer.part > stream.partsConfirmed) return false;
    }
    return true;
  }

  // -- Hosts ---------------------------------------------------------------------------------------------------

  /**
   * Must be called before a host's stream starts anew. The host may have missed changes, and its confirmation of the new
   * stream releases the waiting barriers, so it is sent their filters. It also learns that range sets are in use.
   */
  restart(stream: HostStream): void {
    this.transfers.delete(stream);
    if (!stream.isReceiver) return;
    for (const set of this.sets) {
      const entries = awaitedOf(set);
      for (let isDone = false; !isDone && !stream.isBehind;) {
        isDone = this.write(set, 0, 0, entries);
        this.send(stream);
      }
    }
  }

  /** Handles INTEREST_REQUEST. */
  requested(stream: HostStream): void {
    const listed = [...this.sets].filter(({ isListed }) => isListed);
    this.transfers.set(
      stream,
      new Map(listed.map(set => [set, { entries: set.filters.entries(), part: 0 }])),
    );
    this.pump(stream);
  }

  /** Sends parts for as long as the host's window and link take them. */
  pump(stream: HostStream): void {
    for (const [set, transfer] of this.transfers.get(stream) ?? []) {
      while (transfer.entries !== null) {
        if (!stream.hasAll || stream.isWindowFull || this.wire.congested(stream.peer)) return;
        const place = transfer.part === 0 ? PLACE.FIRST : 0;
        transfer.part = ++stream.parts;
        const isDone = this.write(set, transfer.part, place, transfer.entries);
        this.send(stream);
        if (!isDone) continue;
        transfer.entries = null;
        set.verify(() => this.complete(stream, set, transfer));
      }
    }
  }

  private complete(stream: HostStream, set: OwnSet, transfer: Transfer): void {
    if (stream.isBehind || this.transfers.get(stream)?.get(set) !== transfer) return;
    this.write(set, 0, PLACE.LAST, NO_FILTERS.entries());
    this.send(stream);
  }

  /** Writes a frame with the next filters, at least one however long its head is. Returns true if none is left. */
  private write(set: OwnSet, part: number, place: number, entries: Iterator<Announced>): boolean {
    const { frame, changes } = this;
    writeRangeSetId(beginInterest(frame, OP.INTEREST_RANGE).u32(part), set.id).u8(place);
    changes.begin();
    let isDone = false;
    do {
      const next = entries.next();
      if (next.done === true) isDone = true;
      else changes.add(next.value.tenant, next.value.want);
    } while (!isDone && frame.length < PART_BYTES);
    changes.end();
    return isDone;
  }

  private send(stream: HostStream): void {
    if (!this.wire.send(stream.peer, this.frame.bytes, 0, this.frame.length)) stream.isBehind = true;
  }
}

/** Iterates over the filters that barriers await and that are still in the set. */
function* awaitedOf({ awaited, filters }: OwnSet): Generator<Announced> {
  for (const some of awaited) {
    for (const announced of some.entries())
      if (filters.fill(announced.tenant, announced.want).weight > 0) yield announced;
  }
}
