import { setTimeout as sleep } from 'node:timers/promises';

/** The time of test clients, which is virtual in the simulator. */
export interface TestClock {
  /** Returns milliseconds since 1970, and never goes back. */
  readonly now: () => number;
  readonly sleep: (ms: number) => Promise<void>;
  /** Starts a timer, and returns the function that cancels it. */
  readonly after: (ms: number, run: () => void) => () => void;
}

export const REAL_CLOCK: TestClock = {
  now: () => performance.timeOrigin + performance.now(),
  sleep: ms => sleep(ms),
  after(ms, run) {
    const timer = setTimeout(run, ms);
    return () => clearTimeout(timer);
  },
};
