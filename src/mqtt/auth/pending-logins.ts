interface Login {
  /** True once the connection has ended, even if the authenticator never answers. */
  readonly isOver: boolean;
}

/** This many pending logins are always too many. It is a quarter of the default `limits.authQueueMax`. */
const PENDING_MAX = 256;
/** This many are too many if the oldest has waited for WAIT_MS_MAX. */
const SLOW_PENDING_MAX = 16;
const WAIT_MS_MAX = 1000;

/** The clients of one listener and thread that wait for the authenticator's answer. */
export class PendingLogins {
  /** The time at which each login began, oldest first. */
  private readonly sinceMs = new Map<Login, number>();

  add(login: Login, nowMs: number): void {
    if (this.sinceMs.size >= PENDING_MAX) this.oldestMs();
    this.sinceMs.set(login, nowMs);
  }

  delete(login: Login): void {
    this.sinceMs.delete(login);
  }

  /** Returns true if a further login would only wait, at the risk of being refused as busy or of timing out. */
  isBehind(nowMs: number): boolean {
    if (this.sinceMs.size < SLOW_PENDING_MAX) return false;
    const isSlow = nowMs - this.oldestMs() > WAIT_MS_MAX;
    return this.sinceMs.size >= (isSlow ? SLOW_PENDING_MAX : PENDING_MAX);
  }

  /** Returns the start of the oldest login that is not over, and forgets those before it. */
  private oldestMs(): number {
    for (const [login, sinceMs] of this.sinceMs) {
      if (!login.isOver) return sinceMs;
      this.sinceMs.delete(login);
    }
    return Number.POSITIVE_INFINITY;
  }
}
