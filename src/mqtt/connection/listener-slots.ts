import type { Admission } from './admission.js';
import { type ConnectionSlots, SLOT, type Slot } from './transport.js';

/** The words that each thread has in a listener's memory. They fill a cache line. */
const WORDS = 8;
const [OPEN, ADMITTED, REFUSED] = [0, 1, 2];
/** A thread is above its share with more than this many times the average, and this many connections on top. */
const [SHARE_MAX, SURPLUS_MAX] = [1.125, 8];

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
  private readonly words: BigInt64Array;
  private readonly own: number;

  constructor(node: Admission, memory: SharedArrayBuffer, thread: number) {
    this.node = node;
    this.words = new BigInt64Array(memory);
    this.own = thread * WORDS;
    // The connections of the thread's previous incarnation are gone.
    Atomics.store(this.words, this.own + OPEN, 0n);
  }

  get isAboveShare(): boolean {
    const { words, own } = this;
    if (words.length === WORDS) return false;
    const mean = sum(words, OPEN) / (words.length / WORDS);
    return Number(Atomics.load(words, own + OPEN)) > mean * SHARE_MAX + SURPLUS_MAX;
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
