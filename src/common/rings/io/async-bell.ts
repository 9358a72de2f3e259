import { BELL_STRIDE, type Bell, type MeshPart, SLEEPING } from '../rings.js';

/**
 * The bell between real threads. A thread sleeps in `Atomics.waitAsync` on its own word, and is woken by `Atomics.notify`.
 *
 * A MessagePort for each pair of threads is no faster, because the kernel's wake-up dominates, and it would have to be
 * renewed when a thread restarts. A pending wait costs no CPU, and a thread may be terminated during it. It does not keep
 * the process or a worker alive, so a thread needs another reference, such as a socket or its parentPort.
 */
export class AsyncBell implements Bell {
  private readonly words: Int32Array;
  private readonly self: number;
  private armed = false;
  private closed = false;
  private onRing: (() => void) | undefined;

  constructor(part: MeshPart) {
    this.words = new Int32Array(part.bells);
    this.self = part.self * BELL_STRIDE;
  }

  arm(onRing: () => void): boolean {
    this.onRing = onRing;
    // A waiter left from an earlier sleep still waits: a notify reaches it whatever the word was meanwhile.
    if (this.armed) return true;
    const wait = Atomics.waitAsync(this.words, this.self, SLEEPING);
    if (!wait.async) return false;
    this.armed = true;
    wait.value.then(this.rung);
    return true;
  }

  ring(peer: number): void {
    Atomics.notify(this.words, peer * BELL_STRIDE, 1);
  }

  close(): void {
    this.closed = true;
    if (this.armed) Atomics.notify(this.words, this.self, 1);
  }

  private readonly rung = (): void => {
    this.armed = false;
    try {
      if (!this.closed) this.onRing?.();
    } catch (error) {
      // This is the reaction of a promise, and a program may ignore unhandled rejections.
      process.nextTick(() => {
        throw error;
      });
    }
  };
}
