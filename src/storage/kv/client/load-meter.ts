import { LOAD_WINDOW_MS, type RangeLoad } from '../balance/cluster-view.js';

/** The rate and duration of a range's queries. */
export type Load = Pick<RangeLoad, 'queriesPerSecond' | 'queryMicros'>;

interface Counts {
  sinceMs: number;
  queries: number;
  /** `runs` counts the queries that were actually executed, and `ranMs` is their total duration. */
  runs: number;
  ranMs: number;
  load: Load;
}

/** Measures the queries of each active range, averaged over the last completed window. */
export class LoadMeter {
  private readonly nowMs: () => number;
  private readonly byRange = new Map<number, Counts>();

  constructor(nowMs: () => number) {
    this.nowMs = nowMs;
  }

  onRequest(range: number): void {
    const counts = this.byRange.get(range) ?? this.begin(range);
    counts.queries++;
  }

  /** Records the duration of an executed query. */
  ran(range: number, tookMs: number): void {
    const counts = this.byRange.get(range);
    if (counts === undefined) return;
    counts.runs++;
    counts.ranMs += tookMs;
  }

  private begin(range: number): Counts {
    if (this.byRange.size >= METERED_MAX) this.byRange.clear();
    const counts = { sinceMs: this.nowMs(), queries: 0, runs: 0, ranMs: 0, load: IDLE };
    this.byRange.set(range, counts);
    return counts;
  }

  of(range: number): Load {
    const counts = this.byRange.get(range);
    if (counts === undefined) return IDLE;
    const nowMs = this.nowMs();
    const tookMs = nowMs - counts.sinceMs;
    if (tookMs < LOAD_WINDOW_MS) return counts.load;
    const { queries, runs, ranMs } = counts;
    if (queries === 0) {
      this.byRange.delete(range);
      return IDLE;
    }
    counts.load = {
      queriesPerSecond: (queries * 1000) / tookMs,
      queryMicros: runs === 0 ? 0 : (ranMs * 1000) / runs,
    };
    counts.sinceMs = nowMs;
    counts.queries = counts.runs = counts.ranMs = 0;
    return counts.load;
  }
}

/** At this many ranges all counters are reset, which drops the ranges that no longer exist. */
const METERED_MAX = 16_384;
const IDLE: Load = { queriesPerSecond: 0, queryMicros: 0 };
