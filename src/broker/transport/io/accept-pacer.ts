import { performance } from 'node:perf_hooks';
import { pauseAccepting } from '../../../common/base/io/descriptors.js';
import type { ConnectionSlots } from '../transport.js';
import { AcceptBatcher, type ListeningHandle } from './accept-batcher.js';

export interface AcceptOptions {
  readonly slots: ConnectionSlots;
  readonly backlog: number;
  /** Duplicates of the listener's descriptor, which it owns; see `accept-batcher.ts`. */
  readonly batchFds?: readonly number[] | undefined;
}

const PAUSE_MS = 20;
const SUSPENSION_MS = 250;
/** Between two pauses, a thread accepts for this long, and at most this many connections. */
const WINDOW_MS = 1;
const WINDOW_CONNECTIONS = 4;

/**
 * Keeps a thread from taking much more than its share of a listener's connections. All threads accept from one socket,
 * and the kernel gives a connection to the first that asks. A thread that is running therefore takes a whole burst of
 * clients while the others wait for a CPU, and the clients stay on it for good.
 *
 * A thread above its share stops watching the socket. It still looks fifty times a second, so that clients get in while
 * all other threads are stuck.
 *
 * Clients that leave at once put each thread above its share for a moment, so full pauses would soon stop all threads.
 *
 * Each connection also wakes every thread that watches the socket, although only one gets it. While clients come and
 * go quickly, a thread that the others do not need therefore stands by. It checks fifty times a second whether they do.
 * So does a thread in which many CONNECTs wait for their turn.
 */
export class AcceptPacer {
  private readonly handle: ListeningHandle;
  private readonly batcher: AcceptBatcher;
  private readonly slots: ConnectionSlots;
  private timer: NodeJS.Timeout | undefined;
  private windowLeft = 0;
  /** The time of the last `isSpare`, and the thread's idle time until then. */
  private checkedMs = performance.now();
  private idleMs = performance.nodeTiming.idleTime;

  constructor(handle: ListeningHandle, { slots, backlog, batchFds = [] }: AcceptOptions) {
    this.handle = handle;
    this.batcher = new AcceptBatcher(handle, batchFds, backlog);
    this.slots = slots;
  }

  /** Must be called after each accepted connection has taken its slot. */
  accepted(): void {
    this.batcher.accepted();
    if (this.slots.isBusy === true || (performance.now() - this.checkedMs >= PAUSE_MS && this.isSpare())) {
      this.pause();
      this.schedule(this.standBy, PAUSE_MS);
    } else if (--this.windowLeft <= 0 && this.pauseIfAboveShare()) this.checkAfter(0, 1);
  }

  /** Implements `Listener.suspend`. */
  suspend(): void {
    this.pause();
    this.schedule(() => this.handle.readStart(), SUSPENSION_MS);
  }

  private isSpare(): boolean {
    const { checkedMs, idleMs } = this;
    this.checkedMs = performance.now();
    this.idleMs = performance.nodeTiming.idleTime;
    const elapsedMs = this.checkedMs - checkedMs;
    return this.slots.isSpare?.(1 - (this.idleMs - idleMs) / elapsedMs, elapsedMs) === true;
  }

  private readonly standBy = (): void => {
    if (this.isSpare() || this.slots.isBusy === true) this.schedule(this.standBy, PAUSE_MS);
    else this.handle.readStart();
  };

  private pauseIfAboveShare(): boolean {
    this.windowLeft = 0;
    if (this.slots.isAboveShare !== true) return false;
    this.pause();
    return true;
  }

  private pause(): void {
    this.batcher.setBatching(false);
    pauseAccepting(this.handle);
  }

  /** Ends the pause as soon as the thread is back within its share. The checks become rarer as the pause goes on. */
  private checkAfter(pausedMs: number, waitMs: number): void {
    if (pausedMs + waitMs >= PAUSE_MS) return this.schedule(this.resume, PAUSE_MS - pausedMs);
    this.schedule(() => {
      if (this.slots.isAboveShare) this.checkAfter(pausedMs + waitMs, 2 * waitMs);
      else this.handle.readStart();
    }, waitMs);
  }

  private readonly endWindow = (): void => {
    if (this.pauseIfAboveShare()) this.schedule(this.resume, PAUSE_MS);
  };

  private readonly resume = (): void => {
    this.handle.readStart();
    this.windowLeft = WINDOW_CONNECTIONS;
    this.schedule(this.endWindow, WINDOW_MS);
  };

  private schedule(work: () => void, afterMs: number): void {
    clearTimeout(this.timer);
    this.timer = setTimeout(work, afterMs).unref();
  }

  /** Must be called before the handle is closed. */
  close(): void {
    this.batcher.close();
    clearTimeout(this.timer);
  }
}
