import { assert } from '../../common/base/assert.js';
import { ByteReader, ByteWriter } from '../../common/base/bytes.js';
import { PLACE, readChanges, type Want } from '../../common/contract/interest.js';
import {
  beginRangeEvent,
  PLACE_ENDED,
  RANGE_EVENT,
  readRangeSetId,
  writeRangeSetId,
} from '../../common/contract/range-sets.js';
import type { FrameSender } from '../../storage/kv/coprocessor/frame-batch.js';
import type { Interest } from './interest.js';
import { OwnSet, Weights } from './own-set.js';

export interface OwnRangesOptions {
  /** The exchange with other nodes, or null without a cluster. */
  readonly interest: Interest | null;
  /** Sends a frame to a store thread. */
  readonly send: FrameSender;
  /** Applies a RangePart to this node's index. */
  readonly apply: (part: ByteReader) => void;
  /** Calls `done` when the mqtt threads of this node have everything that `apply` has changed. */
  readonly whenClean: (done: () => void) => void;
}

/** A set, with its name between the store and this thread. */
interface Led {
  readonly store: number;
  readonly number: number;
  readonly set: OwnSet;
  /** The callbacks that wait for VERIFIED, by ticket. */
  readonly verifying: Map<number, () => void>;
  /** The tickets of AWAIT_ALL that wait for transfers, with the number of seconds for which they have waited. */
  readonly awaitingAll: Map<number, number>;
  isEnded: boolean;
}

/** A store's request to be told when some filters are in effect on all nodes. */
interface Barrier {
  readonly led: Led;
  readonly ticket: number;
  readonly filters: Weights;
}

/** A transfer of a whole set is awaited for at most this long, like a confirmation for five seconds. */
const TRANSFER_SECONDS_MAX = 60;

/**
 * The match thread's side of the ranges that this node's stores lead. It applies their range sets (range-sets.ts) to
 * this node's index, hands them to `RangeSender`, and runs their barriers.
 *
 * A *set* is the filters of one range under one leader, and passes through these steps:
 *
 * | step | event | meaning |
 * | --- | --- | --- |
 * | led | BEGIN | The store leads the range. From now on it reports each change, which the other nodes get in the same turn. |
 * | listed | LIST, LISTED | The store has also reported the filters that the range already had, so the set is whole and can be transferred. |
 * | verified | VERIFY, VERIFIED | The store still led the range after that. Only now may the set replace that of an earlier leader. |
 * | ended | END | The store has lost the range, and the set's barriers get no answer. |
 *
 * From BEGIN on, the store can ask with a *barrier* (AWAIT, AWAIT_ALL) to be told when filters are *seen* (SEEN), which means
 * that all nodes route by them.
 *
 * A barrier ends when this node's mqtt threads have the filters and the other nodes have confirmed the set's last change. While some
 * node lacks the whole set, the barrier's filters are announced again, so that a SUBACK need not wait for a transfer.
 * Barriers wait while this thread is not open, because it may not know all nodes yet.
 */
export class OwnRanges {
  private readonly options: OwnRangesOptions;
  private readonly sets = new Map<string, Led>();
  private readonly changed = new Set<OwnSet>();
  private barriers: Barrier[] = [];
  /** The listed sets that are completed in this node's index once this thread is open. */
  private incomplete: Led[] = [];
  /** The callbacks of successful verifications, which run when the changes before them have been sent. */
  private verified: (() => void)[] = [];
  private lastTicket = 0;
  private readonly frame = new ByteWriter(1024);
  private readonly reader = new ByteReader();

  constructor(options: OwnRangesOptions) {
    this.options = options;
  }

  /** Handles ROUTES_RANGE. */
  handle(store: number, body: ByteReader): void {
    const event = body.u8();
    const number = body.u32();
    if (event === RANGE_EVENT.BEGIN) return this.begin(store, number, body);
    const led = this.sets.get(`${store} ${number}`);
    if (led === undefined) return;
    switch (event) {
      case RANGE_EVENT.LIST:
        return this.put(led.set, body, false);
      case RANGE_EVENT.CHANGE:
        return this.put(led.set, body, true);
      case RANGE_EVENT.LISTED:
        led.set.isListed = true;
        this.incomplete.push(led);
        return this.options.interest?.ranges.listed(led.set);
      case RANGE_EVENT.VERIFIED:
        return this.onVerified(led, body.u32());
      case RANGE_EVENT.AWAIT:
        return this.await(led, body.u32(), body);
      case RANGE_EVENT.AWAIT_ALL:
        return void led.awaitingAll.set(body.u32(), 0);
      case RANGE_EVENT.END:
        return this.end(led);
    }
  }

  /** Ends the sets of a store thread that has died. */
  storeLost(store: number): void {
    for (const led of this.sets.values()) if (led.store === store) this.end(led);
  }

  private begin(store: number, number: number, body: ByteReader): void {
    assert(!this.sets.has(`${store} ${number}`), 'a store begins a set once');
    const set = new OwnSet(readRangeSetId(body), go => {
      led.verifying.set((this.lastTicket = (this.lastTicket + 1) >>> 0), go);
      this.tell(led, RANGE_EVENT.VERIFY, this.lastTicket);
    });
    const led: Led = { store, number, set, verifying: new Map(), awaitingAll: new Map(), isEnded: false };
    this.sets.set(`${store} ${number}`, led);
    this.options.interest?.ranges.add(set);
    this.applyLocally(set, PLACE.FIRST);
  }

