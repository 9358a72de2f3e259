import { ByteReader, ByteWriter } from '../base/bytes.js';
import type { Env } from '../base/env.js';
import { Fifo } from '../base/fifo.js';
import type { CounterBlock } from '../base/metrics.js';
import { OP } from '../contract/contract.js';
import { HOST_PEER, type HostList } from '../contract/hosts.js';
import {
  beginInterest,
  ChangesWriter,
  PLACE,
  readChanges,
  readHello,
  writeHello,
} from '../contract/interest.js';
import type { HostRoute } from '../contract/routes.js';
import type { HashKeys } from '../topic/hash.js';
import { isReserved } from '../topic/topic.js';
import { commonLevel, HostStream, type Laggard } from './host-stream.js';
import type { Origin } from './origin.js';

/**
 * Which topics other nodes have subscribers for, and when a subscription is in effect on all of them. A pure machine in
 * the match thread of each node; it speaks with those of all others, over links that keep order and lose nothing while
 * both threads live.
 *
 * Each node is the origin of one set of filters: those of its live subscriptions and of the sessions stored on it. It says
 * the whole set to each other node once, in parts, and every change from the moment the set has begun, so a part that
 * is late does no harm: what is said last of a filter is true. What is announced may be too much, never too little,
 * because the receiver of a message matches again.
 *
 * | message | sent | effect |
 * | --- | --- | --- |
 * | HELLO | first, to a host that is new in the list or whose match thread was replaced; each second to one that speaks and whose set is not here | who greets twice has lost our set, and gets it again |
 * | SET | 32 KiB each, 8 under way | the set of a former life counts until the last part is here |
 * | CHANGE | one a turn, the same to all | in the index at once; the mqtt threads drop the topics that it matches |
 * | SEEN | when they all have said so | for each SET and CHANGE, in order |
 * | BEAT, BEATEN | every 250 ms, and at once by who stood still | answered when the asker has been sent all changes |
 *
 * Barrier of a SUBACK: it goes when every host of the list has SEEN the announcement; at once if they had seen that filter
 * before. Not waited for is
 * - a host from which nothing has come for 1.5 s of this thread's own running time (a thread that stood still counts
 *   one tick, however long), or for 5 s if this thread has not heard of it before, or has still to send it something: what
 *   was sent is there when the host goes on, even if this one stands still by then;
 * - a host that has said that it holds all messages until it has the sets of all, until it is sent the end of ours;
 * - anybody for longer than 5 s. That is counted and logged.
 *
 * What makes it safe to leave a silent host: its match thread has stood still for over a second then, and
 * - its mqtt threads trust their caches for 750 ms from the last time they asked it whether it lives (ROUTES_CONFIRM);
 * - when it goes on, it sees by its clock that it stood still, asks all hosts at once, and answers none of its mqtt threads
 *   before these have answered. Who is silent for 1.5 s is not waited for, and nobody for longer than 5 s.
 * So nobody's messages are held because another node is slow or gone; a node holds its own after it stood still itself.
 *
 * A thread that begins (with its node, or in place of one that died) answers nobody until its own mqtt threads have told it
 * their routes and it has the sets of all hosts in the list, and of those that these know; 10 s at most. `isOpen` says when.
 *
 * Left out are subscriptions younger than a cut between two nodes, while it lasts, and those of nodes that lag by more than
 * 5 s. test/sim/interest plays all this, and breaks each rule in turn to see that it is needed. Not shown for one: that an
 * answer to BEAT waits until the asker has been sent all changes (`answers-behind`).
 *
 * Limits: a link that is full gets no changes, and the whole set again when it has room. Each node's set costs 70 to 110
 * bytes a filter here and 8 at its origin. Filters whose last subscriber went are taken back 30 s later.
 *
 * Difference from BifroMQ: there routes are in a replicated store, where a SUBACK says nothing about caches of other nodes.
 */
export class Interest {
  readonly streams = new Map<number, HostStream>();
  /** SUBACKs that went without the word of a host that lagged for 5 s. */
  overdue = 0;
  /** All that the own mqtt threads have to say has been said. */
  private isTold = false;
  private isListed = false;
  private open = false;
  private ids = new Set<number>();
  private ticks = 0;
  private listedTick = 0;
  private lookedMs: number;
  /** When this thread went on after it had stood still; until the others have answered a question of after that. */
  private resumedMs = Number.NEGATIVE_INFINITY;
  private resumedTick = 0;
  private readonly env: Env;
  private readonly keys: HashKeys;
  private readonly origin: Origin;
  private readonly wire: InterestWire;
  private readonly caches: InterestCaches;
  /** SUBACKs that wait until all have seen the announcement `need`, and the tick in which each began to. */
  private readonly barrier = new Fifo<{ need: number; tick: number; go: () => void }>();
  private readonly frame = new ByteWriter(4096);
  private readonly changes = new ChangesWriter(this.frame);
  private readonly reader = new ByteReader();

