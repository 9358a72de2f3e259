import { describe, it } from 'vitest';
import { mustHold, mustRepeat } from '../replay.js';
import { playSessions, SESSION_SCENARIOS } from './scenarios.js';

/** Seeds that found a bug once; they stay. */
const REGRESSIONS: readonly { readonly scenario: string; readonly seed: number; readonly why: string }[] = [
  {
    scenario: 'session-parts',
    seed: 1,
    why: 'who only listened heard nothing any more when their node had been cut off for a while',
  },
  {
    scenario: 'session-freezes',
    seed: 12,
    why: 'a clean start that had waited for a hung store ended the session that its client had begun elsewhere',
  },
];

/** Of each scenario, here; the long runs are the command's. */
const SEED = 11;
/** Most faults of the others are a part of these. */
const ALWAYS = ['session-laggards', 'session-ambushes', 'session-chaos'];

function playAgain(name: string, seed: number): void {
  const scenario = SESSION_SCENARIOS.find(one => one.name === name)!;
  mustHold(playSessions(scenario, { seed }), `--suite sessions --scenario ${name} --seed ${seed}`);
}

describe('nodes and clients with sessions, simulated', () => {
  for (const { name, about } of SESSION_SCENARIOS)
    it(`${name} ${SEED}: ${about}`, { tags: ALWAYS.includes(name) ? [] : ['long'] }, () =>
      playAgain(name, SEED),
    );

  it.each(Array.from({ length: 100 }, (_, at) => 100 + at))('session-squall %i', seed =>
    playAgain('session-squall', seed),
  );

  for (const { scenario, seed, why } of REGRESSIONS)
    it(`regression: ${why}`, () => playAgain(scenario, seed));

  it('repeats a run from its seed to the last line of the trace', () => {
    const birth = SESSION_SCENARIOS.find(({ name }) => name === 'session-birth')!;
    mustRepeat(seed => playSessions(birth, { seed, stores: 3 }));
  });
});
