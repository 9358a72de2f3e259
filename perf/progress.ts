import { duration } from '../src/common/base/duration.js';

/** Formats the time that is left on a progress bar. The library's own format rounds 118 s to "1m60s". */
export function formatTime(seconds: number): string {
  // Before its first estimate the library passes a text.
  return Number.isFinite(seconds) ? duration(seconds * 1_000) : '?';
}
