import { TokenBucket } from '../../tenants/shared-rate.js';
import { RATE } from '../../tenants/tenants.js';
import type { Turns } from '../thread/turns.js';
import type { TenantAccount } from './account.js';
import type { Policy } from './policy.js';

/** A connection as its throttle sees it. */
export interface Throttled {
  readonly turns: Turns;
  readonly policy: Policy;
  pauseForRate(): void;
  resumeAfterRate(): void;
  resumeSending(): void;
}

/** Holds one connection to its own rates and to those of its tenant. A connection without any rate has no throttle. */
export class Throttle {
  private readonly connection: Throttled;
  private readonly account: TenantAccount;
  private readonly messages: TokenBucket | null;
  private readonly bytes: TokenBucket | null;

  /** Returns a throttle for the connection's present policy, or null if it has no rate of messages or bytes. */
  static of(connection: Throttled, account: TenantAccount): Throttle | null {
    if (!connection.policy.rules.hasRates) return null;
    const { clientMessagesPerSecondMax, clientBytesPerSecondMax } = connection.policy.limits;
    const hasRates =
      clientMessagesPerSecondMax > 0 ||
      clientBytesPerSecondMax > 0 ||
      account.rates.some((bucket, rate) => bucket !== null && rate !== RATE.CONNECTS);
    return hasRates ? new Throttle(connection, account) : null;
  }

  private constructor(connection: Throttled, account: TenantAccount) {
    const { limits } = connection.policy;
    const bucketOf = (perSecond: number) =>
      perSecond > 0 ? new TokenBucket(perSecond, connection.turns.clusterMs()) : null;
    this.connection = connection;
    this.account = account;
    this.messages = bucketOf(limits.clientMessagesPerSecondMax);
    this.bytes = bucketOf(limits.clientBytesPerSecondMax);
  }

  // -- Input -------------------------------------------------------------------------------------------------

  /** Pays for messages that were read, and pauses reading if a rate is exceeded. */
  received(count: number, bytes: number): void {
    const { rates } = this.account;
    const nowMs = this.connection.turns.clusterMs();
    const isOver =
      overdraws(this.messages, count, nowMs) |
      overdraws(this.bytes, bytes, nowMs) |
      overdraws(rates[RATE.MESSAGES_IN]!, count, nowMs) |
      overdraws(rates[RATE.BYTES_IN]!, bytes, nowMs);
    if (isOver === 0) return;
    this.connection.pauseForRate();
    this.account.enqueue('readers', this);
  }

  /** Returns how many more messages of about `bytes` each the rates allow now. */
  inputCapacity(bytes: number): number {
    const { rates } = this.account;
    const messages = rates[RATE.MESSAGES_IN]!;
    const volume = rates[RATE.BYTES_IN]!;
    const count = Math.min(
      this.messages?.tokens ?? UNLIMITED,
      (this.bytes?.tokens ?? UNLIMITED) / bytes,
      messages === null ? UNLIMITED : messages.tokens - messages.reserve,
      volume === null ? UNLIMITED : (volume.tokens - volume.reserve) / bytes,
    );
    return Math.max(0, Math.floor(count));
  }

  /** Only a tick may call it, because it handles input. */
  resumeReading(): void {
    const nowMs = this.connection.turns.clusterMs();
    if (overdraws(this.messages, 0, nowMs) | overdraws(this.bytes, 0, nowMs))
      this.account.enqueue('readers', this);
    else this.connection.resumeAfterRate();
    // The tokens that the kept packets take decide whether the next client is resumed.
    this.connection.turns.input.handleResumed();
  }

  // -- Output ------------------------------------------------------------------------------------------------

  sent(count: number, bytes: number): void {
    const { rates } = this.account;
    const nowMs = this.connection.turns.clusterMs();
    const isOver =
      overdraws(rates[RATE.MESSAGES_OUT]!, count, nowMs) | overdraws(rates[RATE.BYTES_OUT]!, bytes, nowMs);
    // The tick that serves the writers also refills the buckets.
    if (isOver === 1) this.awaitOutput();
  }

  /** True while the tenant is over an outbound rate. */
  get holdsOutput(): boolean {
    const { rates } = this.account;
    return rates[RATE.MESSAGES_OUT]?.isOverdrawn === true || rates[RATE.BYTES_OUT]?.isOverdrawn === true;
  }

  /** Returns how many messages the outbound rates allow in a burst of `bytes`. */
  outputCapacity(bytes: number): number {
    const { rates } = this.account;
    if ((rates[RATE.BYTES_OUT]?.tokens ?? UNLIMITED) < bytes) return 0;
    return Math.max(0, Math.floor(rates[RATE.MESSAGES_OUT]?.tokens ?? UNLIMITED));
  }

  /** Has the session's waiting messages sent when the outbound rates allow it. */
  awaitOutput(): void {
    this.account.enqueue('writers', this);
  }

  resumeWriting(): void {
    this.connection.resumeSending();
  }

  /** Leaves the queues of waiting clients. */
  cancel(): void {
    this.account.waiting?.readers.delete(this);
    this.account.waiting?.writers.delete(this);
  }
}

const UNLIMITED = Number.MAX_SAFE_INTEGER;

/** Spends from a bucket, and returns 1 if it is overdrawn afterwards, otherwise 0. */
function overdraws(bucket: TokenBucket | null, amount: number, nowMs: number): number {
  if (bucket === null) return 0;
  bucket.spend(amount, nowMs);
  return bucket.isOverdrawn ? 1 : 0;
}
