import type { Clock } from '../../../common/base/env.js';

/** A response to a longer question is not kept, so that the number of entries also bounds their bytes. */
const KEY_LENGTH_MAX = 1024;

interface Entry<Response> {
  readonly answer: Response;
  readonly untilMs: number;
  readonly weight: number;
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
  /** New entries go to `young`. When it holds half of the allowed entries, it replaces `old`. */
  private young = new Map<string, Entry<Response>>();
  private old: typeof this.young = new Map();
  private youngWeight = 0;

  constructor(clock: Clock, seconds: number, entriesMax: number, terms: CacheTerms<Response> = {}) {
    this.clock = clock;
    this.keptMs = seconds * 1_000;
    this.entriesMax = entriesMax;
    this.terms = terms;
  }

  /** Returns a kept answer at once, or else the promise of a request. */
  get(key: string, request: () => Promise<Response>): Response | Promise<Response> {
    const entry = this.young.get(key) ?? this.old.get(key);
    const nowMs = this.clock.monotonicMs();
    if (entry !== undefined && nowMs < entry.untilMs) {
      this.lastUntilMs = entry.untilMs;
      return entry.answer;
    }
    let pending = this.underWay.get(key);
    if (pending === undefined) {
      pending = request()
        .then(response => this.keep(key, response, nowMs))
        .finally(() => this.underWay.delete(key));
      this.underWay.set(key, pending);
    }
    return pending;
  }

  private keep(key: string, response: Response, requestedMs: number): Response {
    const keptMs = Math.min(this.keptMs, this.terms.remainingMsOf?.(response) ?? this.keptMs);
    const weight = this.terms.weightOf?.(response) ?? 1;
    if (!(keptMs > 0) || key.length > KEY_LENGTH_MAX || 2 * weight > this.entriesMax) return response;
    this.youngWeight += weight - (this.young.get(key)?.weight ?? 0);
    if (2 * this.youngWeight > this.entriesMax) {
      this.old = this.young;
      this.young = new Map();
      this.youngWeight = weight;
    }
    this.young.set(key, { answer: response, untilMs: requestedMs + keptMs, weight });
    return response;
  }
}
