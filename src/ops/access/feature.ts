/** Users, rules, bans and API keys. They are records, which the mqtt threads and the API's gate enforce. */
import { isAdminExposed } from '../../config/cluster.js';
import { feature } from '../../control/control.js';
import { note } from '../../control/finding.js';
import { DEFAULT_RULES_VERSION, FOREIGN_HASHES_VERSION } from '../../kv/replicated/records.js';
import { withStoredChains } from '../definitions/stored.js';
import { recordsFeature } from '../records/feature.js';
import { hasFormat } from '../records/format.js';
import { ApiKeys } from './keys.js';
import { serveLockOuts } from './lock-outs.js';
import type { AccessSources } from './routes.js';

const UNENCRYPTED = note(
  'The administration port of this node is open beyond loopback without TLS, so its token, API keys and sessions cross the network unencrypted.',
  'Set admin.tls.certFile and admin.tls.keyFile, or bind admin.host to 127.0.0.1.',
);

export const accessFeature = feature({
  name: 'access',
  start(context) {
    const { records } = context.use(recordsFeature);
    return { records, keys: new ApiKeys(records), forecastLockOuts: serveLockOuts(context, records) };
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
    return [
      ...(await import('./key-routes.js')).keyRoutes(keys, env),
      ...(await import('./ban-routes.js')).banRoutes(sources),
      ...userRoutes(sources),
      (await import('./import-route.js')).importRoute(
        sources,
        () => hasFormat(context, FOREIGN_HASHES_VERSION) === true,
      ),
      ...ruleRoutes({
        ...sources,
        forecastLockOuts,
        usesRulesByDefault: () => usesRulesByDefault(withStoredChains(config, records)),
        isUpgraded: () => hasFormat(context, DEFAULT_RULES_VERSION) === true,
      }),
    ];
  },
  findings: async ({ records }, { config }) => [
    ...(await import('./doctor.js')).accessFindings(withStoredChains(config, records), records),
    ...(await (await import('./typos.js')).typoFindings(records)),
    ...(isAdminExposed(config) ? [UNENCRYPTED] : []),
  ],
});