  constructor({ env, keys, origin, wire, caches }: InterestOptions) {
    this.env = env;
    this.keys = keys;
    this.origin = origin;
    this.wire = wire;
    this.caches = caches;
    this.lookedMs = env.clock.monotonicMs();
  }

  // -- who there is ------------------------------------------------------------------------------------------

  /** The list of hosts, whole; the first one when this node has found the others, or there are none. */
  hosts({ hosts }: HostList): void {
    this.ids = new Set(hosts.map(({ id }) => id));
    const peers = new Set(hosts.map(({ number }) => HOST_PEER + number));
    for (const peer of this.streams.keys()) if (!peers.has(peer)) this.streams.delete(peer);
    for (const host of hosts) {
      const peer = HOST_PEER + host.number;
      const known = this.streams.get(peer);
      if (known !== undefined) {
        known.host = host;
        continue;
      }
      const stream = new HostStream(peer, host, this.keys);
      this.streams.set(peer, stream);
      this.greet(stream);
    }
    if (!this.isListed) this.listedTick = this.ticks;
    this.isListed = true;
    this.consider();
  }

  /** The match thread of a host was replaced. */
  reset(peer: number): void {
    const stream = this.streams.get(peer);
    if (stream === undefined) return;
    stream.reset();
    this.greet(stream);
    this.consider();
  }

  /** The own mqtt threads have told all their routes. */
  told(): void {
    if (this.isTold) return;
    this.isTold = true;
    for (const stream of this.streams.values()) this.tell(stream);
    this.consider();
  }

  private greet(stream: HostStream): void {
    this.hail(stream);
    this.beat(stream);
    if (this.isTold) this.tell(stream);
  }

  private hail(stream: HostStream): void {
    writeHello(this.frame, { isHolding: !this.open, ids: [...this.ids] });
    this.send(stream);
  }

  private send({ peer }: HostStream): boolean {
    return this.wire.send(peer, this.frame.bytes, 0, this.frame.length);
  }

  // -- what this node announces ------------------------------------------------------------------------------

  /** Says the whole set, from its beginning. */
  private tell(stream: HostStream): void {
    stream.entries = this.origin.entries();
    stream.isTold = true;
    stream.isSaid = false;
    stream.isBehind = false;
    stream.seen = -1;
    stream.partsTaken = stream.parts;
    if (stream.behindSinceMs < 0) stream.behindSinceMs = this.lookedMs;
    this.sendPart(stream, PLACE.FIRST);
    this.pump(stream);
  }

  private pump(stream: HostStream): void {
    while (stream.entries !== null && stream.parts - stream.partsTaken < PARTS_MAX) {
      if (this.wire.congested(stream.peer)) return;
      this.sendPart(stream, 0);
    }
  }

  private sendPart(stream: HostStream, place: number): void {
    const frame = beginInterest(this.frame, OP.INTEREST_SET, commonLevel(this.streams)).u53(this.origin.seq);
    frame.u32(++stream.parts);
    const placeAt = frame.length;
    frame.u8(place);
    this.changes.begin();
    while (frame.length < PART_BYTES) {
      const next = stream.entries!.next();
      if (next.done === true) {
        stream.entries = null;
        stream.isSaid = true;
        stream.isHolding = false;
        frame.bytes[placeAt] = place | PLACE.LAST;
        break;
      }
      this.changes.add(next.value.tenant, next.value.want);
    }
    this.changes.end();
    if (!this.send(stream)) stream.isBehind = true;
    else if (stream.isSaid) this.answer(stream);
  }

  /** Announces what has changed in this turn. */
  flush(): void {
    if (!this.origin.hasChanges) return;
    const seq = ++this.origin.seq;
    beginInterest(this.frame, OP.INTEREST_CHANGE, commonLevel(this.streams)).u53(seq);
    this.changes.begin();
    this.origin.takeChanges((tenant, want) => this.changes.add(tenant, want));
    this.changes.end();
    for (const stream of this.streams.values()) {
      if (!stream.isTold || stream.isBehind) continue;
      if (stream.behindSinceMs < 0) stream.behindSinceMs = this.lookedMs;
      if (this.wire.congested(stream.peer) || !this.send(stream)) stream.isBehind = true;
    }
  }

  /** The link to a host has room again. */
  drained(peer: number): void {
    const stream = this.streams.get(peer);
    if (stream === undefined || !stream.isTold) return;
    if (stream.isBehind) this.tell(stream);
    else this.pump(stream);
  }

