import { TENANT } from '../../../broker/records/tenants.js';
import { feature } from '../../control/control.js';
import { recordsFeature } from '../records/feature.js';
import { BridgeControl } from './bridge-control.js';
import { bridgeFindings } from './report.js';

export const bridgesFeature = feature({
  name: 'bridges',
  async check({ bridges }) {
    for (const [name, settings] of Object.entries(bridges))
      await (await import('../../../integrations/connector/io/secrets.js')).readSecrets(name, settings);
  },
  start: context => new BridgeControl(context),
  routes: async (bridges, context) => (await import('./routes.js')).bridgeRoutes(bridges, context),
  metrics: async bridges => (await import('./metrics.js')).bridgeMetrics(bridges),
  async findings(bridges, { env, nodes, use }, isThorough) {
    const { items, leftovers, missing } = await bridges.report(undefined, isThorough);
    // A member that does not answer may well run the bridge.
    const isComplete = missing.length === nodes.lost().length;
    const known = items
      .filter(({ state }) => isComplete || state !== 'unassigned')
      .filter(({ tenant }) => use(recordsFeature).records.get(TENANT, tenant)?.state !== 'suspended');
    return bridgeFindings({ items: known, leftovers, missing }, env.clock.wallMs());
  },
});
