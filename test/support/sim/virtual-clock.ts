import type { TestClock } from '../e2e/clock.js';
import type { World } from './world.js';

/** Node.js waits at least this long for a timer. */
const TIMER_MS_MIN = 1;

/** Runs clients that are written with promises in a world's time. They must wait for nothing but this clock and its events. */
export class VirtualClock implements TestClock {
  readonly #time: World;
  #hasReachedClient = false;

  constructor(time: World) {
    this.#time = time;
  }

  readonly now = (): number => this.#time.nowMs;

  readonly sleep = (ms: number): Promise<void> => new Promise(resolve => this.after(ms, resolve));

  readonly after = (ms: number, run: () => void): (() => void) => {
    let pending: (() => void) | undefined = run;
    this.at(this.now() + Math.max(TIMER_MS_MIN, ms), () => pending?.());
    return () => {
      pending = undefined;
    };
  };

  /** Plans an event that reaches a client. */
  at(atMs: number, run: () => void): void {
    this.#time.plan(atMs, this, 0, run);
  }

  happen(_: number, run: unknown): void {
    this.#hasReachedClient = true;
    (run as () => void)();
  }

  /** Fires events until `work` has ended. After each event that reaches a client, all promises settle before the next. */
  async drive<T>(work: Promise<T>): Promise<T> {
    let hasEnded = false;
    void Promise.allSettled([work]).then(() => (hasEnded = true));
    await new Promise(setImmediate);
    while (!hasEnded) {
      for (this.#hasReachedClient = false; !this.#hasReachedClient;) this.#time.step();
      // A tick that a microtask has asked for follows all microtasks, and needs no system call.
      await new Promise(resolve => process.nextTick(resolve));
    }
    return work;
  }
}
