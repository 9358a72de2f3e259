const MINUTE_MS = 60_000;

export interface QueueTotals {
  messages: number;
  bytes: number;
}

/** Adds up the queues of offline sessions by the minute in which their clients left. No command reads it. */
export class OfflineTotals {
  private readonly byMinute = new Map<number, QueueTotals>();
  /** The sum of all minutes up to `lastEarlyMinute`, which are no longer told apart. */
  private readonly early: QueueTotals = { messages: 0, bytes: 0 };
  private lastEarlyMinute = -1;

  /** The amounts may be negative. */
  add(detachedAtMs: number, messages: number, bytes: number): void {
    const minute = Math.floor(detachedAtMs / MINUTE_MS);
    let totals = minute <= this.lastEarlyMinute ? this.early : this.byMinute.get(minute);
    if (totals === undefined) this.byMinute.set(minute, (totals = { messages: 0, bytes: 0 }));
    totals.messages += messages;
    totals.bytes += bytes;
  }

  /** Returns the totals of the sessions that were detached up to the minute of `ms`, or of an earlier call's later time. */
  until(ms: number): Readonly<QueueTotals> {
    const { early, byMinute } = this;
    const last = Math.floor(ms / MINUTE_MS);
    if (last <= this.lastEarlyMinute) return early;
    this.lastEarlyMinute = last;
    for (const [minute, { messages, bytes }] of byMinute) {
      if (minute > last) continue;
      early.messages += messages;
      early.bytes += bytes;
      byMinute.delete(minute);
    }
    return early;
  }
}
