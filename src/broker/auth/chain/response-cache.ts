import { LRUCache } from 'lru-cache';
import type { Clock } from '../../../common/base/env.js';

/** A response to a longer question is not kept, so that the number of entries also bounds their bytes. */
const KEY_LENGTH_MAX = 1024;

interface Entry<Response> {
  readonly answer: Response;
  readonly untilMs: number;
}

export interface CacheTerms<Response> {
  /** Returns the time for which a new answer is valid by its own terms. It is kept no longer. */
  remainingMsOf?(response: Response): number;
  /** Returns the number of entries as which a large answer counts. */
  weightOf?(response: Response): number;
}

/** Keeps answers for a while, and lets equal questions that are under way share one request. Failures are not kept. */
export class ResponseCache<Response> {
  /** The monotonic time at which the response ends that `get` has last returned at once. */
  lastUntilMs = 0;
  private readonly clock: Clock;
  private readonly keptMs: number;
  private readonly entriesMax: number;
  private readonly terms: CacheTerms<Response>;
  private readonly underWay = new Map<string, Promise<Response>>();
  private readonly entries: LRUCache<string, Entry<Response>>;

  constructor(clock: Clock, seconds: number, entriesMax: number, terms: CacheTerms<Response> = {}) {
    this.clock = clock;
    this.keptMs = seconds * 1_000;
    this.entriesMax = entriesMax;
    this.terms = terms;
    this.entries = new LRUCache({ maxSize: Math.max(1, entriesMax) });
  }

  /** Returns a kept answer at once, or else the promise of a request. */
  get(key: string, request: () => Promise<Response>): Response | Promise<Response> {
    const entry = this.entries.get(key);
    const nowMs = this.clock.monotonicMs();
    if (entry !== undefined && nowMs < entry.untilMs) {
      this.lastUntilMs = entry.untilMs;
      return entry.answer;
    }
    return this.underWay.getOrInsertComputed(key, () =>
      request()
        .then(response => this.keep(key, response, nowMs))
        .finally(() => this.underWay.delete(key)),
    );
  }

  private keep(key: string, response: Response, requestedMs: number): Response {
    const keptMs = Math.min(this.keptMs, this.terms.remainingMsOf?.(response) ?? this.keptMs);
    const weight = this.terms.weightOf?.(response) ?? 1;
    if (!(keptMs > 0) || key.length > KEY_LENGTH_MAX || 2 * weight > this.entriesMax) return response;
    this.entries.set(key, { answer: response, untilMs: requestedMs + keptMs }, { size: Math.max(1, weight) });
    return response;
  }
}
