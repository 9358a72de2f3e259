/** Users, rules, bans and API keys. They are records, which the mqtt threads and the API's gate enforce. */
import { z } from 'zod';
import { isAdminExposed } from '../../../broker/config/cluster.js';
import { authSettingsOf } from '../../../broker/config/listeners.js';
import type { Records } from '../../../broker/records/records.js';
import { type FeatureContext, feature } from '../../control/control.js';
import { note } from '../../control/finding.js';
import { nodeRequest, objectOf } from '../../control/nodes.js';
import { clientsFeature } from '../clients/feature.js';
import { withStoredChains } from '../definitions/stored.js';
import { recordsFeature } from '../records/feature.js';
import { ApiKeys } from './keys.js';
import type { AccessSources, RuleSources } from './settings.js';
import { FIND_LOCK_OUTS, type LockOuts, type LockOutTrial, type RuleRole } from './thread.js';

const UNENCRYPTED = note(
  'The administration port of this node is open beyond loopback without TLS, so its token, API keys and sessions cross the network unencrypted.',
  'Set admin.tls.certFile and admin.tls.keyFile, or bind admin.host to 127.0.0.1.',
);

const DEADLINE_MS = 10_000;

function serveLockOuts({ nodes, threads, config }: FeatureContext, records: Records) {
  return nodes.serve('access', {
    tryRules: nodeRequest({
      request: objectOf<LockOutTrial>(),
      response: z.array(objectOf<LockOuts>()),
      deadlineMs: DEADLINE_MS,
      handle(trial) {
        const roles = new Map<string, RuleRole>();
        for (const [name, auth] of authSettingsOf(withStoredChains(config, records)).byListener)
          if (auth.rights.some(({ kind }) => kind === 'rules')) roles.set(name, 'source');
          else if (auth.rightsSection === 'auth') roles.set(name, 'denials');
        return threads.requestAll(FIND_LOCK_OUTS, { ...trial, roles }, DEADLINE_MS);
      },
    }),
  }).tryRules;
}

export const accessFeature = feature({
  name: 'access',
  start(context) {
    const { records } = context.use(recordsFeature);
    return { records, keys: new ApiKeys(records), lockOuts: serveLockOuts(context, records) };
  },
  async routes({ records, keys, lockOuts }, context) {
    const { config, env } = context;
    const { unusedSource, usesRulesByDefault } = await import('./doctor.js');
    const sources: AccessSources = {
      records,
      env,
      unusedSource: source => unusedSource(withStoredChains(config, records), source),
    };
    const { userRoutes, ruleRoutes } = await import('./routes.js');
    const { forecastRules } = await import('./lock-outs.js');
    const ruleSources: RuleSources = {
      ...sources,
      forecast: (changes, isThorough) =>
        forecastRules(context, trial => lockOuts.requestAll(trial), changes, isThorough),
      usesRulesByDefault: () => usesRulesByDefault(withStoredChains(config, records)),
    };
    return [
      ...(await import('./key-routes.js')).keyRoutes(keys, env),
      ...(await import('./ban-routes.js')).banRoutes(sources),
      ...userRoutes({ ...sources, clients: context.use(clientsFeature).clients }),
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
