/** Users, rules, bans and API keys. They are records, which the mqtt threads and the API's gate enforce. */
import { isAdminExposed } from '../../config/cluster.js';
import { feature } from '../../control/control.js';
import { note } from '../../control/finding.js';
import { NOTHING, nodeRequest } from '../../control/nodes.js';
import { withStoredChains } from '../definitions/stored.js';
import { recordsFeature } from '../records/feature.js';
import { ApiKeys } from './keys.js';
import { serveLockOuts } from './lock-outs.js';
import type { AccessSources, RuleSources } from './routes.js';

const UNENCRYPTED = note(
  'The administration port of this node is open beyond loopback without TLS, so its token, API keys and sessions cross the network unencrypted.',
  'Set admin.tls.certFile and admin.tls.keyFile, or bind admin.host to 127.0.0.1.',
);

export const accessFeature = feature({
  name: 'access',
  start(context) {
    const { records } = context.use(recordsFeature);
    // A node of the previous release refuses settings for all tenants unless each node offers this service.
    context.nodes.serve('all-tenants', {
      supports: nodeRequest({ request: NOTHING, response: NOTHING, handle: () => ({}) }),
    });
    return {
      records,
      keys: new ApiKeys(records),
      forecastLockOuts: serveLockOuts(context, records),
    };
  },
  async routes({ records, keys, forecastLockOuts }, context) {
    const { config, env } = context;
    const { unusedSource, usesRulesByDefault } = await import('./doctor.js');
    const sources: AccessSources = {
      records,
      env,
      unusedSource: source => unusedSource(withStoredChains(config, records), source),
    };
    const { userRoutes, ruleRoutes } = await import('./routes.js');
    const ruleSources: RuleSources = {
      ...sources,
      forecastLockOuts,
      usesRulesByDefault: () => usesRulesByDefault(withStoredChains(config, records)),
    };
    return [
      ...(await import('./key-routes.js')).keyRoutes(keys, env),
      ...(await import('./ban-routes.js')).banRoutes(sources),
      ...userRoutes(sources),
      (await import('./import-route.js')).importRoute(sources),
      ...ruleRoutes(ruleSources),
      ...(await import('./unmatched-routes.js')).unmatchedRoutes(ruleSources),
      (await import('./export-route.js')).exportRoute(records),
    ];
  },
  findings: async ({ records }, { config }) => [
    ...(await import('./doctor.js')).accessFindings(withStoredChains(config, records), records),
    ...(await (await import('./typos.js')).typoFindings(records)),
    ...(isAdminExposed(config) ? [UNENCRYPTED] : []),
  ],
});
