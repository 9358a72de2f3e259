/** Plays an operator's life on each topology. test/support/model/life/play.ts describes the model. */
import { describe, it } from 'vitest';
import { lacksCommit, PREVIOUS_RELEASE } from '../../support/long/old-releases.js';
import { ACTIONS, type Action, drawPlan, TOPOLOGIES, type Topology } from '../../support/model/life/plan.js';
import { play } from '../../support/model/life/play.js';
import { playOnReference } from '../../support/model/life/reference.js';
import { useMosquitto } from '../../support/model/mosquitto.js';
import { lacksProgram } from '../../support/requirements.js';
import { CASES, randomFor, SEED, sized } from '../../support/seed.js';
import type { SeededRandom } from '../../support/sim/random.js';

/** The tests play each action on one topology. The search draws this many actions for any topology. */
const BRIEF_ACTIONS: Readonly<Record<Topology, readonly Action[]>> = {
  'one-store': ['reload', 'stop', 'salvage', 'move'],
  'several-stores': ['upgrade', 'quotas', 'import'],
  cluster: ['define', 'stall', 'outage', 'drain', 'kill', 'restore'],
};
const DRAWN_ACTIONS = 7;

async function live(name: string, topology: Topology, actions: (random: SeededRandom) => readonly Action[]) {
  const random = randomFor(`life ${name}`);
  const plan = drawPlan(random, {
    topology,
    actions: actions(random),
    // The fleet of a lone node exceeds its limits of work in progress.
    devices:
      topology === 'cluster' ? sized(200, random.pick([200, 900])) : sized(600, random.pick([600, 2000])),
    waitChance: sized(0, 0.05),
  });
  const replay = `SHOALMQ_SEED=${SEED} SHOALMQ_CASES=${CASES} npx vitest run --config test/vitest.config.ts test/long/operations/life.test.ts -t ${name}`;
  console.log(await play(plan, random, replay));
}

describe.skipIf(lacksProgram('cc') || lacksCommit(PREVIOUS_RELEASE))('a busy system', () => {
  it.for(TOPOLOGIES)('keeps its guarantees while it is operated: %s', { tags: ['smoke'] }, topology =>
    live(topology, topology, random =>
      CASES > 1 ? random.sample(ACTIONS, DRAWN_ACTIONS) : BRIEF_ACTIONS[topology],
    ),
  );

  it('keeps its guarantees in a rolling upgrade of three nodes', () =>
    live('rolling', 'cluster', () => ['upgrade', 'go-back']));
});

describe.skipIf(lacksProgram('mosquitto')).for([false, true])('mosquitto with queueQos0 %s', queuesQos0 => {
  const mosquitto = useMosquitto({ queuesQos0 });

  it('satisfies the oracle', () => {
    const random = randomFor(`life on mosquitto ${queuesQos0}`);
    const scope = {
      topology: 'one-store',
      actions: BRIEF_ACTIONS['one-store'],
      devices: 600,
      waitChance: 0,
    } as const;
    return playOnReference({ ...drawPlan(random, scope), queuesQos0 }, random, mosquitto);
  });
});
