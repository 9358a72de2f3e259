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
export function mustRepeat(play: (seed: number) => Outcome): void {
  const observe = (seed: number) => {
    const { trace, figures } = play(seed);
    return { lines: trace(), figures };
  };
  const first = observe(SEED);
  expect(observe(SEED)).toEqual(first);
  expect(observe(SEED + 1).lines).not.toEqual(first.lines);
}
