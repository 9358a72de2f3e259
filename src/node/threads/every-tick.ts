import type { Closable } from '../../base/scope.js';

/** Runs it every `ms` until it is closed. */
export function everyTick(ms: number, run: () => void): Closable {
  const timer = setInterval(run, ms);
  return { close: () => clearInterval(timer) };
}
