import { describe, it } from 'vitest';
import { mustHold, mustRepeat } from '../replay.js';
import { playRanges, RANGE_SCENARIOS } from './scenarios.js';

/** Seeds that found a bug once; they stay. */
const REGRESSIONS: readonly { readonly scenario: string; readonly seed: number; readonly why: string }[] = [
  {
    scenario: 'range-chaos',
    seed: 3,
    why: 'entries that replace others were committed by the message that brought them',
  },
  {
    scenario: 'range-parts',
    seed: 14,
    why: 'a replica that went while its range was changing was retired by nobody',
  },
];

/** Played here besides, once, since each takes half a minute. What the others do is a part of chaos; many seeds are the command's. */
const PLAYED = ['range-birth', 'range-full', 'range-recovery'];
const SEED = 11;
const REPEATED_MS = 240_000;

function playAgain(name: string, seed: number): void {
  const scenario = RANGE_SCENARIOS.find(one => one.name === name)!;
  mustHold(playRanges(scenario, { seed }), `--suite ranges --scenario ${name} --seed ${seed}`);
}

describe('stores and their ranges, simulated', () => {
  for (const name of PLAYED) {
    const { about } = RANGE_SCENARIOS.find(one => one.name === name)!;
    it(`${name}: ${about}`, { tags: 'long' }, () => playAgain(name, SEED));
  }

  for (const { scenario, seed, why } of REGRESSIONS)
    it(`regression: ${why}`, () => playAgain(scenario, seed));

  it('repeats a run from its seed to the last line of the trace', () => {
    const chaos = RANGE_SCENARIOS.find(({ name }) => name === 'range-chaos')!;
    mustRepeat(seed => playRanges(chaos, { seed, stores: 3, forMs: REPEATED_MS }));
  });
});
