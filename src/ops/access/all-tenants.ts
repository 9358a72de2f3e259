/** Keeps rules and sinks for all tenants away from nodes of the previous release, which would ignore them. */
import { OLDEST_PEER_RELEASE } from '../../contract/host-ports.js';
import type { FeatureContext } from '../../control/control.js';
import { clean, type Finding, list, wrong } from '../../control/finding.js';
import { NOTHING, nodeRequest } from '../../control/nodes.js';
import { ALL_TENANTS_VERSION } from '../../kv/replicated/records.js';
import { RecordsError } from '../../records/records.js';
import { hasFormat } from '../records/format.js';

export class AllTenantsSupport {
  private readonly context: FeatureContext;
  private readonly requests;

  constructor(context: FeatureContext) {
    this.context = context;
    this.requests = context.nodes.serve('all-tenants', {
      supports: nodeRequest({ request: NOTHING, response: NOTHING, handle: () => ({}) }),
    });
  }

  /** @throws RecordsError unless every node will obey settings for all tenants. */
  async require(): Promise<void> {
    const earlier = await this.earlierNodes();
    if (earlier === '' && hasFormat(this.context, ALL_TENANTS_VERSION) === true) return;
    const remedy =
      earlier === ''
        ? 'finish the upgrade of the cluster first (docs/upgrade.md)'
        : `upgrade ${earlier}, or wait until it has started`;
    throw new RecordsError(
      'conflict',
      `nodes of release ${OLDEST_PEER_RELEASE} would ignore settings for all tenants; ${remedy}`,
    );
  }

  /** Reports the nodes that ignore settings which exist, such as "the rules for all tenants". */
  async findings(settings: string): Promise<Finding[]> {
    const earlier = await this.earlierNodes();
    return earlier === ''
      ? []
      : [
          wrong(
            `A node of an earlier release ignores ${settings}: ${earlier}.`,
            'Upgrade that node, or stop it.',
          ),
        ];
  }

  /** A node without a store does not hold the format back, and shows its release only by lacking the service. */
  private async earlierNodes(): Promise<string> {
    const { silent } = await this.requests.supports.requestAll({});
    return list(
      silent.filter(({ failure }) => failure.kind === 'server-not-found').map(({ name }) => clean(name)),
    );
  }
}
