import { assert } from '../../common/base/assert.js';
import { ByteReader, ByteWriter } from '../../common/base/bytes.js';
import type { Env } from '../../common/base/env.js';
import { Fifo } from '../../common/base/fifo.js';
import type { CounterBlock } from '../../common/base/metrics.js';
import { OP } from '../../common/contract/contract.js';
import { HOST_PEER, type HostList } from '../../common/contract/hosts.js';
import {
  beginInterest,
  ChangesWriter,
  PLACE,
  readChanges,
  readHello,
  writeHello,
} from '../../common/contract/interest.js';
import type { HostFilters } from './host-filters.js';
import { HostStream, type InterestWire, type Laggard, PART_BYTES } from './host-stream.js';
import type { Origin } from './origin.js';
import type { OwnSet } from './own-set.js';
import { RangeSender } from './range-sender.js';

/**
 * Tracks which topics have subscribers on other nodes, and when a subscription is in effect on all of them. It is a
 * pure state machine in each node's match thread. It talks to the other match threads over links that keep order and
 * lose nothing while both threads are alive.
 *
 * Each node is the origin of one filter set: the filters of its live subscriptions (origin.ts). It sends the whole set
 * to each other node once, in parts, and every change from the moment at which it starts sending. A late part does no
 * harm, because the last statement about a filter is always the current one. A node may announce too much but never too
 * little, because the receiver of a message matches it again. A node without clients takes part only to announce the
 * ranges that it leads. It is sent an empty set and no changes, and no SUBACK waits for it.
 *
 * | message | is sent | effect |
 * | --- | --- | --- |
 * | HELLO | first, to a new host or a replaced match thread; every second to an active host whose set is missing | A second HELLO means that the sender has lost our set, which is then resent. |
 * | SET | in parts of 32 KiB, with 8 in flight | The previous incarnation's set stays in use until the last part arrives. |
 * | CHANGE | once per turn, the same to all | It enters the index at once, and the mqtt threads are sent the changed classes. |
 * | RANGE | for the ranges of sessions that the node leads (range-sender.ts) | It enters the index like a CHANGE. |
 * | ASK | when the thread is open, after each SET | The host sends its whole range sets. |
 * | SEEN | when all mqtt threads have applied those | It confirms each SET, CHANGE and RANGE, in order. |
 * | BEAT and its acknowledgement | every 250 ms, and at once after a stall | A BEAT is acknowledged once its sender has been sent all changes. |
 *
 * A SUBACK is sent when every listed host has confirmed the announcement with SEEN, or at once if all had seen the
 * filter before. It does not wait
 * - for a host that has been silent for 1.5 s of this thread's own running time (a stall counts as one tick, however
 *   long). The limit is 5 s if the host has never sent a frame, or has not been sent everything yet: frames that were
 *   sent reach the host when it resumes, even if this thread is stalled by then;
 * - for a host that has announced that it holds all messages until it has all sets, until it is sent the end of ours;
 * - longer than 5 s for any host. That case is counted and logged.
 *
 * The announcements and confirmations of a replaced match thread count only once it has begun to send its own set.
 *
 * Skipping a silent host is safe, because its match thread has then been stalled for over a second, and
 * - its mqtt threads trust their caches for only 750 ms after they last checked that it is alive (ROUTES_CONFIRM);
 * - when it resumes, its clock reveals the stall. It sends BEAT to all hosts, and answers none of its mqtt threads
 *   until they have acknowledged. It skips hosts that are silent for 1.5 s, and waits 5 s at most.
 *
 * A node therefore never holds messages because another node is slow or gone. It holds them only after its own stall.
 *
 * A new thread, at a node's start or after a thread died, answers no query until its own mqtt threads have reported
 * their routes and it has the sets of all listed hosts and of the hosts that those know. It waits 10 s at most.
 * `isOpen` tells when it is ready.
 *
 * The guarantee excludes subscriptions made during a partition between two nodes, while the partition lasts, and those
 * of nodes that lag by more than 5 s. test/support/sim/interest simulates all this.
 *
 * Limits: a full link is sent no changes, and gets the whole set again when it drains. Each node's set costs 80 to 120
 * bytes per filter here, and 8 at its origin. A filter is withdrawn 30 s after its last subscriber has left.
 *
 * Difference from BifroMQ: its routes are in a replicated store, and a SUBACK says nothing about the caches of other
 * nodes.
 */
