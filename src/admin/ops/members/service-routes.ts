import { z } from 'zod';
import type { Directive } from '../../../cluster/rpc/traffic.js';
import { clean } from '../../control/finding.js';
import { ok, type Response, refusal } from '../../control/response.js';
import { route } from '../../control/route.js';
import { CHANGING_CLUSTER, VIEWING_CLUSTER } from '../route-kinds.js';
import type { Members } from './members.js';
import { NO_CLUSTER } from './routes.js';
import { servicesSchema } from './services.js';
import { directiveSchema, trafficSchema } from './traffic.js';

const { prefix, weights } = directiveSchema.shape;
const target = z.object({ prefix, service: z.string().optional().describe('The default is every service.') });
const changedServices = z.object({ services: z.array(z.string()) });

/** Returns the routes for services and traffic directives. `cluster` is undefined on a node without a cluster. */
export function serviceRoutes(cluster: Members | undefined) {
  const none = refusal(409, NO_CLUSTER);
  return [
    route({
      ...VIEWING_CLUSTER,
      path: '/services',
      summary: 'List the RPC services with their servers',
      response: servicesSchema,
      handle: async () => (cluster === undefined ? none : ok(await cluster.servicesReport())),
    }),
    route({
      ...VIEWING_CLUSTER,
      path: '/traffic',
      summary: 'List the traffic directives',
      response: trafficSchema,
      handle: () => (cluster === undefined ? none : ok(cluster.traffic())),
    }),
    route({
      ...CHANGING_CLUSTER,
      path: '/traffic/set',
      summary: 'Set a traffic directive',
      body: target.extend({ weights }),
      response: changedServices,
      handle: ({ body }) => (cluster === undefined ? none : change(cluster, body, body.weights)),
    }),
    route({
      ...CHANGING_CLUSTER,
      path: '/traffic/unset',
      summary: 'Remove a traffic directive',
      body: target,
      response: changedServices,
      handle: ({ body }) => (cluster === undefined ? none : change(cluster, body, undefined)),
    }),
  ];
}

function change(
  cluster: Members,
  wanted: z.infer<typeof target>,
  newWeights: Directive['weights'] | undefined,
): Response<{ readonly services: readonly string[] }> {
  const { standing } = cluster.view();
  if (standing !== 'member') return refusal(409, `the asked node is in no cluster any more: ${standing}`);
  const result = cluster.changeTraffic(wanted.service, wanted.prefix, newWeights);
  if (result.kind === 'changed') return ok({ services: result.services });
  if (result.kind === 'full')
    return refusal(409, `${result.services.join(', ')} cannot take more than ${result.max} directives`);
  const name = clean(wanted.service ?? '').slice(0, 100);
  return refusal(404, `the asked node neither serves nor calls ${name}; it knows ${result.known.join(', ')}`);
}
