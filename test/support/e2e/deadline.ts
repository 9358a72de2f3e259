import { REAL_CLOCK } from './clock.js';

/** Every wait for a real process fails after this time. It is far above what a busy machine needs, and asserts no speed. */
export const DEADLINE_MS = Number(process.env.E2E_WAIT_MS ?? 120_000);

const POLL_MS = 25;

/** Repeats `check` until it does not throw, and returns its result. At the deadline, throws its last error. */
export async function eventually<T>(check: () => T | Promise<T>, clock = REAL_CLOCK): Promise<T> {
  const deadline = clock.now() + DEADLINE_MS;
  for (let pauseMs = POLL_MS; ; pauseMs = Math.min(1.2 * pauseMs, 8 * POLL_MS)) {
    try {
      return await check();
    } catch (error) {
      if (clock.now() > deadline) throw error;
      await clock.sleep(pauseMs);
    }
  }
}

/** Waits until `holds` returns true. `what` describes the condition in the error. */
export function until(
  what: string,
  holds: () => boolean | Promise<boolean>,
  clock = REAL_CLOCK,
): Promise<void> {
  return eventually(async () => {
    if (!(await holds())) throw new Error(`timed out waiting until ${what}`);
  }, clock);
}
