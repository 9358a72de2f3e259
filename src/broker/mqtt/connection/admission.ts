/**
 * Limits the connections and the CONNECT rate of the whole node, in memory that all mqtt threads share. Dividing a
 * limit among the threads would not work: the kernel gives connections to whichever thread is free, so their numbers
 * differ, and a thread's share of a small limit may be less than one.
 *
 * **Connections.** Each thread counts its connections in its own word. A new connection is counted first, and withdrawn
 * if the sum of all words then exceeds the limit. The limit is therefore never exceeded, though two connections that
 * race for the last slot may both be refused. `releaseThreadSlots` clears the word of a thread that has died.
 *
 * A client above the limit is told why: it may send its CONNECT, gets 0x97 (quota exceeded; in MQTT 3 return code 3,
 * server unavailable), and is closed [MQTT-3.1.4-2], 3.2.2.2. Such a connection briefly costs as much as any other, so
 * the node has at most `refusalsMax` of them. Further ones are closed without being read.
 *
 * **CONNECT rate.** One shared timestamp says when the next CONNECT would be due at an even rate. Each CONNECT advances
 * it, and is admitted while it lies less than a second ahead. A second's worth of CONNECTs may therefore arrive at
 * once.
 *
 * **Queues.** Each thread also publishes, in KiB, how much it uses of the budgets for queues (mqtt/delivery/queue-budget.ts)
 * and for overflows (overflow-budget.ts).
 */

import { type ConnectionSlots, SLOT, type Slot } from '../../transport/transport.js';

/** The most connections of a node that are kept open only to be told that the broker is full. */
export const REFUSALS_MAX = 64;
/** Each thread's counter has a cache line to itself. */
const LINE_BYTES = 64;
const LINE_WORDS = LINE_BYTES / 4;
/** The indexes of the queued KiB, the refusals and the overflows' KiB within a thread's line. */
const QUEUED_WORD = 1;
const REFUSALS_WORD = 2;
const OVERFLOW_WORD = 3;
const NANOSECONDS = 1_000_000_000;
/** Bounds the compare-and-swap loop. An attempt fails only if another thread has admitted a CONNECT meanwhile. */
const RATE_ATTEMPTS_MAX = 1000;

/** Lets the mqtt threads of a node learn how much of each budget the others use. */
export interface SharedUsage {
  readonly threads: number;
  /** These two publish this thread's bytes, and return the sum of the other threads. */
  exchangeQueued(bytes: number): number;
  exchangeOverflow(bytes: number): number;
}

export const SINGLE_THREAD: SharedUsage = { threads: 1, exchangeQueued: () => 0, exchangeOverflow: () => 0 };

export interface AdmissionLimits {
  readonly connectionsMax: number;
  readonly connectRatePerSecondMax: number;
}

/** Allocates the shared memory for `threads` mqtt threads. */
export function admissionMemory(threads: number): SharedArrayBuffer {
  return new SharedArrayBuffer((1 + threads) * LINE_BYTES);
}

/** Releases the connection slots and the queued bytes of a thread that has ended. */
export function releaseThreadSlots(memory: SharedArrayBuffer, thread: number): void {
  const words = new Int32Array(memory);
  for (const word of [0, QUEUED_WORD, REFUSALS_WORD, OVERFLOW_WORD])
    Atomics.store(words, (1 + thread) * LINE_WORDS + word, 0);
}

/** One thread's view of the shared memory. */
export class Admission implements ConnectionSlots, SharedUsage {
  /** The number of connections that this thread has refused at the limit. */
  refused = 0;
  /** While the node's memory is exhausted, every new connection is closed without being read. */
  memoryWatch = { isExhausted: false };
  private limits!: AdmissionLimits;
  private readonly nowNs: () => bigint;
  private readonly refusalsMax: number;
  private readonly words: Int32Array;
  private readonly own: number;
  private readonly due: BigInt64Array;
  private intervalNs = 0n;

  /** `nowNs` is a monotonic clock in nanoseconds that all threads share. */
  constructor(
    memory: SharedArrayBuffer,
    thread: number,
    limits: AdmissionLimits,
    nowNs: () => bigint,
    refusalsMax = REFUSALS_MAX,
  ) {
    this.nowNs = nowNs;
    this.refusalsMax = refusalsMax;
    this.words = new Int32Array(memory);
    this.own = (1 + thread) * LINE_WORDS;
    this.due = new BigInt64Array(memory, 0, 1);
    this.setLimits(limits);
  }

  get threads(): number {
    return this.words.length / LINE_WORDS - 1;
  }

  exchangeQueued(bytes: number): number {
    return this.exchange(QUEUED_WORD, bytes);
  }

  exchangeOverflow(bytes: number): number {
    return this.exchange(OVERFLOW_WORD, bytes);
  }

  private exchange(word: number, bytes: number): number {
    const { words, own } = this;
    Atomics.store(words, own + word, Math.ceil(bytes / 1024));
    let others = 0;
    for (let line = LINE_WORDS; line < words.length; line += LINE_WORDS)
      if (line !== own) others += Atomics.load(words, line + word);
    return others * 1024;
  }

  /** A lower limit closes no connection. */
  setLimits(limits: AdmissionLimits): void {
    this.limits = limits;
    this.intervalNs = BigInt(Math.floor(NANOSECONDS / limits.connectRatePerSecondMax));
  }

  get isExhausted(): boolean {
    return this.memoryWatch.isExhausted;
  }

  take(): Slot {
    if (this.isExhausted) return SLOT.NONE;
    Atomics.add(this.words, this.own, 1);
    if (this.taken <= this.limits.connectionsMax) return SLOT.ADMITTED;
    Atomics.sub(this.words, this.own, 1);
    this.refused++;
    return this.takeRefusal();
  }

  /** Returns a slot in which a client is told that it is refused, if one is free. */
  takeRefusal(): Slot {
    if (this.sum(REFUSALS_WORD) >= this.refusalsMax) return SLOT.NONE;
    Atomics.add(this.words, this.own + REFUSALS_WORD, 1);
    return SLOT.REFUSAL;
  }

  release(slot: Slot): void {
    if (slot === SLOT.ADMITTED) Atomics.sub(this.words, this.own, 1);
    else if (slot === SLOT.REFUSAL) Atomics.sub(this.words, this.own + REFUSALS_WORD, 1);
  }

  /** Returns the number of slots in use on the whole node. */
  get taken(): number {
    return this.sum(0);
  }

  private sum(word: number): number {
    let sum = 0;
    for (let at = LINE_WORDS + word; at < this.words.length; at += LINE_WORDS)
      sum += Atomics.load(this.words, at);
    return sum;
  }

  /** Counts a CONNECT against the rate limit. Returns false if the limit is reached. */
  readonly takeConnect = (): boolean => {
    const { due, intervalNs } = this;
    const nowNs = this.nowNs();
    for (let attempt = 0; attempt < RATE_ATTEMPTS_MAX; attempt++) {
      const seenNs = Atomics.load(due, 0);
      const fromNs = seenNs > nowNs ? seenNs : nowNs;
      if (fromNs - nowNs + intervalNs > NANOSECONDS) return false;
      if (Atomics.compareExchange(due, 0, seenNs, fromNs + intervalNs) === seenNs) return true;
    }
    return false;
  };
}
