import type { AuthRequest } from '../../common/plugin/plugin.js';

/** A caller that may give up its place in the queue. */
export interface Waiter {
  /** Removes the caller from the queue. It is set only while the caller waits. */
  cancel: (() => void) | undefined;
}

/** The key is a symbol, because the waiter is not part of the interface for plugins. */
export const WAITER = Symbol('waiter');
export type QueuedRequest = AuthRequest & { readonly [WAITER]?: Waiter };

/** Admits `runningMax` callers at a time, in order, while at most `waitingMax` wait. */
export class Semaphore {
  private running = 0;
  private readonly waiting = new Set<() => void>();
  private readonly runningMax: number;
  private readonly waitingMax: number;

  constructor(runningMax: number, waitingMax: number) {
    this.runningMax = runningMax;
    this.waitingMax = waitingMax;
  }

  /**
   * Resolves with true when the caller may run; it must then call `leave` once. Resolves with false if `waiter` has
   * cancelled. Returns undefined if too many are waiting.
   */
  enter(waiter: Waiter = { cancel: undefined }): Promise<boolean> | undefined {
    if (this.running < this.runningMax) {
      this.running += 1;
      return Promise.resolve(true);
    }
    if (this.waiting.size >= this.waitingMax) return undefined;
    return new Promise(resolve => {
      const settle = (mayRun = true): void => {
        this.waiting.delete(settle);
        waiter.cancel = undefined;
        resolve(mayRun);
      };
      this.waiting.add(settle);
      waiter.cancel = () => settle(false);
    });
  }

  leave(): void {
    const [next] = this.waiting;
    if (next) next();
    else this.running -= 1;
  }
}
