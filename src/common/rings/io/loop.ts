import { monotonicMs } from '../../base/io/steady-clock.js';
import type { Mesh } from '../mesh.js';

/** A read that begins this long after the last turn has woken the thread. The reads of one wake-up follow sooner. */
const SLEPT_MS_MIN = 0.015;
/** After this many consecutive reads without a sleep, the thread is busy, and several reads share a turn. */
const EAGER_READS_MAX = 8; // @tiny 1 2

/**
 * The turns of one thread: whatever brings work (a socket's bytes, a peer's bell) calls `schedule`, and when the
 * event loop has handed out all that was ready, the turn ends once: frames from peers are handled, `flushTurn`
 * writes what connections gathered, the rings are published. The thread then sleeps, unless more frames
 * have arrived. Their turn follows after a look at the sockets.
 *
 * A read that wakes the thread is nearly always alone, so its turn ends within the read's own callback. That saves a
 * second call from the event loop into JavaScript. The few reads that follow it closely, such as the replies to its
 * output, end their turns at once too. Further reads share turns, until the thread has slept again. A bell
 * that ends a sleep has its turn at once, for the same reason.
 */
export class TurnLoop {
  /** While this is true, frames do not wake the thread. The owner must have set a timer that calls `schedule`. */
  ignoresBell = false;
  private readonly mesh: Mesh;
  private readonly flushTurn: () => void;
  private immediate: NodeJS.Immediate | undefined;
  private closed = false;
  /** True during a read or a poll, whose work needs no further turn. */
  private isFlushDue = false;
  private endedMs = 0;
  private readsSinceSleep = 0;

  constructor(mesh: Mesh, flushTurn: () => void) {
    this.mesh = mesh;
    this.flushTurn = flushTurn;
    mesh.onWake = this.onWake;
    this.schedule();
  }

  /** Has the turn end after the events at hand; as often as one likes. */
  readonly schedule = (): void => {
    if (this.immediate !== undefined || this.isFlushDue || this.closed) return;
    this.mesh.wake();
    this.immediate = setImmediate(this.endTurn);
  };

  /** Begins a read for which the event loop has called. `endRead` must follow in the same callback. */
  beginRead(): void {
    this.isFlushDue = true;
  }

  /** Ends or schedules the turn of a read that began at `beganMs`, by `monotonicMs`. */
  endRead(beganMs: number): void {
    this.isFlushDue = false;
    if (this.immediate !== undefined || this.closed) return;
    if (beganMs - this.endedMs >= SLEPT_MS_MIN) this.readsSinceSleep = 0;
    if (this.readsSinceSleep === EAGER_READS_MAX) return this.schedule();
    this.readsSinceSleep++;
    // The mesh still sleeps, so a peer that has sent frames rings the bell, and no poll is needed.
    this.flush();
    this.endedMs = monotonicMs();
  }

  /** Writes what the turn has gathered so far. Only a callback of the event loop may call it, at its end. */
  flush(): void {
    this.flushTurn();
    this.mesh.flush();
    if (this.mesh.congested) this.schedule();
  }

  /** Stops turning; does not close the mesh. */
  close(): void {
    this.closed = true;
    clearImmediate(this.immediate);
    this.immediate = undefined;
  }

  private readonly onWake = (): void => {
    if (this.immediate !== undefined || this.closed) return;
    if (monotonicMs() - this.endedMs < SLEPT_MS_MIN) this.schedule();
    else this.endTurn();
  };

  private readonly endTurn = (): void => {
    this.immediate = undefined;
    this.isFlushDue = true;
    try {
      this.mesh.poll();
    } finally {
      this.isFlushDue = false;
    }
    this.flushTurn();
    this.mesh.flush();
    const maySleep = this.immediate === undefined && !this.ignoresBell;
    if (this.mesh.more || (maySleep && !this.mesh.sleep())) this.schedule();
    this.endedMs = monotonicMs();
  };
}
