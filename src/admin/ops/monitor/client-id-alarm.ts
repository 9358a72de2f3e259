import type { Problem } from './alarm-kinds.js';

/** A single refusal may be a typing error. A client that is locked out tries again, also after a back-off of minutes. */
const REFUSALS_MIN = 3;
const WINDOW_MS = 600_000;

const REPEATED: Problem = {
  what: 'Clients were refused repeatedly within the last ten minutes, because their client ids belong to other users.',
  remedy:
    '"shoalmq refusals" names them. Give each an id of its own, or give its session to its new user with "shoalmq clients pass-sessions".',
};

/** Decides on the alarm `client-ids`. */
export class ClientIdRefusals {
  private total = 0;
  /** The times of the latest refusals, oldest first. */
  private latestMs: readonly number[] = [];

  /** `total` counts the refusals since the start. */
  update(total: number, nowMs: number): typeof REPEATED | undefined {
    const added = Math.min(Math.max(0, total - this.total), REFUSALS_MIN);
    this.total = total;
    this.latestMs = [...this.latestMs, ...Array<number>(added).fill(nowMs)]
      .filter(atMs => nowMs - atMs < WINDOW_MS)
      .slice(-REFUSALS_MIN);
    return this.latestMs.length === REFUSALS_MIN ? REPEATED : undefined;
  }
}
