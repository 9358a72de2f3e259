/** How a wait with a deadline has ended. After 'timed-out', the awaited work may still be under way. */
export type WaitOutcome = 'complete' | 'timed-out';

/** Calls a function when all parts of a task are done. */
export class WaitGroup {
  private readonly done: () => void;
  private open = 1;

  constructor(done: () => void) {
    this.done = done;
  }

  /** Adds a part, and returns the function that ends it. */
  add(): () => void {
    this.open++;
    return () => this.close();
  }

  /** Says that all parts have been added. */
  close(): void {
    if (--this.open === 0) this.done();
  }
}
