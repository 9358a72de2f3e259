/** Users, rules, bans and API keys. They are records, which the mqtt threads and the API's gate enforce. */
import { isAdminExposed } from '../../config/cluster.js';
import { feature } from '../../control/control.js';
import { note } from '../../control/finding.js';
import { DEFAULT_RULES_VERSION } from '../../kv/replicated/records.js';
import { hasRulesForAllTenants, isAllTenantsKey } from '../../records/access.js';
import { withStoredChains } from '../definitions/stored.js';
import { recordsFeature } from '../records/feature.js';
import { hasFormat } from '../records/format.js';
import { AllTenantsSupport } from './all-tenants.js';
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
    const { records, importChecks } = context.use(recordsFeature);
    const allTenants = new AllTenantsSupport(context);
    importChecks.push(async keys => {
      if (keys.some(isAllTenantsKey)) await allTenants.require();
    });
    return {
      records,
      allTenants,
      keys: new ApiKeys(records),
      forecastLockOuts: serveLockOuts(context, records),
    };
  },
  async routes({ records, allTenants, keys, forecastLockOuts }, context) {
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
      requireAllTenantsSupport: () => allTenants.require(),
      usesRulesByDefault: () => usesRulesByDefault(withStoredChains(config, records)),
      isUpgraded: () => hasFormat(context, DEFAULT_RULES_VERSION) === true,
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
  findings: async ({ records, allTenants }, { config }) => [
    ...(await import('./doctor.js')).accessFindings(withStoredChains(config, records), records),
    ...(await (await import('./typos.js')).typoFindings(records)),
    ...(hasRulesForAllTenants(records) ? await allTenants.findings('the rules for all tenants') : []),
    ...(isAdminExposed(config) ? [UNENCRYPTED] : []),
  ],
});
