import { Fifo } from '../../../common/base/fifo.js';

/** Calls `run` once after about `ms` milliseconds, from the top of a turn. */
export type SetTimer = (ms: number, run: () => void) => void;

/** Delays calls by less than a tick. All wait equally long, so one timer for the oldest serves them all. */
export class FixedDelay {
  private readonly calls = new Fifo<() => void>();
  private readonly dueMs = new Fifo<number>();
  private readonly delayMs: number;
  private readonly monotonicMs: () => number;
  private readonly setTimer: SetTimer | undefined;
  private hasTimer = false;

  /** Without `setTimer`, no call is delayed. */
  constructor(delayMs: number, monotonicMs: () => number, setTimer: SetTimer | undefined) {
    this.delayMs = delayMs;
    this.monotonicMs = monotonicMs;
    this.setTimer = setTimer;
  }

  get isOn(): boolean {
    return this.setTimer !== undefined;
  }

  /** Calls `run` when at least the whole delay has passed. */
  after(run: () => void): void {
    if (this.setTimer === undefined) return run();
    this.calls.push(run);
    this.dueMs.push(this.monotonicMs() + this.delayMs);
    if (!this.hasTimer) this.setTimer(this.delayMs, this.runDue);
    this.hasTimer = true;
  }

  private readonly runDue = (): void => {
    const { calls, dueMs } = this;
    const nowMs = this.monotonicMs();
    while (calls.length > 0 && dueMs.at(0)! <= nowMs) {
      dueMs.shift();
      calls.shift()!();
    }
    this.hasTimer = calls.length > 0;
    if (this.hasTimer) this.setTimer!(Math.ceil(dueMs.at(0)! - nowMs), this.runDue);
  };
}
