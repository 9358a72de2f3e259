import { expect } from 'vitest';
import { SEED } from '../seed.js';
import type { Outcome } from './played.js';

const TRACE_LINES_SHOWN = 100;

/** Fails the test if the run failed, and prints the failure, the replay command with `flags`, and the end of the trace. */
export function mustHold({ failure, trace }: Outcome, flags: string): void {
  if (failure === undefined) return;
  expect.fail([failure, `replay: npm run sim -- ${flags}`, ...trace().slice(-TRACE_LINES_SHOWN)].join('\n'));
}

/** Checks that one seed gives the same trace and figures twice, and that another seed gives different ones. */
export async function mustRepeat(play: (seed: number) => Outcome | Promise<Outcome>): Promise<void> {
  const observe = async (seed: number) => {
    const { trace, figures } = await play(seed);
    return { lines: trace(), figures };
  };
  const first = await observe(SEED);
  expect(await observe(SEED)).toEqual(first);
  expect((await observe(SEED + 1)).lines).not.toEqual(first.lines);
}
