import { totalmem } from 'node:os';
import { getHeapStatistics } from 'node:v8';
import { anonymousBytes } from '../../base/io/resident-memory.js';
import type { Shortage } from '../../contract/shortages.js';
import type { MemoryWatch } from './memory-watch.js';

/** The memory is short from the first share of a limit on, which is before the node refuses clients. It aims for the second. */
const SHORT_SHARE = 0.83;
const AIM_SHARE = 0.78;
/** Sessions that hold less than this share of the limit are not what fills the memory. */
const HELD_SHARE_MIN = 1 / 64;
/** A shorter peak may be garbage that has not been collected yet. */
const SECONDS_MIN = 3;

/** Tells a store when lasting state, rather than messages, has nearly filled the node's memory or the store's own heap. */
export class MemoryShortage {
  private readonly watch: MemoryWatch | undefined;
  private seconds = 0;

  /** A node without a memory limit has no `watch`, and may use the whole machine. */
  constructor(watch: MemoryWatch | undefined) {
    this.watch = watch;
  }

  /** Call it once a second. */
  second(): Shortage | undefined {
    const { used_heap_size, heap_size_limit } = getHeapStatistics();
    const node =
      this.watch === undefined
        ? { usedBytes: anonymousBytes(), limitBytes: totalmem() }
        : this.watch.stateUsage;
    const short = [node, { usedBytes: used_heap_size, limitBytes: heap_size_limit }].find(
      usage => usage !== undefined && usage.usedBytes >= usage.limitBytes * SHORT_SHARE,
    );
    this.seconds = short === undefined ? 0 : this.seconds + 1;
    if (short === undefined || this.seconds < SECONDS_MIN) return undefined;
    const { usedBytes, limitBytes } = short;
    return {
      kind: 'memory',
      amount: usedBytes - limitBytes * AIM_SHARE,
      amountMin: limitBytes * HELD_SHARE_MIN,
    };
  }
}
