import type { Closable } from '../scope.js';

/** Node's timers count the whole milliseconds of this clock. */
const timerClockMs = (): number => Number(process.hrtime.bigint()) / 1e6;
const ORIGIN_MS = Math.floor(timerClockMs());

/**
 * Calls `run` every `ms` milliseconds until the result is closed, with the time by which the call is late. The calls fall
 * on multiples of `ms`, so that all periodic work of a thread shares its wake-ups. They are at least half an interval
 * apart. The timer does not keep the thread alive.
 */
export function everyTick(ms: number, run: (lateMs: number) => void): Closable {
  let dueMs = 0;
  const schedule = (nowMs: number): NodeJS.Timeout => {
    dueMs = ORIGIN_MS + (Math.round((nowMs - ORIGIN_MS) / ms) + 1) * ms;
    return setTimeout(tick, dueMs - Math.floor(nowMs)).unref();
  };
  const tick = (): void => {
    const nowMs = timerClockMs();
    const lateMs = Math.max(0, nowMs - dueMs);
    timer = schedule(nowMs);
    run(lateMs);
  };
  let timer = schedule(timerClockMs());
  return { close: () => clearTimeout(timer) };
}
