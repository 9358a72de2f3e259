import { describe, it } from 'vitest';
import { mustHold, mustRepeat } from '../replay.js';
import { KV_SCENARIOS, playKv } from './scenarios.js';

/** Seeds that found a bug once; they stay. */
const REGRESSIONS: readonly { readonly scenario: string; readonly seed: number; readonly why: string }[] = [
  {
    scenario: 'partitions',
    seed: 4,
    why: 'a follower whose window was full of lost appends was forgotten once the log was compacted beyond them',
  },
];

/** How many seeds of ten minutes each scenario is played with here; the many are the command's. */
const SEEDS: Readonly<Record<string, number>> = { calm: 2, chaos: 30 };
const SEEDS_OTHERWISE = 6;

function playAgain(name: string, seed: number): void {
  const scenario = KV_SCENARIOS.find(one => one.name === name)!;
  mustHold(playKv(scenario, { seed }), `--suite kv --scenario ${name} --seed ${seed}`);
}

describe('Raft groups, simulated', () => {
  for (const { name, about } of KV_SCENARIOS) {
    const seeds = SEEDS[name] ?? SEEDS_OTHERWISE;
    for (let seed = 1; seed <= seeds; seed += 1)
      it(`${name} ${seed}: ${about}`, { tags: seed > seeds / 2 ? ['long'] : [] }, () =>
        playAgain(name, seed),
      );
  }

  for (const { scenario, seed, why } of REGRESSIONS) {
    it(`regression: ${why}`, () => playAgain(scenario, seed));
  }

  it('repeats a run from its seed to the last line of the trace', () => {
    const chaos = KV_SCENARIOS.find(({ name }) => name === 'chaos')!;
    mustRepeat(seed => playKv(chaos, { seed, isTraced: true }));
  });
});
