import { expect, it } from 'vitest';
import { flagsOf, playRun } from '../../support/sim/playable.js';
import { mustHold } from '../../support/sim/replay.js';
import { describeSuite } from '../../support/sim/tiers.js';

const suite = await describeSuite('interest');

it('costs a quiet node the same traffic for each other node, however many there are', {
  tags: 'long',
}, async () => {
  const costOf = async (hosts: number) => {
    const run = { scenario: 'interest-wide', hosts, seed: 1 };
    const outcome = await playRun(suite, run);
    mustHold(outcome, flagsOf('interest', run));
    const quiet = outcome.figures.find(({ what }) => what.includes('quiet second'))!;
    return Number.parseFloat(quiet.text) / (hosts - 1);
  };
  expect((await costOf(200)) / (await costOf(20))).toBeCloseTo(1, 1);
});
