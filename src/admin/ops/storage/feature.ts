/** The replicated storage: its stores, ranges, balancers and rules, and the recovery of lost ranges. */
import { feature } from '../../control/control.js';
import { recordsFeature } from '../records/feature.js';
import { TIMERS } from './timers.js';

export const storageFeature = feature({
  name: 'storage',
  start: ({ env, groups, use }) => ({
    env,
    timers: TIMERS,
    groups: groups.byName,
    records: use(recordsFeature).records,
  }),
  routes: async sources => (await import('./routes.js')).kvRoutes(sources),
  metrics: async (_, { cluster, groups }) =>
    cluster ? (await import('./metrics.js')).kvMetrics(...groups.all) : [],
  findings: async ({ groups, env }, _, isThorough) =>
    (await import('./ranges-probe.js')).examineGroups(groups, env.clock, isThorough),
});
