import { describe, expect, it } from 'vitest';
import { INTEREST_SCENARIOS, playInterest } from './scenarios.js';
import { playWide } from './wide.js';

const SEEDS = 200;
const FOR_MS = 12_000;

describe('filters that nodes announce to each other, simulated', () => {
  it('reach every publisher before their SUBACK, and hold nobody for another node', () => {
    for (let seed = 1; seed <= SEEDS; seed += 1) {
      const scenario = INTEREST_SCENARIOS[seed % INTEREST_SCENARIOS.length]!;
      const { failure, trace } = playInterest(scenario, { seed, forMs: FOR_MS });
      if (failure === undefined) continue;
      const again = `npm run sim -- --suite interest --scenario ${scenario.name} --seed ${seed}`;
      expect.fail([failure, `again: ${again}`, ...trace().slice(-60)].join('\n'));
    }
  });

  it.each([
    ['interest-returns', 49, 'who stood still while they asked for the receivers of a topic'],
    ['interest-chaos', 2012, 'who met a replaced match thread that then fell silent'],
  ])('%s, seed %i: serve those %s', (name, seed) => {
    const scenario = INTEREST_SCENARIOS.find(one => one.name === name)!;
    expect(playInterest(scenario, { seed }).failure).toBeUndefined();
  });

  it('reach a node from as many others as there are, and cost it the same for each', () => {
    const [few, many] = [20, 200].map(nodes => {
      const { failure, figures } = playWide({ seed: 1, nodes });
      expect(failure).toBeUndefined();
      const quiet = figures.find(({ what }) => what.includes('quiet second'))!;
      return Number.parseFloat(quiet.text) / (nodes - 1);
    });
    expect(many! / few!).toBeCloseTo(1, 1);
  });

  it('are played alike from the same seed', () => {
    const chaos = INTEREST_SCENARIOS.find(({ name }) => name === 'interest-chaos')!;
    const figures = () => playInterest(chaos, { seed: 3, forMs: FOR_MS }).figures;
    expect(figures()).toEqual(figures());
  });
});
