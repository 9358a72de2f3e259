/** How long a leaving host waits for the rumour of its departure to spread. */
const LEAVE_TIMEOUT_MS = 3_000;

/**
 * Tracks this host's departure, which spreads as an ordinary rumour. No host acknowledges it, so the host may stop once
 * the rumour has been sent the usual number of times, or after three seconds.
 */
export class Departure {
  private deadlineMs = Number.POSITIVE_INFINITY;
  private isOver = false;

  get isLeaving(): boolean {
    return this.deadlineMs < Number.POSITIVE_INFINITY;
  }

  get hasLeft(): boolean {
    return this.isOver;
  }

  get nextMs(): number {
    return this.isOver ? Number.POSITIVE_INFINITY : this.deadlineMs;
  }

  begin(nowMs: number): void {
    this.deadlineMs = Math.min(this.deadlineMs, nowMs + LEAVE_TIMEOUT_MS);
  }

  /** `isSpread` means that no other host is left, or that the rumour has been sent often enough. */
  tick(nowMs: number, isSpread: boolean): void {
    if (this.isLeaving && (isSpread || nowMs >= this.deadlineMs)) this.isOver = true;
  }
}
