/**
 * Definitions are the bridges and the chains of logins and rights that the cluster stores as records. They have the keys of
 * the configuration, and each node checks them with its schema (stored.ts). ops/bridges runs the bridges, and thread.ts puts
 * the chains in force.
 *
 * Invariants
 * - A node's own configuration wins over a definition of the same name.
 * - A thread admits nobody between receiving a chain and having it in force. A chain that cannot be applied closes the
 *   listeners that would use it.
 * - A first chain is stored only while all nodes answer, because a node that has not seen it would stay open when cut off.
 * - A node that hears of a chain which it has not read ends that chain's clients before it links to another
 *   node, and admits none until its records are current (ops/records/unknown-chains.ts).
 * - Secrets leave the cluster only for their target and in backups (secrets.ts).
 */
import { loginWarnings } from '../../../broker/config/login-warnings.js';
import { isDefinitionKey } from '../../../broker/records/definitions.js';
import { feature } from '../../control/control.js';
import { note } from '../../control/finding.js';
import { recordsFeature } from '../records/feature.js';
import { Definitions } from './definitions.js';
import { storedBridgeNames, storedChainNames } from './stored.js';

export const definitionsFeature = feature({
  name: 'definitions',
  start(context) {
    const definitions = new Definitions(context);
    context.use(recordsFeature).importChecks.push(async keys => {
      if (keys.some(isDefinitionKey))
        await (await import('./preconditions.js')).requireSupport(definitions, keys);
    });
    return definitions;
  },
  routes: async definitions => (await import('./routes.js')).definitionRoutes(definitions),
  async findings(definitions, { config }) {
    const { records } = definitions;
    if (storedBridgeNames(records).length + storedChainNames(records).length === 0)
      return loginWarnings(config).map(({ what, remedy }) => note(what, remedy));
    return (await import('./report.js')).definitionFindings(definitions);
  },
});
