/** Admits `runningMax` callers at a time, in order, while at most `waitingMax` wait. */
export class Semaphore {
  private running = 0;
  private readonly waiting: (() => void)[] = [];
  private readonly runningMax: number;
  private readonly waitingMax: number;

  constructor(runningMax: number, waitingMax: number) {
    this.runningMax = runningMax;
    this.waitingMax = waitingMax;
  }

  /** Resolves when the caller may run; it must then call `leave` once. Returns undefined if too many are waiting. */
  enter(): Promise<void> | undefined {
    if (this.running < this.runningMax) {
      this.running += 1;
      return Promise.resolve();
    }
    if (this.waiting.length >= this.waitingMax) return undefined;
    return new Promise(resolve => this.waiting.push(resolve));
  }

  leave(): void {
    const next = this.waiting.shift();
    if (next) next();
    else this.running -= 1;
  }
}
