import { WorkLimit } from './work-limit.js';

/** The lowest limits of a whole node, which its mqtt threads divide, because they share its stores. */
const STORE_REQUESTS_MIN = 512; // @tiny 1 16
const SESSION_CHANGES_MIN = 256; // @tiny 1 8
/** Further connections wait in the kernel, where they take no memory of the node. */
const WAITING_CONNECTS_MAX = 16_384; // @tiny 2 16
/** A node with more mqtt threads also has more stores, so its limits grow. */
const THREADS_MAX = 8;
/** Work may take this long, or as long as this many round trips to a store that has no queue. */
const DELAY_MS_MIN = 50;
const ROUND_TRIPS = 6;
/** A store has no queue while less than this share of the lowest limit is in use. */
const LIGHT_LOAD_SHARE = 1 / 4;
/** The round trip is the mean over about this many ticks. */
const ROUND_TRIP_TICKS = 64;

/**
 * The limits of an mqtt thread's work in progress. Sessions that open or end have limits of their own, which are lower
 * than that of the requests. Connected clients therefore go first, and neither kind of work can starve the other.
 */
export class WorkLimits {
  /** Counts the unanswered requests to stores. Packets of connected clients wait for it. */
  readonly storeRequests: WorkLimit;
  /** Counts the CONNECTs from the claim of their client id until their session is attached. */
  readonly openings: WorkLimit;
  /** Counts the closed connections until their will is published and their session is detached. */
  readonly endings: WorkLimit;
  private readonly all: readonly WorkLimit[];
  private readonly waitingConnectsMax: number;
  private tickedMs: number | undefined;
  /** These are decaying sums under light load: the time that requests were in progress, and their number. */
  private requestMs = 0;
  private requestCount = ROUND_TRIP_TICKS;

  constructor(threads: number, schedule: () => void) {
    const shareOf = (ofNode: number) => Math.ceil(ofNode / Math.min(threads, THREADS_MAX));
    const limitOf = (ofNode: number) => new WorkLimit(shareOf(ofNode), schedule);
    this.waitingConnectsMax = shareOf(WAITING_CONNECTS_MAX);
    this.storeRequests = limitOf(STORE_REQUESTS_MIN);
    this.openings = limitOf(SESSION_CHANGES_MIN);
    this.endings = limitOf(SESSION_CHANGES_MIN);
    this.all = [this.storeRequests, this.endings, this.openings];
  }

  get hasManyConnects(): boolean {
    return this.openings.waiterCount >= this.waitingConnectsMax;
  }

  /** Gives waiters their slots. Call it at the end of each turn, before the output is written. */
  serve(): void {
    for (const limit of this.all) if (limit.isReached) limit.serve();
  }

  tick(nowMs: number): void {
    const elapsedMs = nowMs - (this.tickedMs ?? nowMs);
    this.tickedMs = nowMs;
    this.measureRoundTrip(elapsedMs);
    const delayMs = Math.max(DELAY_MS_MIN, (ROUND_TRIPS * this.requestMs) / this.requestCount);
    for (const limit of this.all) limit.tick(elapsedMs, delayMs);
  }

  private measureRoundTrip(elapsedMs: number): void {
    const { count, endedCount } = this.storeRequests;
    if (count + endedCount === 0) return;
    if (this.all.some(limit => limit.isReached || limit.count > LIGHT_LOAD_SHARE * limit.limitMin)) return;
    this.requestMs += count * elapsedMs - this.requestMs / ROUND_TRIP_TICKS;
    this.requestCount += endedCount - this.requestCount / ROUND_TRIP_TICKS;
  }
}
