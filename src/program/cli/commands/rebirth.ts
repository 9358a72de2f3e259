import { type Command, InvalidArgumentError } from 'commander';
import { rebirthRequest } from '../../../common/sparkplug/rebirths.js';
import { warnOfNewTenant } from '../node-requests.js';
import { printResult, type TenantOptions, TenantRequests } from '../tenant-requests.js';

/** Defines the command `shoalmq rebirth`. */

const HELP = `
The command publishes an NCMD with the metric "Node Control/Rebirth", and does not wait for the births. "shoalmq bridges"
names the edge nodes of which a sink still lacks one.

  $ shoalmq rebirth plant/oven plant/press`;

export function addRebirthCommand(program: Command): void {
  const requests = new TenantRequests(HELP, '"shoalmq rebirth --help" has an example.');
  requests
    .command(program, 'rebirth', 'ask Sparkplug edge nodes to publish their births again')
    .argument('<edge-nodes...>', 'each as GROUP/EDGE_NODE', addEdgeNode)
    .action(async (edgeNodes: readonly string[], options: TenantOptions) => {
      await warnOfNewTenant(options);
      for (const edgeNode of edgeNodes) {
        const { topic, payload } = rebirthRequest(edgeNode, Date.now());
        const body = { topic, payloadBase64: payload.toString('base64') };
        const { result } = await requests.request(options, 'POST /api/v1/publish', { body });
        const unheard = result === 'no-subscribers' ? '; no client receives it now' : '';
        printResult(options, { edgeNode, result }, () => `published the request to ${topic}${unheard}`);
      }
    });
}

function addEdgeNode(edgeNode: string, all: readonly string[] = []): string[] {
  if (!/^[^/+#]+\/[^/+#]+$/.test(edgeNode))
    throw new InvalidArgumentError('It takes GROUP/EDGE_NODE without wildcards, such as plant/oven.');
  return [...all, edgeNode];
}
