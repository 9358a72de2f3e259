/** Turns the histograms of latency into the median and the 99th percentile of the last minute. */
import { Fifo } from '../../../common/base/fifo.js';
import {
  ACKNOWLEDGEMENT_SECONDS,
  type CounterBlock,
  DELIVERY_SECONDS,
  histogramAt,
  total,
} from '../../../common/base/metrics.js';
import type { Latency } from './reports.js';

const SAMPLES_KEPT = 61;
/** Both histograms have the same buckets. */
const { bounds: BOUNDS } = histogramAt(ACKNOWLEDGEMENT_SECONDS);

/** The number of messages in each bucket. */
export interface LatencyCounts {
  readonly acknowledgement: readonly number[];
  readonly delivery: readonly number[];
}

export class RecentLatencies {
  private readonly samples = new Fifo<LatencyCounts>();

  /** Call it once a second. */
  sample(blocks: readonly CounterBlock[]): void {
    this.samples.push(countsIn(blocks));
    if (this.samples.length > SAMPLES_KEPT) this.samples.shift();
  }

  /** A count falls when a thread restarts and counts from 0 again. */
  lastMinute(blocks: readonly CounterBlock[]): LatencyCounts {
    const [now, before] = [
      countsIn(blocks),
      this.samples.length < SAMPLES_KEPT ? undefined : this.samples.at(0),
    ];
    const since = (kind: keyof LatencyCounts) =>
      now[kind].map((count, at) => Math.max(0, count - (before?.[kind][at] ?? 0)));
    return { acknowledgement: since('acknowledgement'), delivery: since('delivery') };
  }
}

function countsIn(blocks: readonly CounterBlock[]): LatencyCounts {
  const read = (base: number) =>
    Array.from({ length: BOUNDS.length + 1 }, (_, at) => total(blocks, base + at));
  return { acknowledgement: read(ACKNOWLEDGEMENT_SECONDS), delivery: read(DELIVERY_SECONDS) };
}

/** Combines the counts of several nodes. Returns undefined if they have no message. */
export function latencyOf(ofNodes: readonly (readonly number[])[]): Latency | undefined {
  const counts = ofNodes.reduce<number[]>((sums, own) => own.map((count, at) => count + (sums[at] ?? 0)), []);
  const messages = counts.reduce((sum, count) => sum + count, 0);
  const boundMs = (share: number) => {
    let left = share * messages;
    const bound = BOUNDS[counts.findIndex(count => (left -= count) <= 0)];
    return bound === undefined ? null : Math.round(1000 * bound);
  };
  return messages === 0 ? undefined : { medianMs: boundMs(0.5), p99Ms: boundMs(0.99) };
}
