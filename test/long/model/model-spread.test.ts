/** Generated programs run against five nodes, none of which holds all ranges of their sessions. */
import { beforeAll, it } from 'vitest';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { spreadSessions } from '../../support/long/spread.js';
import { clusterOf, expectCases, expectPrograms } from '../../support/model/model.js';
import { cases } from '../../support/seed.js';

const hosts = useCluster({}, {}, 5);
const cluster = () => clusterOf(hosts, { mayPause: true });

// The client ids of a program begin with the first letters of the alphabet.
beforeAll(() => spreadSessions(hosts[0], { '': ['a', 'b', 'c'], b: ['c', 'd', 'e'], c: ['a', 'd', 'e'] }));

it('five nodes pass the programs that have found faults', () => expectCases(cluster(), cases(1)));
it('five nodes behave like the model', () => expectPrograms(cluster(), 'five nodes', cases(8)));
