import pTimeout from 'p-timeout';

/** A deadline alone must not keep alive a program that has embedded the broker. */
const customTimers = {
  setTimeout: ((run: () => void, ms: number) => setTimeout(run, ms).unref()) as typeof setTimeout,
  clearTimeout: (timer: Parameters<typeof clearTimeout>[0]) => clearTimeout(timer),
};

/** Settles like `work`, or resolves to `ifLate` after `timeoutMs`. The work is not cancelled. */
export function within<Result, Late = undefined>(
  timeoutMs: number,
  work: Result | Promise<Result>,
  ifLate?: Late,
): Promise<Result | Late> {
  const options = { milliseconds: Math.max(1, timeoutMs), fallback: () => ifLate as Late, customTimers };
  return pTimeout(Promise.resolve(work), options);
}
