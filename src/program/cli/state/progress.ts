import type { ProgressOf } from '../../../common/base/progress.js';
import { bytesText } from '../../../common/base/units.js';
import { complain } from '../report.js';

export const PROGRESS_INTERVAL_MS = 5_000;
const POLL_MS = 1_000;

/** Prints the stage of a long command and its bytes to standard error, every few seconds. */
export class Progress {
  private stage = '';
  private bytes = 0;
  private totalBytes: number | undefined;
  private printedMs = performance.now();
  private isSilent = false;
  private readonly timer = setInterval(() => this.add(0), POLL_MS);

  static async during<T>(work: (progress: Progress) => Promise<T>, isSilent = false): Promise<T> {
    const progress = new Progress();
    progress.isSilent = isSilent;
    try {
      return await work(progress);
    } finally {
      clearInterval(progress.timer);
    }
  }

  begin(stage: string, totalBytes?: number): void {
    this.stage = stage;
    this.bytes = 0;
    this.totalBytes = totalBytes;
  }

  readonly of: ProgressOf = stage => (doneBytes, totalBytes) => {
    this.begin(stage, totalBytes);
    this.add(doneBytes);
  };

  /** It prints by itself, because no timer runs while a command reads a database. */
  add(bytes: number): void {
    this.bytes += bytes;
    if (this.isSilent || this.stage === '' || performance.now() - this.printedMs < PROGRESS_INTERVAL_MS)
      return;
    this.printedMs = performance.now();
    const total = this.totalBytes === undefined ? '' : ` of ${bytesText(this.totalBytes)}`;
    complain(`${this.stage}: ${bytesText(this.bytes)}${total} so far`);
  }
}
