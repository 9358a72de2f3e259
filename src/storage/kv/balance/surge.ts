/**
 * Splitting or moving a range costs about as much as connecting all its sessions. A fleet that acts at once, as after an
 * outage, is finished before that has paid off. So a large range is not spread during a surge of its commands, unless the
 * surge lasts.
 */
import type { ReplicaStatus } from './cluster-view.js';

/** A lower rate is no surge. */
const WRITES_PER_SECOND_MIN = 200;
/** A range waits this long for each session beyond the first ones, and at most for the maximum. */
const WAIT_MS_PER_SESSION = 3;
const SESSIONS_MIN = 10_000;
const WAIT_MS_MAX = 600_000;

/** Follows the rate of a range's commands. A surge lasts while that is at least twice its usual level. */
export class SurgeMeter {
  private usualLevel = 0;
  private sinceMs: number | undefined;

  /** Takes the present rate, and returns the time at which the present surge began. */
  update(writesPerSecond: number, nowMs: number): number | undefined {
    const hasLasted = nowMs - (this.sinceMs ?? nowMs) >= WAIT_MS_MAX;
    if (hasLasted || writesPerSecond < this.usualLevel / 2) this.usualLevel = writesPerSecond;
    const isSurge = writesPerSecond >= Math.max(WRITES_PER_SECOND_MIN, 2 * this.usualLevel);
    this.sinceMs = isSurge ? (this.sinceMs ?? nowMs) : undefined;
    return this.sinceMs;
  }
}

/** Returns the time before which a range must not be split or moved to spread its sessions. */
export function afterSurgeMs({ surgeSinceMs = Number.NEGATIVE_INFINITY, load }: ReplicaStatus): number {
  return surgeSinceMs + Math.min(WAIT_MS_MAX, (load.sessions - SESSIONS_MIN) * WAIT_MS_PER_SESSION);
}