export class Interest {
  readonly streams = new Map<number, HostStream>();
  readonly ranges: RangeSender;
  /** The number of SUBACKs that were sent without the confirmation of a host that lagged for 5 s. */
  overdue = 0;
  /** True once this node's mqtt threads have reported all their routes. */
  private isSynced = false;
  private isListed = false;
  private open = false;
  private ids = new Set<number>();
  private ticks = 0;
  private listedTick = 0;
  private checkedMs: number;
  /**
   * The time at which this thread resumed after a stall. It is cleared when the other hosts have acknowledged a later
   * BEAT.
   */
  private resumedMs = Number.NEGATIVE_INFINITY;
  private resumedTick = 0;
  private readonly env: Env;
  private readonly origin: Origin;
  private readonly wire: InterestWire;
  private readonly caches: InterestCaches;
  private readonly index: HostFilters;
  private readonly rangeIndex: RangeIndex;
  /**
   * The SUBACKs that wait until all hosts have seen announcement `requiredSeq`, each with the tick at which it began to
   * wait.
   */
  private readonly barrier = new Fifo<{ requiredSeq: number; tick: number; go: () => void }>();
  private readonly frame = new ByteWriter(4096);
  private readonly changes = new ChangesWriter(this.frame);
  private readonly reader = new ByteReader();

  constructor({ env, origin, wire, caches, index, rangeIndex }: InterestOptions) {
    this.env = env;
    this.origin = origin;
    this.wire = wire;
    this.caches = caches;
    this.index = index;
    this.rangeIndex = rangeIndex;
    this.ranges = new RangeSender(wire, this.streams);
    this.checkedMs = env.clock.monotonicMs();
  }

  // -- hosts -------------------------------------------------------------------------------------------------

  /**
   * Sets the whole list of hosts. The first call comes when this node has found the others, or knows that there are
   * none.
   */
  hosts({ hosts }: HostList): void {
    this.ids = new Set(hosts.map(({ id }) => id));
    const peers = new Set(hosts.map(({ number }) => HOST_PEER + number));
    for (const { peer, host } of this.streams.values()) {
      if (peers.has(peer)) continue;
      this.streams.delete(peer);
      this.index.remove(host.number);
      this.rangeIndex.endRanges(host.number);
    }
    for (const host of hosts) {
      const peer = HOST_PEER + host.number;
      const known = this.streams.get(peer);
      if (known !== undefined) {
        known.host = host;
        continue;
      }
      const stream = new HostStream(peer, host, this.index.of(host));
      this.streams.set(peer, stream);
      this.greet(stream);
    }
    if (!this.isListed) this.listedTick = this.ticks;
    this.isListed = true;
    this.updateReadiness();
  }

  /** Restarts the exchange with a host whose match thread was replaced. */
  reset(peer: number): void {
    const stream = this.streams.get(peer);
    if (stream === undefined) return;
    stream.reset();
    this.rangeIndex.endRanges(stream.host.number);
    this.greet(stream);
    this.updateReadiness();
  }

  /** Records that this node's mqtt threads have reported all their routes, and starts sending the filter set. */
  onRoutesSynced(): void {
    if (this.isSynced) return;
    this.isSynced = true;
    for (const stream of this.streams.values()) this.sendSet(stream);
    this.updateReadiness();
  }

  private greet(stream: HostStream): void {
    this.sendHello(stream);
    this.beat(stream);
    if (this.isSynced) this.sendSet(stream);
  }

  private sendHello(stream: HostStream): void {
    writeHello(this.frame, { isHolding: !this.open, ids: [...this.ids] });
    this.send(stream);
  }

  private send({ peer }: HostStream): boolean {
    return this.wire.send(peer, this.frame.bytes, 0, this.frame.length);
  }

  // -- outgoing announcements --------------------------------------------------------------------------------

  /** Starts sending the whole filter set to a host. */
  private sendSet(stream: HostStream): void {
    assert(this.isSynced, 'a set is sent only when all threads have reported their routes');
    stream.entries = stream.isReceiver ? this.origin.entries() : [].values();
    stream.getsChanges = true;
    stream.isSetSent = false;
    stream.isBehind = false;
    stream.seen = -1;
    stream.partsConfirmed = stream.parts;
    if (stream.behindSinceMs < 0) stream.behindSinceMs = this.checkedMs;
    this.ranges.restart(stream);
    if (stream.isBehind) return;
    this.sendPart(stream, PLACE.FIRST);
    this.pump(stream);
  }

  private pump(stream: HostStream): void {
    while (stream.entries !== null && !stream.isWindowFull) {
      if (stream.isBehind || this.wire.congested(stream.peer)) return;
      this.sendPart(stream, 0);
    }
    this.ranges.pump(stream);
  }

