import { setTimeout as sleep } from 'node:timers/promises';
import { backoffMs } from '../../../common/base/backoff.js';
import { refused } from '../report.js';

const PAUSE_MS = 10;
const PAUSE_MS_MAX = 250;
/** A transfer fails after this long without progress. A new cluster needs about ten seconds to create its ranges. */
const STALL_MS_MAX = 60_000;
const STALL_REMEDY =
  '"shoalmq cluster doctor" says what is wrong; then run the command again, and it resumes where it stopped.';

/** Waits with exponential backoff, and throws when there has been no progress for `STALL_MS_MAX`. */
export class Backoff {
  private waits = 0;
  /** The time counts from the first wait, because the command's own work before it grows with the data. */
  private sinceMs: number | undefined;

  reset(): void {
    this.waits = 0;
    this.sinceMs = undefined;
  }

  async wait(what: string, remedy = STALL_REMEDY): Promise<void> {
    this.sinceMs ??= performance.now();
    if (performance.now() - this.sinceMs > STALL_MS_MAX)
      throw refused(`${what} for ${STALL_MS_MAX / 1000} s`, remedy);
    await sleep(backoffMs(PAUSE_MS, PAUSE_MS_MAX, this.waits++));
  }
}
