/** Mixed loads and generated programs run against a cluster of a tiny build (test/support/tiny), whose links and logs fill too. */
import { describe, it } from 'vitest';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { drawShapes } from '../../support/e2e/shapes.js';
import { drawSetup, expectMixedLoads } from '../../support/model/mixed/sockets.js';
import { clusterOf, expectPrograms } from '../../support/model/model.js';
import { sized } from '../../support/seed.js';

describe.for(Array.from({ length: sized(1, 3) }, (_, at) => at))('cluster %i with tiny sizes', at => {
  const setup = drawSetup(`cluster ${at}`);
  const hosts = useCluster(setup.set, setup.env, drawShapes(setup.name));
  const nodes = () => hosts.map(({ broker }) => broker);

  it('delivers and answers mixed loads', () => expectMixedLoads(nodes(), setup, sized(1, 2)));
  // The model knows no full queues.
  if (!setup.mayOverflow) it('behaves like the model', () => expectPrograms(clusterOf(hosts), setup.name, 6));
});