  private sendPart(stream: HostStream, place: number): void {
    const frame = beginInterest(this.frame, OP.INTEREST_SET).u53(this.origin.seq);
    frame.u32(++stream.parts);
    const placeAt = frame.length;
    frame.u8(place);
    this.changes.begin();
    while (frame.length < PART_BYTES) {
      const next = stream.entries!.next();
      if (next.done === true) {
        stream.entries = null;
        stream.isSetSent = true;
        stream.isHolding = false;
        frame.bytes[placeAt] = place | PLACE.LAST;
        break;
      }
      this.changes.add(next.value.tenant, next.value.want);
    }
    this.changes.end();
    if (!this.send(stream)) stream.isBehind = true;
    else if (stream.isSetSent) this.acknowledgeBeat(stream);
  }

  /** Makes the next `flush` an announcement, and returns its number. A host that has seen it has all earlier frames. */
  nextSeq(): number {
    this.origin.isForced = true;
    return this.origin.seq + 1;
  }

  /** Announces the changes of this turn. */
  flush(): void {
    if (!this.origin.hasChanges) return;
    const seq = ++this.origin.seq;
    beginInterest(this.frame, OP.INTEREST_CHANGE).u53(seq);
    this.changes.begin();
    this.origin.takeChanges((tenant, want) => this.changes.add(tenant, want));
    this.changes.end();
    for (const stream of this.streams.values()) {
      if (!stream.isReceiver || !stream.getsChanges || stream.isBehind) continue;
      if (stream.behindSinceMs < 0) stream.behindSinceMs = this.checkedMs;
      if (this.wire.congested(stream.peer) || !this.send(stream)) stream.isBehind = true;
    }
  }

  /** Resumes sending to a host whose link is no longer congested. */
  drained(peer: number): void {
    const stream = this.streams.get(peer);
    if (stream === undefined || !stream.getsChanges) return;
    if (stream.isBehind) this.sendSet(stream);
    else this.pump(stream);
  }

  // -- the barrier -------------------------------------------------------------------------------------------

  /** Returns whether every host has seen announcement `seq` or need not be waited for. */
  hasSeen(seq: number): boolean {
    for (const stream of this.streams.values()) if (this.isLacking(stream, seq)) return false;
    return true;
  }

  /** Returns whether every host has confirmed all parts of a range set or need not be waited for. */
  hasWhole(set: OwnSet): boolean {
    return this.ranges.isTransferred(
      set,
      ({ isHolding, quietTicks }) => !isHolding && quietTicks < OVERDUE_TICKS,
    );
  }

  private isLacking(stream: HostStream, seq: number): boolean {
    if (!stream.isReceiver) return false;
    if ((stream.seen >= seq || stream.isHolding) && !stream.mayHaveStaleCaches) return false;
    return stream.hasAll ? !this.isSilent(stream) : stream.quietTicks < OVERDUE_TICKS;
  }

  /** A host that has sent nothing yet gets more time, because its first frame takes two or more round trips. */
  private isSilent({ quietTicks, hasSentFrame }: HostStream): boolean {
    return quietTicks >= (hasSentFrame ? SILENT_TICKS : OVERDUE_TICKS);
  }

  /** Calls `go` when all hosts have seen every announcement so far, or when the time limit for waiting has passed. */
  whenSeen(go: () => void): void {
    this.barrier.push({ requiredSeq: this.origin.seq, tick: this.ticks, go });
    this.release();
  }

  private release(): void {
    const { barrier } = this;
    for (let first = barrier.at(0); first !== undefined; first = barrier.at(0)) {
      if (!this.hasSeen(first.requiredSeq)) {
        if (this.ticks - first.tick < OVERDUE_TICKS) return;
        this.overdue++;
        const hosts = this.laggards().map(({ host }) => host);
        this.env.log.warn({ hosts }, 'a subscription is confirmed though not all nodes have it yet');
      }
      barrier.shift();
      first.go();
    }
  }

  /** Returns the hosts whose confirmation is outstanding for longer than a round trip should take. */
  laggards(): Laggard[] {
    const first = this.barrier.at(0);
    const out: Laggard[] = [];
    for (const stream of this.streams.values()) {
      const forMs = stream.behindSinceMs < 0 ? 0 : this.checkedMs - stream.behindSinceMs;
      if (forMs < LAG_MS_MIN || !stream.isReceiver) continue;
      const isWaitedFor = first !== undefined && this.isLacking(stream, first.requiredSeq);
      out.push({ host: stream.host.name, forMs, isWaitedFor });
    }
    return out;
  }

  // -- incoming announcements --------------------------------------------------------------------------------

