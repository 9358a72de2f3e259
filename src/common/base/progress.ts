import { bytesText } from './units.js';

/** Receives the progress of long work, as often as the work likes. */
export type OnProgress = (doneBytes: number, totalBytes: number) => void;

/** Returns the receiver for one stage of a command. */
export type ProgressOf = (stage: string) => OnProgress;

const INTERVAL_MS = 5000;

/** Returns a receiver that reports a text such as "1.2 GiB of 5.0 GiB" every five seconds. Short work stays silent. */
export function progressEvery(monotonicMs: () => number, report: (text: string) => void): OnProgress {
  let dueMs = monotonicMs() + INTERVAL_MS;
  return (doneBytes, totalBytes) => {
    if (monotonicMs() < dueMs) return;
    dueMs = monotonicMs() + INTERVAL_MS;
    report(`${bytesText(doneBytes)} of ${bytesText(totalBytes)}`);
  };
}
