import { totalmem } from 'node:os';
import { getHeapStatistics } from 'node:v8';
import { trimMalloc } from '../../../common/base/io/libc.js';
import { anonymousBytes } from '../../../common/base/io/resident-memory.js';
import { PRESSURE } from '../../../common/base/memory-pressure.js';
import type { Shortage } from '../../../common/contract/shortages.js';
import type { MemoryWatch } from './memory-watch.js';

/** The memory is short from this share of a limit on, which is before the node refuses clients. */
const SHORT_SHARE = 0.83;
/** Evictions aim this far below the share that was exceeded. */
const MARGIN_SHARE = 0.05;
/** Sessions that hold less than this share of the limit are not what fills the memory. */
const HELD_SHARE_MIN = 1 / 64;
/** A shorter peak may be a burst of messages, or garbage. */
const SECONDS = 5;

/** Tells a store when the node's memory, or the store's own heap, stays nearly full. */
export class MemoryShortage {
  private readonly watch: Pick<MemoryWatch, 'verdict' | 'container'> | undefined;
  /** The used share in the last seconds, the latest first, and the share at the last eviction. */
  private shares: number[] = Array(SECONDS).fill(0);
  private relievedShare = 0;
  /** A container counts what evictions have freed until malloc returns it, and the threads take a while to collect it. */
  private trimSeconds = 0;

  /** A node without a memory limit has no `watch`, and may use the whole machine. */
  constructor(watch: Pick<MemoryWatch, 'verdict' | 'container'> | undefined) {
    this.watch = watch;
  }

  /** Call it once a second. */
  second(): Shortage | undefined {
    if (this.trimSeconds-- > 0) trimMalloc();
    const { usedBytes, limitBytes } = this.fullest();
    const share = usedBytes / limitBytes;
    this.shares = [share, ...this.shares.slice(0, -1)];
    if (share < SHORT_SHARE - MARGIN_SHARE) this.relievedShare = 0;
    // The tables of filters keep freed memory for reuse, so the use may stay as high although there is room now.
    const isFull = Math.min(...this.shares) >= SHORT_SHARE && share > this.relievedShare + HELD_SHARE_MIN;
    if (!isFull && this.watch?.verdict?.pressure !== PRESSURE.NO_CONNECTIONS) return undefined;
    const amount = (Math.max(0, share - SHORT_SHARE) + MARGIN_SHARE) * limitBytes;
    return { kind: 'memory', amount, amountMin: limitBytes * HELD_SHARE_MIN };
  }

  /** Takes note of an eviction. */
  relieved(): void {
    this.relievedShare = this.shares[0]!;
    this.trimSeconds = 2 * SECONDS;
  }

  /** A container that is mostly in use refuses clients by all that is charged to it, also by what malloc keeps. */
  private fullest(): { readonly usedBytes: number; readonly limitBytes: number } {
    const { used_heap_size: usedBytes, heap_size_limit: limitBytes } = getHeapStatistics();
    const node = this.watch?.verdict ?? { usedBytes: anonymousBytes(), limitBytes: totalmem() };
    const container = node.usedBytes >= node.limitBytes * (2 / 3) ? this.watch?.container : undefined;
    return [container ?? node, node, { usedBytes, limitBytes }].reduce((one, other) =>
      one.usedBytes / one.limitBytes >= other.usedBytes / other.limitBytes ? one : other,
    );
  }
}