  /** Handles a frame from another node's match thread. */
  onFrame(peer: number, bytes: Uint8Array, start: number, end: number): void {
    const stream = this.streams.get(peer);
    if (stream === undefined) return;
    this.checkClock();
    stream.quietTicks = 0;
    stream.hasSentFrame = true;
    const reader = this.reader.over(bytes, start, end);
    const op = reader.u8();
    reader.position += HEADER_BYTES - 1;
    switch (op) {
      case OP.INTEREST_HELLO:
        return this.onHello(stream, reader);
      case OP.INTEREST_SET:
        return this.onSet(stream, reader);
      case OP.INTEREST_CHANGE: {
        const seq = reader.u53();
        if (!stream.hasFullSet && !stream.filters.isReceivingSet) return;
        this.apply(stream, reader, stream.hasFullSet ? seq : 0, 0);
        return;
      }
      case OP.INTEREST_RANGE: {
        const done = this.confirmation(stream, 0, reader.u32());
        return this.rangeIndex.takeRange(stream.host.number, reader, done);
      }
      case OP.INTEREST_REQUEST:
        return this.ranges.requested(stream);
      case OP.INTEREST_SEEN:
        return this.onSeen(stream, reader.u53(), reader.u32());
      case OP.INTEREST_BEAT:
        stream.pendingBeatMs = reader.f64();
        this.acknowledgeBeat(stream);
        return;
      case OP.INTEREST_BEAT_ACK:
        stream.confirmedMs = Math.max(stream.confirmedMs, reader.f64());
        this.updateReadiness();
    }
  }

  /**
   * Acknowledges a BEAT. The acknowledgement implies that all changes precede it, so it waits until they have been
   * sent.
   */
  private acknowledgeBeat(stream: HostStream): void {
    if (!stream.hasAll || stream.pendingBeatMs < 0) return;
    beginInterest(this.frame, OP.INTEREST_BEAT_ACK).f64(stream.pendingBeatMs);
    stream.pendingBeatMs = -1;
    this.send(stream);
  }

  private onHello(stream: HostStream, reader: ByteReader): void {
    const { isHolding, ids } = readHello(reader);
    const isRepeated = stream.isGreeted;
    stream.isGreeted = true;
    stream.ids = ids;
    stream.isHolding = isHolding && !stream.isSetSent;
    if (isRepeated && this.isSynced) this.sendSet(stream);
    this.release();
  }

  private onSet(stream: HostStream, reader: ByteReader): void {
    const seq = reader.u53();
    const part = reader.u32();
    const place = reader.u8();
    if ((place & PLACE.FIRST) !== 0) {
      stream.hasFullSet = false;
      stream.filters.begin();
      this.rangeIndex.endRanges(stream.host.number);
      this.release();
    } else if (!stream.filters.isReceivingSet) return;
    const isLast = (place & PLACE.LAST) !== 0;
    this.apply(stream, reader, isLast ? seq : 0, part);
    if (!isLast) return;
    stream.filters.complete();
    stream.hasFullSet = true;
    if (this.open) this.requestRanges(stream);
    this.updateReadiness();
  }

  private requestRanges(stream: HostStream): void {
    if (!this.rangeIndex.needsRanges) return;
    beginInterest(this.frame, OP.INTEREST_REQUEST);
    this.send(stream);
  }

  /** Applies a host's changes to the index, and replies SEEN when the mqtt threads have them. */
  private apply(stream: HostStream, reader: ByteReader, seq: number, part: number): void {
    readChanges(reader, (tenant, want) => stream.filters.put(tenant, want));
    this.caches.whenApplied(this.confirmation(stream, seq, part));
  }

  /**
   * Returns the function that confirms a frame. `seq` is the host's last announcement that is in effect with it, or 0
   * while the host's set is incomplete.
   */
  private confirmation(stream: HostStream, seq: number, part: number): () => void {
    const { incarnation } = stream;
    return () => {
      if (stream.incarnation !== incarnation) return;
      beginInterest(this.frame, OP.INTEREST_SEEN).u53(seq).u32(part);
      this.send(stream);
    };
  }

  private onSeen(stream: HostStream, seq: number, part: number): void {
    if (part > stream.partsConfirmed) stream.partsConfirmed = part;
    if (seq > stream.seen) stream.seen = seq;
    stream.behindSinceMs = stream.seen >= this.origin.seq ? -1 : this.checkedMs;
    this.pump(stream);
    this.release();
  }

  // -- time --------------------------------------------------------------------------------------------------

