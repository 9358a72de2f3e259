import type { SimNode } from '../node.js';
import type { World } from '../world.js';
import type { Delays } from './delays.js';

interface Input {
  readonly work: () => void;
  /** The ring or the socket, whose input keeps its order. Timers and the thread's own work have none. */
  readonly source: object | undefined;
}

/** The event loop of one thread. It stands still while its node is paused, and while it waits for its disk. */
export class Thread {
  readonly node: SimNode;
  /** Runs at the end of each turn. */
  endTurn: () => void = () => undefined;
  /** Takes a frame from the ring of another thread. */
  onFrame: (from: number, bytes: Buffer, start: number, end: number) => void = () => undefined;
  /** The thread's sockets, which the kernel closes when it dies. */
  readonly sockets = new Set<{ destroy(): void }>();
  isDead = false;
  readonly delays: Delays;
  readonly #time: World;
  #waiting: Input[] = [];
  #isPlanned = false;
  #blockedUntilMs = 0;

  constructor(time: World, node: SimNode, delays: Delays) {
    this.delays = delays;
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

  kill(): void {
    this.isDead = true;
    for (const socket of this.sockets) socket.destroy();
  }

  post(work: () => void, source?: object): void {
    if (this.isDead) return;
    this.#waiting.push({ work, source });
    this.schedule();
  }

  /** Passes work to another thread of the node. */
  postTo(other: Thread, work: () => void): void {
    if (this.blockedMs === 0) other.post(work, this);
    else this.#time.after(this.blockedMs, () => other.post(work, this));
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
    this.#time.after(this.blockedMs + this.delays.wakeMs(), this.#turn);
  };

  #takeInput(): readonly Input[] {
    const all = this.#waiting;
    this.#waiting = [];
    if (this.delays.shuffle === undefined || all.every(({ source }) => source === all[0]!.source)) return all;
    const sources = this.delays.shuffle([...new Set(all.map(({ source }) => source))]);
    return all.sort((one, other) => sources.indexOf(one.source) - sources.indexOf(other.source));
  }

  readonly #turn = (): void => {
    if (this.isDead) return;
    const isBlocked = this.blockedMs > 0;
    if (!this.node.isPaused && !isBlocked) for (const { work } of this.#takeInput()) work();
    this.#isPlanned = false;
    if (this.node.isPaused) return;
    if (!isBlocked) this.endTurn();
    if (isBlocked || this.#waiting.length > 0) this.schedule();
  };
}
