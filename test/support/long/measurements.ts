/** The long suites print how long recoveries took. No test asserts these times. */
import { afterAll } from 'vitest';

export const seconds = (ms: number) => `${(ms / 1_000).toFixed(1)} s`;

/** Returns how long `work` takes, formatted in seconds. */
export async function timeOf(work: () => Promise<unknown>): Promise<string> {
  const startMs = performance.now();
  await work();
  return seconds(performance.now() - startMs);
}

/** Returns a list whose rows are printed under `title` after the tests of the surrounding block. */
export function useMeasurements(title: string): string[] {
  const rows: string[] = [];
  afterAll(() => console.log([`${title}:`, ...rows].join('\n  ')));
  return rows;
}