  /** To be called four times a second. */
  tick(): void {
    this.checkClock();
    this.ticks++;
    this.origin.tick();
    for (const stream of this.streams.values()) {
      stream.quietTicks++;
      this.beat(stream);
      if (stream.isBehind && !this.wire.congested(stream.peer)) this.sendSet(stream);
      if (stream.hasLostSet()) this.sendHello(stream);
    }
    this.release();
    this.updateReadiness();
  }

  private beat(stream: HostStream): void {
    beginInterest(this.frame, OP.INTEREST_BEAT).f64(this.checkedMs);
    this.send(stream);
  }

  /** Reads the clock. If this thread was stalled, it sends BEAT to all hosts in order to catch up. */
  private checkClock(): void {
    const nowMs = this.env.clock.monotonicMs();
    const gapMs = nowMs - this.checkedMs;
    this.checkedMs = nowMs;
    if (gapMs <= STALL_MS) return;
    this.resumedMs = nowMs;
    this.resumedTick = this.ticks;
    for (const stream of this.streams.values()) {
      stream.quietTicks = 0;
      this.beat(stream);
    }
  }

  /**
   * True if queries for receivers may be answered now: this thread has all hosts' sets and has missed nothing. The
   * caller must check it for every query. After a false, `InterestCaches.onCurrent` is called when it becomes true.
   */
  get isCurrent(): boolean {
    this.checkClock();
    return this.open && this.hasCaughtUp;
  }

  /** True once this thread answers queries, so that the node may open its listeners. */
  get isOpen(): boolean {
    return this.open;
  }

  private get hasCaughtUp(): boolean {
    const { resumedMs } = this;
    if (resumedMs === Number.NEGATIVE_INFINITY) return true;
    if (this.ticks - this.resumedTick < OVERDUE_TICKS) {
      for (const stream of this.streams.values())
        if (stream.confirmedMs < resumedMs && !this.isSilent(stream)) return false;
    }
    this.resumedMs = Number.NEGATIVE_INFINITY;
    return true;
  }

  /**
   * Returns the names of the hosts whose sets have not arrived. Silent hosts are included, because this thread does not
   * know their subscriptions either.
   */
  missing(): string[] {
    const out: string[] = [];
    for (const stream of this.streams.values()) {
      if (!stream.hasFullSet) out.push(stream.host.name);
      else if (this.ticks - this.listedTick < UNKNOWN_TICKS)
        for (const id of stream.ids) if (!this.ids.has(id) && id !== this.origin.hostId) out.push(`${id}`);
    }
    return out;
  }

  private updateReadiness(): void {
    if (!this.open && this.isSynced && this.isListed) {
      const missing = this.missing();
      const isLate = this.ticks - this.listedTick >= OPEN_TICKS;
      if (missing.length > 0 && !isLate) return;
      if (missing.length > 0)
        this.env.log.warn({ missing }, 'this node begins without knowing the subscriptions of all others');
      this.open = true;
      for (const stream of this.streams.values()) if (stream.hasFullSet) this.requestRanges(stream);
    }
    if (this.open && this.hasCaughtUp) this.caches.onCurrent();
  }
}

/** The mqtt threads of this node. */
export interface InterestCaches {
  /** Calls `done` when all threads have applied the changes of the index so far. Calls end in their order. */
  whenApplied(done: () => void): void;
  /** Reports that parked queries may be answered now. */
  onCurrent(): void;
}

/** The part of this node's index that holds range sets. */
export interface RangeIndex {
  /** False on a node without clients. */
  readonly needsRanges: boolean;
  /** Applies a host's RangePart. Calls `done` when the mqtt threads have it. */
  takeRange(host: number, part: ByteReader, done: () => void): void;
  /** Records that the range sets which a host has sent so far get no more changes. */
  endRanges(host: number): void;
}

export interface InterestOptions {
  readonly env: Env;
  readonly counters: CounterBlock;
  readonly origin: Origin;
  readonly wire: InterestWire;
  readonly caches: InterestCaches;
  readonly index: HostFilters;
  readonly rangeIndex: RangeIndex;
}

/** Milliseconds between two ticks. */
export const INTEREST_TICK_MS = 250;

/** A thread that has not run for this long counts as stalled. */
const STALL_MS = 750;
/** A host counts as silent after this many ticks without a frame, which is 1.5 s plus part of a tick. */
export const SILENT_TICKS = 7;
const OVERDUE_TICKS = 20;
const OPEN_TICKS = 40;
/** A starting thread waits this many ticks for a host that other nodes know and this node does not. */
const UNKNOWN_TICKS = 6;
const LAG_MS_MIN = 500;
/** The size of a frame's header: op, call id and frame version. */
const HEADER_BYTES = 6;
