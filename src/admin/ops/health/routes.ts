import { z } from 'zod';
import type { Data } from '../../../common/base/data.js';
import { ok } from '../../control/response.js';
import { route } from '../../control/route.js';
import { isMildAlarm } from '../monitor/merge.js';
import { VIEWING_CLUSTER } from '../route-kinds.js';
import type { Health } from './feature.js';

const finding = z.object({
  severity: z.enum(['wrong', 'note']),
  name: z
    .string()
    .describe('The alarm, such as `disk`, or else the feature, such as `members` or `bridges`.'),
  node: z.string().describe('The node that the finding concerns, or else the asked node.'),
  sinceMs: z.number().describe('When the problem began, or else when the asked node first saw it.'),
  what: z.string(),
  remedy: z.string(),
});

const status = z.object({
  atMs: z.number(),
  self: z.object({ id: z.number(), name: z.string(), address: z.string() }),
  health: z
    .enum(['green', 'yellow', 'red'])
    .describe('`red` if anything is wrong, and `yellow` for notes alone.'),
  nodes: z.array(
    z.object({
      name: z.string(),
      isSelf: z.boolean(),
      state: z
        .enum(['ready', 'unready', 'silent', 'lost'])
        .describe(
          'A `silent` member did not answer, or runs an older release. A `lost` node was declared dead.',
        ),
      reasons: z.array(z.string()).describe("The problems that the node's /readyz names."),
      version: z.string().optional(),
    }),
  ),
  findings: z.array(finding).describe('The problems come before the notes.'),
});

export type Status = Data<typeof status>;

export function healthRoutes(health: Pick<Health, 'status' | 'examine'>) {
  return [
    route({
      ...VIEWING_CLUSTER,
      path: '/api/v1/status',
      summary: 'Get the health of the cluster: the state of each node, and all findings',
      response: status,
      handle: async () => ok(await health.status()),
    }),
    route({
      ...VIEWING_CLUSTER,
      path: '/api/v1/alarms',
      summary: 'List the findings that need an operator, oldest first',
      response: z.object({
        items: z.array(finding),
        missing: z.array(z.string()).describe('The names of the nodes that did not answer.'),
      }),
      handle: async () => {
        const { findings, nodes } = await health.status();
        // Some alarms, such as that of full queues, need an operator although the cluster is not faulty.
        const items = findings.filter(({ severity, name }) => severity === 'wrong' || isMildAlarm(name));
        const missing = nodes.filter(({ state }) => state === 'silent' || state === 'lost');
        return ok({
          items: items.sort((one, other) => one.sinceMs - other.sinceMs),
          missing: missing.map(({ name }) => name),
        });
      },
    }),
    route({
      ...VIEWING_CLUSTER,
      path: '/cluster/doctor',
      summary: 'Probe the ports of all nodes and the stores now, and list all findings',
      response: status.pick({ self: true, findings: true }),
      handle: async () => {
        const { self, findings } = await health.examine(true);
        return ok({ self, findings });
      },
    }),
  ];
}
