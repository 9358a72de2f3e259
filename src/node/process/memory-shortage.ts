import { totalmem } from 'node:os';
import { getHeapStatistics } from 'node:v8';
import { anonymousBytes } from '../../base/io/resident-memory.js';
import { PRESSURE } from '../../base/memory-pressure.js';
import type { Shortage } from '../../contract/shortages.js';
import type { MemoryWatch } from './memory-watch.js';

/** The memory is short from this share of a limit on, which is before the node refuses clients. */
const SHORT_SHARE = 0.83;
/** It is also short while the node slows down its publishers, which begins at this share. */
const SLOWING_SHARE = 0.7;
/** Evictions aim this far below the share that was exceeded. */
const MARGIN_SHARE = 0.05;
/** Sessions that hold less than this share of the limit are not what fills the memory. */
const HELD_SHARE_MIN = 1 / 64;
/** A shorter peak may be a burst of messages, or garbage that has not been collected yet. */
const SECONDS_MIN = 5;

/** Tells a store when the node's memory, or the store's own heap, stays nearly full. */
export class MemoryShortage {
  private readonly watch: Pick<MemoryWatch, 'verdict'> | undefined;
  private seconds = 0;
  /** The amount of the last shortage, and the amount that it had when sessions were last evicted for it. */
  private amount = 0;
  private relievedAmount = 0;

  /** A node without a memory limit has no `watch`, and may use the whole machine. */
  constructor(watch: Pick<MemoryWatch, 'verdict'> | undefined) {
    this.watch = watch;
  }

  /** Call it once a second. */
  second(): Shortage | undefined {
    const heap = getHeapStatistics();
    const shortage = this.ofNode() ?? shortageOf(heap.used_heap_size, heap.heap_size_limit, SHORT_SHARE);
    this.seconds = shortage === undefined ? 0 : this.seconds + 1;
    this.amount = shortage?.amount ?? 0;
    if (shortage === undefined) this.relievedAmount = 0;
    if (shortage === undefined || this.seconds < SECONDS_MIN) return undefined;
    // The tables of filters keep freed memory for reuse, so the use may stay as high although there is room now.
    const isRefusing = this.watch?.verdict?.pressure === PRESSURE.NO_CONNECTIONS;
    return isRefusing || shortage.amount > this.relievedAmount + shortage.amountMin ? shortage : undefined;
  }

  /** Takes note of an eviction. */
  relieved(): void {
    this.relievedAmount = this.amount;
  }

  private ofNode(): Shortage | undefined {
    const verdict = this.watch?.verdict;
    if (verdict === undefined) return shortageOf(anonymousBytes(), totalmem(), SHORT_SHARE);
    const isSlowing =
      verdict.pressure >= PRESSURE.SLOW_PUBLISHERS && verdict.pressure < PRESSURE.NO_CONNECTIONS;
    return shortageOf(verdict.usedBytes, verdict.limitBytes, isSlowing ? SLOWING_SHARE : SHORT_SHARE);
  }
}

function shortageOf(usedBytes: number, limitBytes: number, share: number): Shortage | undefined {
  if (usedBytes < limitBytes * share) return undefined;
  const amount = usedBytes - limitBytes * (share - MARGIN_SHARE);
  return { kind: 'memory', amount, amountMin: limitBytes * HELD_SHARE_MIN };
}
