/** Generated programs run against three nodes with drawn numbers of threads, and pause single nodes. */
import { it } from 'vitest';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { drawShapes, usualShape } from '../../support/e2e/shapes.js';
import { clusterOf, expectCases, expectPrograms } from '../../support/model/model.js';
import { cases, SEED } from '../../support/seed.js';

const queuesQos0 = SEED % 2 === 0;
const hosts = useCluster({ 'features.queueQos0': queuesQos0 }, {}, [
  usualShape(4),
  ...drawShapes('model', 2),
]);
const cluster = () => clusterOf(hosts, { mayPause: true, queuesQos0 });

it('three nodes pass the programs that have found faults', () => expectCases(cluster(), cases(1)));
it('three nodes behave like the model', () => expectPrograms(cluster(), 'three nodes', cases(15)));