  // -- the barrier -------------------------------------------------------------------------------------------

  /** Whether all have seen the announcement `seq`, or are not waited for. */
  hasSeen(seq: number): boolean {
    for (const stream of this.streams.values()) if (this.isLacking(stream, seq)) return false;
    return true;
  }

  private isLacking(stream: HostStream, seq: number): boolean {
    if (stream.seen >= seq || stream.isHolding) return false;
    return stream.hasAll ? !this.isSilent(stream) : stream.quietTicks < OVERDUE_TICKS;
  }

  /** Whose first word is still to come may be far away: two round trips and more lie before it. */
  private isSilent({ quietTicks, hasSpoken }: HostStream): boolean {
    return quietTicks >= (hasSpoken ? SILENT_TICKS : OVERDUE_TICKS);
  }

  /** Calls `go` when all hosts have seen what has been announced up to now, or when nobody may be waited for longer. */
  whenSeen(go: () => void): void {
    this.barrier.push({ need: this.origin.seq, tick: this.ticks, go });
    this.release();
  }

  private release(): void {
    const { barrier } = this;
    for (let first = barrier.at(0); first !== undefined; first = barrier.at(0)) {
      if (!this.hasSeen(first.need)) {
        if (this.ticks - first.tick < OVERDUE_TICKS) return;
        this.overdue++;
        const hosts = this.laggards().map(({ host }) => host);
        this.env.log.warn({ hosts }, 'a subscription is confirmed though not all nodes have it yet');
      }
      barrier.shift();
      first.go();
    }
  }

  /** Hosts that have not confirmed what they were told, for longer than a word there and back takes. */
  laggards(): Laggard[] {
    const first = this.barrier.at(0);
    const out: Laggard[] = [];
    for (const stream of this.streams.values()) {
      const forMs = stream.behindSinceMs < 0 ? 0 : this.lookedMs - stream.behindSinceMs;
      if (forMs < LAG_MS_MIN) continue;
      const isWaitedFor = first !== undefined && this.isLacking(stream, first.need);
      out.push({ host: stream.host.name, forMs, isWaitedFor });
    }
    return out;
  }

  // -- what others announce ----------------------------------------------------------------------------------