  private end(led: Led): void {
    led.isEnded = true;
    this.sets.delete(`${led.store} ${led.number}`);
    this.changed.delete(led.set);
    this.options.interest?.ranges.remove(led.set);
    this.applyLocally(led.set, PLACE_ENDED);
  }

  /** Applies Changes. Filters that are merely listed reach the other nodes with the whole set. */
  private put(set: OwnSet, changes: ByteReader, isChange: boolean, each?: Weights): void {
    this.applyLocally(set, 0, changes);
    if (this.options.interest === null) return;
    readChanges(changes, (tenant, want) => {
      if (set.put(tenant, want) && isChange) this.announce(set, tenant, want);
      if (want.wants !== 0) each?.set(tenant, want, 1);
    });
  }

  private announce(set: OwnSet, tenant: string, want: Want): void {
    set.announce(tenant, want);
    this.changed.add(set);
  }

  private applyLocally({ id }: OwnSet, place: number, changes?: ByteReader): void {
    const part = writeRangeSetId(this.frame.reset(), id).u8(place);
    if (changes !== undefined) part.raw(changes.bytes, changes.position, changes.end);
    this.options.apply(this.reader.over(part.bytes, 0, part.length));
  }

  private tell({ store, number }: Led, event: number, ticket: number): void {
    const frame = beginRangeEvent(this.frame, event, number).u32(ticket);
    this.options.send(store, frame.bytes, 0, frame.length);
  }

  private onVerified({ verifying }: Led, ticket: number): void {
    const go = verifying.get(ticket);
    verifying.delete(ticket);
    if (go !== undefined) this.verified.push(go);
  }

  // -- Barriers ------------------------------------------------------------------------------------------------

  private await(led: Led, ticket: number, changes: ByteReader): void {
    const filters = new Weights();
    this.put(led.set, changes, true, filters);
    this.barriers.push({ led, ticket, filters });
  }

  /** Announces the changes of this turn, and starts its barriers. It also flushes the exchange with other nodes. */
  endTurn(): void {
    const { interest } = this.options;
    const isOpen = interest?.isOpen !== false;
    if (isOpen) for (const led of this.sets.values()) if (led.awaitingAll.size > 0) this.checkTransfers(led);
    const barriers = isOpen && this.barriers.length > 0 ? this.takeBarriers() : undefined;
    for (const set of this.changed) {
      interest!.ranges.broadcast(set, set.changes);
      set.changes = new Weights();
      set.changedSeq = interest!.nextSeq();
    }
    if (this.changed.size > 0) this.changed.clear();
    interest?.flush();
    if (this.verified.length > 0) for (const go of this.verified.splice(0)) go();
    if (isOpen && this.incomplete.length > 0) for (const led of this.incomplete.splice(0)) this.complete(led);
    if (barriers !== undefined) this.options.whenClean(() => this.settle(barriers));
  }

  private complete(led: Led): void {
    if (!led.isEnded) led.set.verify(() => led.isEnded || this.applyLocally(led.set, PLACE.LAST));
  }

  private takeBarriers(): readonly Barrier[] {
    const { interest } = this.options;
    const barriers = this.barriers.filter(({ led }) => !led.isEnded);
    this.barriers = [];
    for (const { led, filters } of barriers) {
      led.set.awaited.add(filters);
      if (interest === null || interest.ranges.isTransferred(led.set)) continue;
      for (const { tenant, want } of filters.entries()) this.announce(led.set, tenant, want);
    }
    return barriers;
  }

  /** Turns each AWAIT_ALL into an ordinary barrier once the other nodes have been sent the whole set. */
  private checkTransfers(led: Led): void {
    const { set, awaitingAll } = led;
    if (!set.isListed) return;
    const isTransferred = this.options.interest?.hasWhole(set) !== false;
    for (const [ticket, seconds] of awaitingAll) {
      if (!isTransferred && seconds < TRANSFER_SECONDS_MAX) continue;
      awaitingAll.delete(ticket);
      this.barriers.push({ led, ticket, filters: new Weights() });
    }
  }

  private settle(barriers: readonly Barrier[]): void {
    const { interest } = this.options;
    const waiting: Barrier[] = [];
    for (const barrier of barriers) {
      if (interest === null || interest.hasSeen(barrier.led.set.changedSeq)) this.release(barrier);
      else waiting.push(barrier);
    }
    if (waiting.length === 0) return;
    interest!.whenSeen(() => {
      for (const barrier of waiting) this.release(barrier);
    });
  }

  private release({ led, ticket, filters }: Barrier): void {
    assert(led.set.awaited.delete(filters), 'a barrier ends once');
    if (!led.isEnded) this.tell(led, RANGE_EVENT.SEEN, ticket);
  }

  /** To be called once a second. */
  second(): void {
    for (const { awaitingAll } of this.sets.values())
      for (const [ticket, seconds] of awaitingAll) awaitingAll.set(ticket, seconds + 1);
  }
}
