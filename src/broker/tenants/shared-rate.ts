/**
 * A token bucket that holds one second of its rate. Work is done first and paid afterwards, so a packet of any size
 * passes, and its debt delays the next one.
 */
export class TokenBucket {
  perSecond: number;
  tokens: number;
  private refilledAtMs: number;

  constructor(perSecond: number, nowMs: number) {
    this.perSecond = this.tokens = perSecond;
    this.refilledAtMs = nowMs;
  }

  /** Adds the tokens for the time that has passed. */
  refill(nowMs: number): void {
    if (nowMs <= this.refilledAtMs) return;
    const earned = ((nowMs - this.refilledAtMs) * this.perSecond) / 1000;
    this.tokens = Math.min(this.tokens + earned, Math.max(1, this.perSecond));
    this.refilledAtMs = nowMs;
  }

  spend(amount: number, nowMs: number): void {
    this.refill(nowMs);
    this.tokens -= amount;
  }

  get isOverdrawn(): boolean {
    return this.tokens < 0;
  }
}

/** The demand of some threads for a rate, in their last period. */
export interface Demand {
  /** The number of threads that used the rate. */
  readonly active: number;
  /** The number of threads whose demand exceeded their share. */
  readonly throttled: number;
  /** The usage per second of the threads that were not throttled. */
  readonly unthrottledUsage: number;
}

/**
 * Returns one thread's share of a quota, given the demand of all other threads. The shares approach max-min fairness:
 * the throttled threads divide what the others leave, and no thread gets less than an equal part.
 */
export function shareOf(quota: number, { active, throttled, unthrottledUsage }: Demand): number {
  return Math.max((quota - unthrottledUsage) / (throttled + 1), quota / (active + 1));
}

/** One thread's bucket for a rate of the whole cluster. It fills at the thread's share, and measures the thread's demand. */
export class SharedRate extends TokenBucket implements Demand {
  readonly quota: number;
  /** The tokens that are kept for other waiting clients while one of them is served. */
  reserve = 0;
  throttled = 0;
  private usage = 0;
  private spent = 0;
  private wasShort = false;

  constructor(quota: number, others: Demand, nowMs: number) {
    super(shareOf(quota, others), nowMs);
    this.quota = quota;
    this.tokens = Math.max(1, this.tokens);
  }

  get active(): number {
    return this.usage > 0 ? 1 : this.throttled;
  }

  get unthrottledUsage(): number {
    return this.throttled === 0 ? this.usage : 0;
  }

  override get isOverdrawn(): boolean {
    return this.tokens < this.reserve;
  }

  override spend(amount: number, nowMs: number): void {
    super.spend(amount, nowMs);
    this.spent += amount;
    if (this.isOverdrawn) this.fallShort();
  }

  /** Spends `amount` only if the bucket holds it, and returns whether it did. */
  take(amount: number, nowMs: number): boolean {
    this.refill(nowMs);
    const isHeld = this.tokens >= amount;
    if (isHeld) this.spend(amount, nowMs);
    else this.fallShort();
    return isHeld;
  }

  private fallShort(): void {
    this.wasShort = true;
    this.throttled = 1;
  }

  /** Adapts the share to the demand of the other threads. */
  share(others: Demand, nowMs: number): void {
    this.refill(nowMs);
    this.perSecond = shareOf(this.quota, others);
    this.tokens = Math.min(this.tokens, Math.max(1, this.perSecond));
  }

  /** Takes the demand from the period that has just ended. */
  endPeriod(periodMs: number, nowMs: number): void {
    this.refill(nowMs);
    this.usage = Math.ceil((this.spent * 1000) / periodMs);
    this.throttled = this.wasShort || this.isOverdrawn ? 1 : 0;
    this.spent = 0;
    this.wasShort = false;
  }
}
