/**
 * One table of everything that consumes a backlog: shared groups, job queues, sinks, bridges, and the sessions with the
 * longest queues. The threads are read only when somebody asks, so the feature does nothing in the background.
 *
 * | file | contents |
 * | --- | --- |
 * | node-report.ts | the parts that one node reports, within the size of a call |
 * | table.ts | the rows that the parts of all nodes make |
 * | trends.ts | the rates, from earlier readings of the same rows |
 * | readings.ts | the sharing of readings among callers, and the second reading that rates may need |
 * | findings.ts, metrics.ts, routes.ts, words.ts | the views of the table |
 * | ending.ts | the end of a forgotten group |
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { TENANT } from '../../../broker/records/tenants.js';
import { type FeatureContext, feature } from '../../control/control.js';
import { NOTHING, nodeRequest, objectOf } from '../../control/nodes.js';
import { bridgesFeature } from '../bridges/feature.js';
import { clientsFeature } from '../clients/feature.js';
import { queuesFeature } from '../queues/feature.js';
import { recordsFeature } from '../records/feature.js';
import { nodeReport } from './node-report.js';
import { Readings } from './readings.js';
import type { NodeLag } from './table.js';
import { LAG_PARTS } from './thread-messages.js';

/** A node's threads have this long, and the node a little longer. */
const THREAD_MS_MAX = 1_500;
const NODE_MS_MAX = 1_800;

export const lagFeature = feature({
  name: 'lag',
  start: connect,
  routes: async (readings, { use }) =>
    (await import('./routes.js')).lagRoutes(readings, use(clientsFeature).clients),
  metrics: async (readings, { config, env }) =>
    (await import('./metrics.js')).lagMetrics(readings, env.clock, config.metrics.groupsMax),
  async findings(readings, { use }) {
    const isSuspended = (tenant: string) =>
      use(recordsFeature).records.get(TENANT, tenant)?.state === 'suspended';
    return (await import('./findings.js')).lagFindings(readings, isSuspended);
  },
});

function connect({ nodes, threads, time, env, use }: FeatureContext): Readings {
  const readOwn = async () => {
    const requests = [...threads.mqtt, ...threads.stores].map(thread =>
      threads.request(thread, LAG_PARTS, undefined, THREAD_MS_MAX),
    );
    const responses = await Promise.all(requests).catch(() => undefined);
    const queues = use(queuesFeature).own();
    const node = { name: nodes.self.name, nowMs: time.nowMs() };
    return responses && nodeReport(node, responses, use(bridgesFeature).statuses, queues);
  };
  const { read } = nodes.serve('lag', {
    read: nodeRequest({
      request: NOTHING,
      response: objectOf<NodeLag>(),
      handle: readOwn,
      deadlineMs: NODE_MS_MAX,
    }),
  });
  return new Readings({
    clock: { clusterMs: () => time.nowMs(), monotonicMs: () => env.clock.monotonicMs() },
    requestAll: () => read.requestAll({}),
    sleep: ms => sleep(ms, undefined, { ref: false }),
  });
}
