import type { ClusterClock } from '../../../common/base/env.js';

/** A longer gap between two ticks is a stall. */
export const STALL_MS = 500;
/** The connections that the kernel has accepted during a stall are read within this many ticks. */
const BACKLOG_TICKS = 5;
/** A thread remembers this many stalls, because a will may be published long after its client's last packet was read. */
const STALLS_MAX = 64;

/** The monotonic times of the last tick before a stall, and of the tick by which the waiting input had been read. */
interface Stall {
  readonly fromMs: number;
  untilMs: number;
}

/**
 * Measures when an mqtt thread has stood still. Packets that waited meanwhile are older than they seem, which matters for
 * the order of connections (contract/fence.ts). A node outside a cluster has none.
 */
export class Stalls {
  private readonly clock: ClusterClock;
  /** The monotonic times of the last tick, and of the last one before a stall. */
  private tickedMs = Number.POSITIVE_INFINITY;
  private stalledMs = 0;
  private backlogTicks = 0;
  /** The recent stalls, the oldest first. A stall that begins while input still waits extends the previous one. */
  private readonly stalls: Stall[] = [];

  constructor(clock: ClusterClock) {
    this.clock = clock;
  }

  tick(nowMs: number): void {
    if (this.backlogTicks > 0 && --this.backlogTicks === 0) this.stalls.at(-1)!.untilMs = nowMs;
    this.noteStall(nowMs);
    this.tickedMs = nowMs;
  }

  private noteStall(nowMs: number): void {
    if (nowMs - this.tickedMs <= STALL_MS) return;
    const { stalls } = this;
    if (this.backlogTicks === 0) stalls.push({ fromMs: this.tickedMs, untilMs: Number.POSITIVE_INFINITY });
    if (stalls.length > STALLS_MAX) stalls.shift();
    this.stalledMs = this.tickedMs;
    this.backlogTicks = BACKLOG_TICKS;
  }

  /** Returns for how long a CONNECT that is read now may have waited for this thread, or 0 if there was no stall. */
  unreadMs(): number {
    const nowMs = this.clock.monotonicMs();
    this.noteStall(nowMs);
    return this.backlogTicks > 0 ? Math.ceil(nowMs - this.stalledMs) : 0;
  }

  /** Returns the earliest cluster time at which a packet may have arrived that was read at `readMs`. */
  sentAfterMs(readMs: number): number {
    const { monotonicMs, clusterMs } = this.clock;
    const nowMs = monotonicMs();
    this.noteStall(nowMs);
    const offsetMs = clusterMs() - nowMs;
    const stall = this.stalls.find(({ untilMs }) => readMs <= untilMs + offsetMs);
    return stall === undefined ? readMs : Math.min(readMs, stall.fromMs + offsetMs);
  }
}
