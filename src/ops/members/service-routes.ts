import { z } from 'zod';
import { type Answer, ok, refusal } from '../../control/answer.js';
import { clean } from '../../control/finding.js';
import { route } from '../../control/route.js';
import {
  DIRECTIVE_GROUPS_MAX,
  type Directive,
  GROUP_WEIGHT_MAX,
  isWeights,
  TENANT_PREFIX_LENGTH_MAX,
} from '../../rpc/traffic.js';
import type { Members } from './members.js';
import { loadRow, NO_CLUSTER, viewpoint } from './routes.js';
import { SERVER_STATES } from './services.js';

const prefix = z
  .string()
  .max(TENANT_PREFIX_LENGTH_MAX)
  .describe('The start of the tenant ids that are routed.');
const weights = z
  .record(z.string(), z.int().min(0).max(GROUP_WEIGHT_MAX))
  .refine(isWeights, `it has to name 1 to ${DIRECTIVE_GROUPS_MAX} groups, as rpc.groups spells them`);
const directives = z.array(z.object({ prefix, weights }));
const target = z.object({ prefix, service: z.string().optional().describe('The default is every service.') });
const changedServices = z.object({ services: z.array(z.string()) });

const server = z.object({
  id: z.string(),
  host: z.string(),
  address: z.string(),
  groups: z.array(z.string()),
  attributes: z.record(z.string(), z.string()),
  version: z.string(),
  state: z.enum(SERVER_STATES),
  isLocal: z.boolean(),
  underWay: z.number(),
  begun: z.number(),
  failed: z.number(),
  health: z.number().nullable(),
  load: loadRow.nullable(),
});

const service = z.object({
  name: z.string(),
  isFollowed: z.boolean(),
  hosts: z.array(z.string()),
  servers: z.array(server),
  traffic: directives,
});

/** Returns the routes for services and traffic directives. `cluster` is undefined on a node without a cluster. */
export function serviceRoutes(cluster: Members | undefined) {
  const none = refusal(409, NO_CLUSTER);
  return [
    route({
      method: 'GET',
      path: '/services',
      summary: 'List the RPC services with their servers',
      role: 'viewer',
      scope: 'cluster',
      response: viewpoint.extend({ services: z.array(service) }),
      handle: async () => (cluster === undefined ? none : ok(await cluster.servicesReport())),
    }),
    route({
      method: 'GET',
      path: '/traffic',
      summary: 'List the traffic directives',
      role: 'viewer',
      scope: 'cluster',
      response: z.object({ services: z.array(z.object({ name: z.string(), directives })) }),
      handle: () => (cluster === undefined ? none : ok(cluster.traffic())),
    }),
    route({
      method: 'POST',
      path: '/traffic/set',
      summary: 'Set a traffic directive',
      role: 'administrator',
      scope: 'cluster',
      body: target.extend({ weights }),
      response: changedServices,
      handle: ({ body }) => (cluster === undefined ? none : change(cluster, body, body.weights)),
    }),
    route({
      method: 'POST',
      path: '/traffic/unset',
      summary: 'Remove a traffic directive',
      role: 'administrator',
      scope: 'cluster',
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
): Answer<{ readonly services: readonly string[] }> {
  const { standing } = cluster.view();
  if (standing !== 'member') return refusal(409, `the asked node is in no cluster any more: ${standing}`);
  const result = cluster.changeTraffic(wanted.service, wanted.prefix, newWeights);
  if (result.kind === 'changed') return ok({ services: result.services });
  if (result.kind === 'full')
    return refusal(409, `${result.services.join(', ')} cannot take more than ${result.max} directives`);
  const name = clean(wanted.service ?? '').slice(0, 100);
  return refusal(404, `the asked node neither serves nor calls ${name}; it knows ${result.known.join(', ')}`);
}
