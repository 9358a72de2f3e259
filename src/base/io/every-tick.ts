import type { Closable } from '../scope.js';

/** Calls `run` every `ms` milliseconds until the result is closed. */
export function everyTick(ms: number, run: () => void): Closable {
  const timer = setInterval(run, ms);
  return { close: () => clearInterval(timer) };
}
