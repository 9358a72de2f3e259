/** A shorter list is merged anew each time. */
export const RECENT_MATCH_MIN = 64;
/** The most subscriptions that the lists of one tenant hold together. */
const SUBSCRIPTIONS_MAX = 100_000; // @tiny 1 8

interface Entry<Result> {
  readonly subscriptions: readonly string[];
  readonly variant: number;
  readonly result: Result;
}

/**
 * Remembers what was derived from long lists of matching subscriptions, because the same group of clients tends to get
 * message after message. An entry counts only for an equal list, so a change of subscriptions invalidates nothing.
 * `variant` stands for everything else on which the result depends.
 */
export class RecentMatches<Result> {
  private readonly byFirst = new Map<string, Entry<Result>>();
  private size = 0;

  get(subscriptions: readonly string[], variant: number): Result | undefined {
    const entry = this.byFirst.get(subscriptions[0]!);
    if (entry?.variant !== variant || entry.subscriptions.length !== subscriptions.length) return undefined;
    for (let at = 0; at < subscriptions.length; at++)
      if (entry.subscriptions[at] !== subscriptions[at]) return undefined;
    return entry.result;
  }

  /** Starts afresh if the lists would hold more than `sizeMax` subscriptions. */
  set(subscriptions: readonly string[], variant: number, result: Result, sizeMax: number): void {
    const first = subscriptions[0]!;
    this.size += subscriptions.length - (this.byFirst.get(first)?.subscriptions.length ?? 0);
    if (this.size > Math.min(sizeMax, SUBSCRIPTIONS_MAX)) {
      this.byFirst.clear();
      this.size = subscriptions.length;
    }
    this.byFirst.set(first, { subscriptions, variant, result });
  }
}
