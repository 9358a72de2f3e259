import { Fifo } from './fifo.js';

/**
 * Holds requests in order of arrival until their owner takes them or their deadlines pass. Each request leaves exactly
 * once: through `shift` or `take`, or by being passed to `refuse`.
 *
 * The class has no clock and no timer. The owner gives each request a deadline, `dueMs`, and calls `refuseOverdue` or
 * `refuseAllIfOverdue` periodically with the time of the same clock.
 */
export class BoundedWait<T extends { readonly dueMs: number }> {
  private readonly waiting = new Fifo<T>();
  private readonly refuse: (request: T) => void;
  private readonly lengthMax: number;

  /** `refuse` may push requests. Those wait for the next check, even if they are overdue already. */
  constructor(refuse: (request: T) => void, lengthMax = Number.POSITIVE_INFINITY) {
    this.refuse = refuse;
    this.lengthMax = lengthMax;
  }

  get length(): number {
    return this.waiting.length;
  }

  /** Adds a request, or refuses it at once if `lengthMax` requests are waiting. */
  push(request: T): void {
    if (this.waiting.length < this.lengthMax) this.waiting.push(request);
    else this.refuse(request);
  }

  /** Removes and returns the oldest request. */
  shift(): T | undefined {
    return this.waiting.shift();
  }

  /** Removes and returns the requests that `isTaken` selects, oldest first. The default is all of them. */
  take(isTaken: (request: T) => boolean = () => true): T[] {
    const taken: T[] = [];
    for (const request of this.waiting.takeAll()) {
      if (isTaken(request)) taken.push(request);
      else this.waiting.push(request);
    }
    return taken;
  }

  /** Refuses each request whose own deadline has passed. */
  refuseOverdue(nowMs: number): void {
    for (const request of this.take(({ dueMs }) => dueMs <= nowMs)) this.refuse(request);
  }

  /**
   * Refuses all requests once the oldest is overdue. Use it where order matters: a later request that stayed could
   * overtake a refused one that its sender retries.
   */
  refuseAllIfOverdue(nowMs: number): void {
    const oldest = this.waiting.at(0);
    if (oldest !== undefined && oldest.dueMs <= nowMs)
      for (const request of this.take()) this.refuse(request);
  }
}
