import { bytesText } from '../../../common/base/units.js';
import type { Problem } from './alarm-kinds.js';

const WINDOW_MS = 15_000;
/** A longer time between two samples means that the process stood still. A flush reports that time up to as much later. */
const PAUSE_MS = 3_000;
const SATURATED_SHARE = 0.5;
/** Reads are named if they make up this share of the waits. Their pages would also spare the write-back its reads. */
const READ_SHARE_MIN = 1 / 3;
/** The program and the redo log take about this much of the page cache. */
const OTHER_FILES_BYTES = 64 * 2 ** 20;

/** The times for which each thread has waited for the disk since its start (node/threads/metered-engine.ts). */
export interface DiskWaits {
  readonly flushSeconds: readonly number[];
  readonly readSeconds: readonly number[];
  /** The totals of the whole process. */
  readonly written?: { readonly bytes: number; readonly flushes: number } | undefined;
}

export interface CacheReading {
  /** The pages in use of all data files. */
  readonly dataBytes: number;
  /** The memory that the process leaves for the page cache. */
  readonly cacheBytes: number;
}

/** Decides whether the disk is the limit of a node, and whether more memory or a faster disk would help. */
export class DiskLoad {
  /** The oldest sample is the last one before the window. */
  private readonly samples: (DiskWaits & { readonly atMs: number })[] = [];
  private pausedUntilMs = Number.NEGATIVE_INFINITY;

  update(waits: DiskWaits, cache: CacheReading | undefined, atMs: number): Problem | undefined {
    const { samples } = this;
    if (atMs - (samples.at(-1)?.atMs ?? atMs) > PAUSE_MS) this.pausedUntilMs = atMs;
    if (atMs - this.pausedUntilMs <= PAUSE_MS) samples.length = 0;
    samples.push({ ...waits, atMs });
    while (samples.length > 1 && samples[1]!.atMs <= atMs - WINDOW_MS) samples.shift();
    const oldest = samples[0]!;
    const seconds = Math.max(WINDOW_MS, atMs - oldest.atMs) / 1000;
    const shareOf = (kind: 'flushSeconds' | 'readSeconds', thread: number) =>
      Math.max(0, (waits[kind][thread] ?? 0) - (oldest[kind][thread] ?? Number.POSITIVE_INFINITY)) / seconds;
    const shares = waits.flushSeconds.map(
      (_, at) => shareOf('flushSeconds', at) + shareOf('readSeconds', at),
    );
    const share = Math.max(0, ...shares);
    if (share < SATURATED_SHARE) return undefined;
    const waited = `${Math.round(100 * Math.min(1, share))} % of the time, which slows down publishers and persistent clients`;
    const isReading = shareOf('readSeconds', shares.indexOf(share)) >= READ_SHARE_MIN * share;
    if (isReading && cache !== undefined) return readProblem(waited, cache);
    const rateOf = (kind: 'bytes' | 'flushes') =>
      Math.max(0, Math.round(((waits.written?.[kind] ?? 0) - (oldest.written?.[kind] ?? 0)) / seconds));
    return flushProblem(
      waited,
      waits.written && `${bytesText(rateOf('bytes'))} in ${rateOf('flushes')} flushes`,
    );
  }
}

function flushProblem(waited: string, written: string | undefined): Problem {
  return {
    what: `The disk is the limit: a store waits for it ${waited}.${written ? ` The node writes ${written} a second.` : ''}`,
    remedy:
      'Give the volume more IOPS or throughput (docs/sizing.md), move other programs off it, or retain and queue fewer messages.',
  };
}

function readProblem(waited: string, { dataBytes, cacheBytes: allBytes }: CacheReading): Problem {
  const cacheBytes = allBytes - OTHER_FILES_BYTES;
  const [data, cache] = [bytesText(dataBytes), bytesText(Math.max(0, cacheBytes))];
  if (dataBytes > cacheBytes)
    return {
      what: `The memory is too small for the stored data: ${data} do not fit into the ${cache} of page cache that are left for it, so a store waits for the disk ${waited}.`,
      remedy: `Give the node at least ${bytesText(dataBytes - cacheBytes)} more memory to end these reads. If that is too much, give the volume more IOPS (docs/sizing.md).`,
    };
  return {
    what: `A store reads data that is not in the page cache, although its ${data} fit into the memory, and waits for the disk ${waited}.`,
    remedy:
      'This ends once the data is cached, and more IOPS shorten it. If it lasts, other programs take the memory of the page cache: move them, or add memory.',
  };
}