  /** A frame of another match thread. */
  onFrame(peer: number, bytes: Uint8Array, start: number, end: number): void {
    const stream = this.streams.get(peer);
    if (stream === undefined) return;
    this.look();
    stream.quietTicks = 0;
    stream.hasSpoken = true;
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
        if (stream.isWhole || stream.isBeginning) this.takeIn(stream, reader, stream.isWhole ? seq : 0, 0);
        return;
      }
      case OP.INTEREST_SEEN:
        return this.onSeen(stream, reader.u53(), reader.u32());
      case OP.INTEREST_BEAT:
        stream.askedMs = reader.f64();
        this.answer(stream);
        return;
      case OP.INTEREST_BEAT_ACK:
        stream.confirmedMs = Math.max(stream.confirmedMs, reader.f64());
        this.consider();
    }
  }

  /** Whoever asks has all changes behind the answer, so it waits until they are sent. */
  private answer(stream: HostStream): void {
    if (!stream.hasAll || stream.askedMs < 0) return;
    beginInterest(this.frame, OP.INTEREST_BEAT_ACK).f64(stream.askedMs);
    stream.askedMs = -1;
    this.send(stream);
  }

  private onHello(stream: HostStream, reader: ByteReader): void {
    const { isHolding, ids } = readHello(reader);
    const isAgain = stream.isGreeted;
    stream.isGreeted = true;
    stream.ids = ids;
    stream.isHolding = isHolding && !stream.isSaid;
    if (isAgain && this.isTold) this.tell(stream);
    this.release();
  }

  private onSet(stream: HostStream, reader: ByteReader): void {
    const seq = reader.u53();
    const part = reader.u32();
    const place = reader.u8();
    if ((place & PLACE.FIRST) !== 0) {
      stream.isWhole = false;
      stream.begin();
    } else if (!stream.isBeginning) return;
    const isLast = (place & PLACE.LAST) !== 0;
    this.takeIn(stream, reader, isLast ? seq : 0, part);
    if (!isLast) return;
    stream.complete();
    this.consider();
  }

  /** Takes changes into the index, and says SEEN when no cache holds anything that they concern. */
  private takeIn(stream: HostStream, reader: ByteReader, seq: number, part: number): void {
    const changed = new Map<string, string[]>();
    readChanges(reader, (tenant, want) => {
      if (!stream.put(tenant, want)) return;
      const filters = changed.get(tenant);
      if (filters === undefined) changed.set(tenant, [want.filter]);
      else filters.push(want.filter);
    });
    const arrival = stream.arrived(seq, part);
    this.caches.drop(changed, () => {
      arrival.isClean = true;
      const clean = stream.takeClean();
      if (clean === undefined) return;
      beginInterest(this.frame, OP.INTEREST_SEEN).u53(clean.seq).u32(clean.part);
      this.send(stream);
    });
  }

  private onSeen(stream: HostStream, seq: number, part: number): void {
    if (part > stream.partsTaken) stream.partsTaken = part;
    if (seq > stream.seen) stream.seen = seq;
    stream.behindSinceMs = stream.seen >= this.origin.seq ? -1 : this.lookedMs;
    this.pump(stream);
    this.release();
  }

  /** Appends the other nodes that are to get the messages of a topic. */
  match(tenant: string, topic: string, out: HostRoute[]): void {
    if (isReserved(topic)) return;
    for (const stream of this.streams.values()) stream.match(tenant, topic, out);
  }

  // -- time --------------------------------------------------------------------------------------------------

  /** To be called four times a second. */
  tick(): void {
    this.look();
    this.ticks++;
    this.origin.tick();
    for (const stream of this.streams.values()) {
      stream.quietTicks++;
      this.beat(stream);
      if (stream.isBehind && !this.wire.congested(stream.peer)) this.tell(stream);
      if (stream.hasLostSet()) this.hail(stream);
    }
    this.release();
    this.consider();
  }

  private beat(stream: HostStream): void {
    beginInterest(this.frame, OP.INTEREST_BEAT).f64(this.lookedMs);
    this.send(stream);
  }

  /** Looks at the clock: whoever stood still asks the others what has happened. */
  private look(): void {
    const nowMs = this.env.clock.monotonicMs();
    const gapMs = nowMs - this.lookedMs;
    this.lookedMs = nowMs;
    if (gapMs <= STANDSTILL_MS) return;
    this.resumedMs = nowMs;
    this.resumedTick = this.ticks;
    for (const stream of this.streams.values()) {
      stream.quietTicks = 0;
      this.beat(stream);
    }
  }

  /**
   * Whether questions for receivers may be answered now: this thread has the sets of all, and has not missed anything. To be
   * asked for each question; `InterestCaches.onCurrent` follows a no.
   */
  get isCurrent(): boolean {
    this.look();
    return this.open && this.hasCaughtUp;
  }

  /** It has begun to answer: the node may open its listeners. */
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

  /** Hosts whose sets are not here yet, by name; the silent too, since what they were told of is not known here either. */
  missing(): string[] {
    const out: string[] = [];
    for (const stream of this.streams.values()) {
      if (!stream.isWhole) out.push(stream.host.name);
      else if (this.ticks - this.listedTick < UNKNOWN_TICKS)
        for (const id of stream.ids) if (!this.ids.has(id) && id !== this.origin.hostId) out.push(`${id}`);
    }
    return out;
  }

  private consider(): void {
    if (!this.open && this.isTold && this.isListed) {
      const missing = this.missing();
      const isLate = this.ticks - this.listedTick >= OPEN_TICKS;
      if (missing.length > 0 && !isLate) return;
      if (missing.length > 0)
        this.env.log.warn({ missing }, 'this node begins without knowing the subscriptions of all others');
      this.open = true;
    }
    if (this.open && this.hasCaughtUp) this.caches.onCurrent();
  }
}

/** The links to the match threads of other nodes. */
export interface InterestWire {
  /** False: it was not taken. */
  send(peer: number, bytes: Uint8Array, start: number, end: number): boolean;
  congested(peer: number): boolean;
}

/** The mqtt threads of this node. */
export interface InterestCaches {
  /** Has them drop the topics that the filters (by tenant) match; `done` when all have. In order. */
  drop(changed: ReadonlyMap<string, readonly string[]>, done: () => void): void;
  /** Questions may be answered. */
  onCurrent(): void;
}

export interface InterestOptions {
  readonly env: Env;
  readonly counters: CounterBlock;
  readonly keys: HashKeys;
  readonly origin: Origin;
  readonly wire: InterestWire;
  readonly caches: InterestCaches;
}

/** Milliseconds between two ticks. */
export const INTEREST_TICK_MS = 250;

/** Who was not asked for anything for so long has stood still. */
const STANDSTILL_MS = 750;
/** Nothing has come for 1.5 s, and for a part of a tick more. */
const SILENT_TICKS = 7;
const OVERDUE_TICKS = 20;
const OPEN_TICKS = 40;
/** How long a host is waited for that others know and this node does not. */
const UNKNOWN_TICKS = 6;
const LAG_MS_MIN = 500;
const PART_BYTES = 32 * 1024;
const PARTS_MAX = 8;
/** Op, call id, level. */
const HEADER_BYTES = 6;
