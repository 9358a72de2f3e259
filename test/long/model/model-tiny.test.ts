/** Mixed loads and generated programs run against one node of a tiny build (test/support/tiny), whose buffers are full all the time. */
import { describe, it } from 'vitest';
import { useBroker } from '../../support/e2e/broker.js';
import { CHOSEN_SHAPE, shapeOf } from '../../support/e2e/shapes.js';
import { SMOKE } from '../../support/e2e/tiers.js';
import { drawSetup, expectMixedLoads } from '../../support/model/mixed/sockets.js';
import { brokerOf, expectPrograms } from '../../support/model/model.js';
import { sized } from '../../support/seed.js';

const SHAPES = CHOSEN_SHAPE ? [CHOSEN_SHAPE] : [8, 4, 2].map(shapeOf);

// Each node draws other sizes.
describe.for(Array.from({ length: sized(3, 6) }, (_, at) => at))('node %i with tiny sizes', at => {
  const shape = SHAPES[at % SHAPES.length]!;
  const setup = drawSetup(`node ${at}`);
  const broker = useBroker({ shape, set: setup.set, env: setup.env });

  it(`delivers and answers mixed loads with ${shape.mqtt} mqtt threads`, at === 0 ? SMOKE : {}, () =>
    expectMixedLoads([broker], setup, sized(1, 2)),
  );
  // The model knows no full queues.
  if (!setup.mayOverflow) it('behaves like the model', () => expectPrograms(brokerOf(broker), setup.name, 6));
});
