import { CONNECTIONS, type CounterBlock, TRANSPORT_INDEX } from '../../../common/base/metrics.js';
import { renewedMap } from '../../../common/base/renewed-map.js';
import type { Connection, WillPolicy } from './connection.js';
import type { ListenerAccess } from './listener-access.js';

/** A connection is checked at most once in this many ticks. */
export const TICKS_PER_ROUND = 10;
/** The number of connections that are checked after one turn. It takes about as long as one message. */
const SWEEP_SLICE = 32;

/** Checks the connections of one part after the other. */
export interface Sweeper<C> {
  beginPart(): void;
  /** Returns the time until which the connection needs no further check unless it becomes active, or 0. */
  check(connection: C, nowMs: number): number;
}

/**
 * The open connections of one shard, with the operations that visit all of them.
 *
 * The connections are divided into parts, and each tick finishes the checks of one part. Checking a connection misses
 * the CPU's caches, so a whole part of a large fleet takes a millisecond and would decide the tail latency. A thread
 * with traffic therefore checks the part ahead of its tick, in slices between turns.
 *
 * A quiet connection is skipped until its next deadline, or until input or output wakes it. The deadlines lie in arrays
 * of their own, so skipping does not touch the connection.
 */
export class ConnectionTable<C extends Connection = Connection> {
  private readonly counters: CounterBlock;
  private readonly sweeper: Sweeper<C>;
  /** A connection's part is its id modulo `TICKS_PER_ROUND`, and `Connection.index` is its position there. */
  private readonly parts = Array.from({ length: TICKS_PER_ROUND }, (): C[] => []);
  /** For each position in a part, the monotonic time before which its connection is skipped. */
  private readonly quietUntilMs = Array.from({ length: TICKS_PER_ROUND }, (): number[] => []);
  /** The same connections by id, oldest first. */
  private byId = new Map<number, C>();
  private lastId = 0;
  /** The part that the next tick finishes. Its first `unswept` connections are unchecked; -1 stands for all. */
  private part = 0;
  private unswept = -1;
  private pendingInPart = 0;
  private readonly pendingByPart = new Float64Array(TICKS_PER_ROUND);

  constructor(counters: CounterBlock, sweeper: Sweeper<C>) {
    this.counters = counters;
    this.sweeper = sweeper;
  }

  get size(): number {
    return this.byId.size;
  }

  get(id: number): C | undefined {
    return this.byId.get(id);
  }

  all(): Iterable<C> {
    return this.byId.values();
  }

  /** Returns a connection id that is not in use. */
  nextId(): number {
    return (this.lastId = (this.lastId % 0xffff_ffff) + 1);
  }

  add(connection: C): void {
    connection.index = this.parts[connection.id % TICKS_PER_ROUND]!.push(connection) - 1;
    this.quietUntilMs[connection.id % TICKS_PER_ROUND]!.push(0);
    this.byId = renewedMap(this.byId, connection.id);
    this.byId.set(connection.id, connection);
    this.counters.values[CONNECTIONS + TRANSPORT_INDEX[connection.socket.transport]]! += 1;
  }

  remove(connection: C): void {
    const list = this.parts[connection.id % TICKS_PER_ROUND]!;
    const quietUntilMs = this.quietUntilMs[connection.id % TICKS_PER_ROUND]!;
    const last = list.pop()!;
    const lastUntilMs = quietUntilMs.pop()!;
    connection.isQuiet = false;
    if (last !== connection) {
      list[connection.index] = last;
      quietUntilMs[connection.index] = lastUntilMs;
      last.index = connection.index;
    }
    this.byId.delete(connection.id);
    this.counters.values[CONNECTIONS + TRANSPORT_INDEX[connection.socket.transport]]! -= 1;
  }

  /** Has a quiet connection checked in its next round. */
  wake(connection: C): void {
    connection.isQuiet = false;
    this.quietUntilMs[connection.id % TICKS_PER_ROUND]![connection.index] = 0;
  }

  /** Has all connections checked in their next round, because a setting or a right has changed. */
  wakeAll(): void {
    for (const quietUntilMs of this.quietUntilMs) quietUntilMs.fill(0);
  }

  /** True if so many connections of the current part are unchecked that the next tick would be a noticeable pause. */
  get hasUnswept(): boolean {
    return (this.unswept < 0 ? this.parts[this.part]!.length : this.unswept) > SWEEP_SLICE;
  }

  /** Checks a few connections of the current part ahead of its tick. */
  sweepSome(nowMs: number): void {
    this.sweep(SWEEP_SLICE, nowMs);
  }

  /** Checks the rest of the current part, and goes on to the next. Returns the number of the finished part. */
  finishPart(nowMs: number): number {
    const { part } = this;
    this.sweep(this.parts[part]!.length, nowMs);
    this.pendingByPart[part] = this.pendingInPart;
    this.part = (part + 1) % TICKS_PER_ROUND;
    this.unswept = -1;
    return part;
  }

  private sweep(countMax: number, nowMs: number): void {
    const list = this.parts[this.part]!;
    const quietUntilMs = this.quietUntilMs[this.part]!;
    if (this.unswept < 0) {
      this.unswept = list.length;
      this.pendingInPart = 0;
      this.sweeper.beginPart();
    }
    const from = Math.min(this.unswept, list.length);
    this.unswept = Math.max(0, from - countMax);
    // The loop runs backwards, because closing a connection moves the last one into its position.
    for (let i = from - 1; i >= this.unswept; i--) {
      if (i >= list.length || quietUntilMs[i]! > nowMs) continue;
      const connection = list[i]!;
      const untilMs = this.sweeper.check(connection, nowMs);
      this.pendingInPart += connection.unsentBytes;
      if (connection.openSocket === null) continue;
      connection.isQuiet = untilMs > nowMs;
      quietUntilMs[connection.index] = untilMs;
    }
  }

  /** Returns the bytes of output that the kernel had not taken, summed over the connections at their last checks. */
  pendingBytes(): number {
    return this.pendingByPart.reduce((sum, bytes) => sum + bytes);
  }

  /**
   * Disconnects up to `countMax` clients that have a session, or every connection if `countMax` is left out. The oldest
   * go first, so that a client that has just reconnected is not sent away again.
   */
  disconnectOldest(reasonCode: number, reason: string, willPolicy: WillPolicy, countMax?: number): void {
    let left = countMax ?? Number.POSITIVE_INFINITY;
    for (const connection of this.byId.values()) {
      if (countMax !== undefined && connection.identity === null) continue;
      if (left-- <= 0) break;
      connection.dismiss(reasonCode, reason, willPolicy);
    }
  }

  /** Returns the connections of one listener. */
  of(access: ListenerAccess): C[] {
    return [...this.byId.values()].filter(connection => connection.access === access);
  }

  closeAll(): void {
    for (const connection of [...this.byId.values()]) connection.close();
  }

  haltAll(): void {
    for (const connection of this.byId.values()) connection.halt();
  }
}
