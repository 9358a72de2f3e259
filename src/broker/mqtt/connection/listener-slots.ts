import { type ConnectionSlots, SLOT, type Slot } from '../../transport/transport.js';
import type { WorkLimits } from '../thread/work-limits.js';
import type { Admission } from './admission.js';

/** The words that each thread has in a listener's memory. They fill a cache line. */
const WORDS = 8;
const [OPEN, ADMITTED, REFUSED, BUSY_PERCENT] = [0, 1, 2, 3];
/** A thread is above its share with more than this many times the average, and this many connections on top. */
const [SHARE_MAX, SURPLUS_MAX] = [1.125, 8];
/** This many threads are never spare, so that a pause of one delays no client. */
const ACCEPTORS_MIN = 2;
/** A thread is spare only while the threads before it accept at this rate, and could take its work below this load. */
const [SPARE_CONNECTIONS_PER_MS, SPARE_BUSY_PERCENT] = [0.5, 70];

/** The connections of one listener on all threads. */
export interface ListenerCounts {
  readonly open: number;
  readonly admitted: number;
  /** The connections that were refused at the limit of the listener or of the node. */
  readonly refused: number;
}

/** Allocates the memory in which `threads` mqtt threads count the connections of one listener. */
export function listenerMemory(threads: number): SharedArrayBuffer {
  return new SharedArrayBuffer(threads * WORDS * BigInt64Array.BYTES_PER_ELEMENT);
}

export function listenerCounts(memory: SharedArrayBuffer): ListenerCounts {
  const words = new BigInt64Array(memory);
  return { open: sum(words, OPEN), admitted: sum(words, ADMITTED), refused: sum(words, REFUSED) };
}

function sum(words: BigInt64Array, word: number): number {
  let total = 0;
  for (let at = word; at < words.length; at += WORDS) total += Number(Atomics.load(words, at));
  return total;
}

/** Counts the connections of one listener, and limits them in the same way as admission.ts limits those of the node. */
export class ListenerSlots implements ConnectionSlots {
  connectionsMax: number | undefined;
  private readonly node: Admission;
  private readonly workLimits: WorkLimits | undefined;
  private readonly words: BigInt64Array;
  private readonly own: number;
  /** The words of the threads before this one, and their admitted connections at the last `isSpare`. */
  private readonly earlier: BigInt64Array;
  private earlierAdmitted: number;

  constructor(node: Admission, memory: SharedArrayBuffer, thread: number, workLimits?: WorkLimits) {
    this.node = node;
    this.workLimits = workLimits;
    this.words = new BigInt64Array(memory);
    this.own = thread * WORDS;
    this.earlier = this.words.subarray(0, this.own);
    this.earlierAdmitted = sum(this.earlier, ADMITTED);
    // The connections of the thread's previous incarnation are gone.
    Atomics.store(this.words, this.own + OPEN, 0n);
  }

  get isAboveShare(): boolean {
    return this.words.length > WORDS && this.open > this.meanOpen * SHARE_MAX + SURPLUS_MAX;
  }

  get isBusy(): boolean {
    return this.workLimits?.hasManyConnects === true;
  }

  get isExhausted(): boolean {
    return this.node.isExhausted;
  }

  isSpare(utilization: number, elapsedMs: number): boolean {
    const { earlier, earlierAdmitted } = this;
    const earlierCount = earlier.length / WORDS;
    const busyPercent = Math.round(100 * utilization);
    Atomics.store(this.words, this.own + BUSY_PERCENT, BigInt(busyPercent));
    this.earlierAdmitted = sum(earlier, ADMITTED);
    return (
      earlierCount >= ACCEPTORS_MIN &&
      this.earlierAdmitted - earlierAdmitted >= SPARE_CONNECTIONS_PER_MS * elapsedMs &&
      sum(earlier, BUSY_PERCENT) + busyPercent <= SPARE_BUSY_PERCENT * earlierCount &&
      // Clients that stay must still be spread over all threads.
      this.open >= this.meanOpen - SURPLUS_MAX
    );
  }

  private get open(): number {
    return Number(Atomics.load(this.words, this.own + OPEN));
  }

  private get meanOpen(): number {
    return sum(this.words, OPEN) / (this.words.length / WORDS);
  }

  take(): Slot {
    const { node, words, own, connectionsMax } = this;
    Atomics.add(words, own + OPEN, 1n);
    const slot =
      connectionsMax !== undefined && sum(words, OPEN) > connectionsMax ? node.takeRefusal() : node.take();
    if (slot !== SLOT.ADMITTED) Atomics.sub(words, own + OPEN, 1n);
    Atomics.add(words, own + (slot === SLOT.ADMITTED ? ADMITTED : REFUSED), 1n);
    return slot;
  }

  release(slot: Slot): void {
    this.node.release(slot);
    if (slot === SLOT.ADMITTED) Atomics.sub(this.words, this.own + OPEN, 1n);
  }
}
