import type { SimNode } from '../node.js';
import type { World } from '../world.js';

/** The time that a thread needs to wake up. */
const WAKE_MS = 0.05;

/** The event loop of one thread. It stands still while its node is paused, and while it waits for its disk. */
export class Thread {
  readonly node: SimNode;
  /** Runs at the end of each turn. */
  endTurn: () => void = () => undefined;
  readonly #time: World;
  #waiting: (() => void)[] = [];
  #isPlanned = false;
  #blockedUntilMs = 0;

  constructor(time: World, node: SimNode) {
    this.#time = time;
    this.node = node;
  }

  /** How far the thread's work is ahead of the world's time. Its output leaves that much later. */
  get blockedMs(): number {
    return Math.max(0, this.#blockedUntilMs - this.#time.nowMs);
  }

  block(forMs: number): void {
    this.#blockedUntilMs = this.#time.nowMs + this.blockedMs + forMs;
  }

  post(work: () => void): void {
    this.#waiting.push(work);
    this.schedule();
  }

  /** Passes work to another thread of the node. */
  postTo(other: Thread, work: () => void): void {
    if (this.blockedMs === 0) other.post(work);
    else this.#time.after(this.blockedMs, () => other.post(work));
  }

  after(ms: number, work: () => void): void {
    this.#time.after(ms, () => this.post(work));
  }

  every(ms: number, work: () => void): void {
    this.after(ms, () => {
      this.every(ms, work);
      work();
    });
  }

  readonly schedule = (): void => {
    if (this.#isPlanned) return;
    this.#isPlanned = true;
    this.#time.after(this.blockedMs + WAKE_MS, this.#turn);
  };

  readonly #turn = (): void => {
    const isBlocked = this.blockedMs > 0;
    if (!this.node.isPaused && !isBlocked) for (const work of this.#waiting.splice(0)) work();
    this.#isPlanned = false;
    if (this.node.isPaused) return;
    if (!isBlocked) this.endTurn();
    if (isBlocked || this.#waiting.length > 0) this.schedule();
  };
}
