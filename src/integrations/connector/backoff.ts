import { backoffMs } from '../../common/base/backoff.js';
import type { ClusterEnv } from '../../common/base/env.js';

export interface BackoffSettings {
  readonly reconnectMinMs: number;
  readonly reconnectMaxMs: number;
}

/** The waits begin anew after a connection that has lasted this long. */
const STABLE_MS = 10_000;

/** Says when a bridge tries its target again. The wait doubles with each failure. */
export class Backoff {
  private readonly settings: BackoffSettings;
  private readonly env: ClusterEnv;
  private failures = 0;
  private dueMs = 0;
  private connectedAtMs = Number.POSITIVE_INFINITY;

  constructor(settings: BackoffSettings, env: ClusterEnv) {
    this.settings = settings;
    this.env = env;
  }

  get isDue(): boolean {
    return this.env.clock.monotonicMs() >= this.dueMs;
  }

  onConnected(): void {
    this.connectedAtMs = this.env.clock.monotonicMs();
  }

  /** Ends the present wait, and makes the next one the shortest. */
  reset(): void {
    this.failures = this.dueMs = 0;
  }

  /** Begins a wait. Its random part keeps many bridges from returning at once. */
  onFailed(waitMsMin = 0): void {
    const { reconnectMinMs, reconnectMaxMs } = this.settings;
    const nowMs = this.env.clock.monotonicMs();
    if (nowMs - this.connectedAtMs >= STABLE_MS) this.reset();
    this.connectedAtMs = Number.POSITIVE_INFINITY;
    const longestMs = backoffMs(reconnectMinMs, reconnectMaxMs, ++this.failures);
    const share = 0.5 + this.env.random.u32() / 2 ** 33;
    this.dueMs = nowMs + Math.max(waitMsMin, reconnectMinMs, longestMs * share);
  }
}
