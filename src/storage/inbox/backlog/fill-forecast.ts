import type { FillingQueue } from '../../../common/contract/events.js';

/** The size of a queue at one time, and what it has left of each bound. A figure is negative beyond its bound. */
export interface FillSample {
  readonly atMs: number;
  readonly messages: number;
  readonly dropped: number;
  readonly leftMessages: number;
  readonly leftBytes: number;
  /** These two say whether the queue stops at that limit even if it has room to grow. */
  readonly areMessagesStrict?: boolean;
  readonly areBytesStrict?: boolean;
  readonly leftBudgetBytes: number;
  readonly leftDiskBytes: number;
  /** The time for which the queue may still grow into the capacity on the disk. */
  readonly leftGrowthMs: number;
}

/** A shorter burst says nothing about the rate. */
const WINDOW_MS_MIN = 3_000;
const WINDOW_MS = 30_000;
/** A queue is reported this long before it is full, or earlier if only the last quarter of it is left. */
const WARNING_MS = 30 * 60_000;

/** Estimates when one queue will be full, from its growth in the last 30 to 60 seconds. */
export class FillForecast {
  private first: FillSample;
  private middle: FillSample;
  private last: FillSample;

  constructor(sample: FillSample) {
    this.first = this.middle = this.last = sample;
  }

  add(sample: FillSample): void {
    // A backlog that is being worked off must not be judged by its earlier growth.
    if (sample.messages < this.middle.messages) this.first = this.middle = sample;
    else if (sample.atMs - this.middle.atMs >= WINDOW_MS) [this.first, this.middle] = [this.middle, sample];
    this.last = sample;
  }

  get hasDropped(): boolean {
    return this.last.dropped > this.first.dropped;
  }

  get isIdle(): boolean {
    const { first, last } = this;
    return last.messages <= first.messages && last.atMs - first.atMs >= WINDOW_MS;
  }

  /** Returns the time left if that is short, which is 0 for a full queue. */
  get warning(): Pick<FillingQueue, 'leftMs' | 'bound'> | undefined {
    const { first, last } = this;
    const windowMs = last.atMs - first.atMs;
    const lasts = (key: Extract<keyof FillSample, `left${string}`>) =>
      last[key] <= 0 ? 0 : (last[key] * Math.max(1, windowMs)) / Math.max(0, first[key] - last[key]);
    const limitsMs = Math.max(Math.min(lasts('leftMessages'), lasts('leftBytes')), lasts('leftBudgetBytes'));
    const diskMs = lasts('leftDiskBytes');
    const strictMs = Math.min(
      last.areMessagesStrict ? lasts('leftMessages') : Number.POSITIVE_INFINITY,
      last.areBytesStrict ? lasts('leftBytes') : Number.POSITIVE_INFINITY,
    );
    const leftMs = Math.min(strictMs, Math.max(limitsMs, Math.min(diskMs, last.leftGrowthMs)));
    const isByLimits = leftMs === strictMs || last.leftGrowthMs <= limitsMs;
    const bound = isByLimits ? 'limits' : diskMs < last.leftGrowthMs ? 'disk' : 'absence';
    if (leftMs === 0) return { leftMs, bound };
    const grown = last.messages - first.messages;
    if (grown <= 0 || windowMs < WINDOW_MS_MIN) return undefined;
    const isLastQuarter = (3 * leftMs * grown) / windowMs < last.messages;
    return leftMs < WARNING_MS || isLastQuarter ? { leftMs, bound } : undefined;
  }
}
