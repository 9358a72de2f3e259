import type { Clock } from '../../base/env.js';

/** An answer to a longer question is not kept, so that the number of entries also bounds their bytes. */
const KEY_LENGTH_MAX = 1024;

/** Keeps answers for a while, and lets equal questions that are under way share one request. Failures are not kept. */
export class ResponseCache<Response> {
  /** The monotonic time at which the answer ends that `get` has last returned at once. */
  lastUntilMs = 0;
  private readonly clock: Clock;
  private readonly keptMs: number;
  private readonly entriesMax: number;
  private readonly remainingMsOf: (response: Response) => number;
  private readonly underWay = new Map<string, Promise<Response>>();
  /** New entries go to `young`. When it holds half of the allowed entries, it replaces `old`. */
  private young = new Map<string, { readonly answer: Response; readonly untilMs: number }>();
  private old: typeof this.young = new Map();

  /** `remainingMsOf` returns the time for which a new answer is valid by its own terms. It is kept no longer. */
  constructor(
    clock: Clock,
    seconds: number,
    entriesMax: number,
    remainingMsOf: (response: Response) => number = () => Number.POSITIVE_INFINITY,
  ) {
    this.clock = clock;
    this.keptMs = seconds * 1_000;
    this.entriesMax = entriesMax;
    this.remainingMsOf = remainingMsOf;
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
    const keptMs = Math.min(this.keptMs, this.remainingMsOf(response));
    if (!(keptMs > 0) || key.length > KEY_LENGTH_MAX) return response;
    if (2 * (this.young.size + 1) > this.entriesMax) {
      this.old = this.young;
      this.young = new Map();
    }
    this.young.set(key, { answer: response, untilMs: requestedMs + keptMs });
    return response;
  }
}
