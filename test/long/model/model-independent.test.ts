/** Generated programs run against three nodes that serve clients, while three other nodes store for them. */
import { it, vi } from 'vitest';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { clusterOf, expectCases, expectPrograms } from '../../support/model/model.js';
import { cases } from '../../support/seed.js';

vi.stubEnv('SHOALMQ_DEPLOYMENT', 'independent');
const hosts = useCluster();
const cluster = () => clusterOf(hosts, { mayPause: true });

it('the independent deployment passes the programs that have found faults', () =>
  expectCases(cluster(), cases(1)));
it('the independent deployment behaves like the model', () =>
  expectPrograms(cluster(), 'independent', cases(15)));
