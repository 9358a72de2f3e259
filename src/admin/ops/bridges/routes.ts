import { z } from 'zod';
import { BRIDGE_DROPS, BRIDGE_ID_PREFIX, BRIDGE_STATES } from '../../../common/contract/bridges.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import type { FeatureContext } from '../../control/control.js';
import { ok } from '../../control/response.js';
import { route } from '../../control/route.js';
import { refuseBridge } from '../clients/node-topics.js';
import { CHANGING, VIEWING } from '../route-kinds.js';
import type { BridgeControl } from './bridge-control.js';
import { handOverStep } from './hand-over.js';

const flow = z
  .object({ forwarded: z.number(), dropped: z.record(z.enum(BRIDGE_DROPS), z.number()) })
  .describe('The messages since the bridge started on its present node.');

const backlog = z
  .object({ messages: z.number(), bytes: z.number(), dropped: z.number() })
  .describe('The outgoing queue, and the messages that it has lost because it was full.');

const bridge = z.object({
  name: z.string(),
  tenant: z.string().describe('It is empty for a sink for all tenants.'),
  url: z.string(),
  clientId: z.string().optional().describe('The client id at the other broker.'),
  version: z.string().optional().describe('The version of MQTT. A sink has none.'),
  node: z
    .string()
    .optional()
    .describe('The node that runs the bridge. If all nodes do, it is one that has a problem.'),
  state: z.enum(BRIDGE_STATES),
  sinceMs: z.number(),
  startedAtMs: z
    .number()
    .optional()
    .describe('The counts begin at this time, which is that of the last change, pause or move.'),
  problem: z.string().optional(),
  remedy: z.string().optional(),
  connects: z.number(),
  durable: z
    .boolean()
    .optional()
    .describe('False if every node sends its own messages, without a stored queue.'),
  in: flow,
  out: flow,
  lastLossMs: z.number().optional().describe('The time at which the bridge last lost a message.'),
  backlog: backlog.optional(),
  unstored: z
    .object({ messages: z.number(), bytes: z.number() })
    .optional()
    .describe("The part of a durable sink's backlog that is only in memory."),
  oldestAgeMs: z.number().optional().describe('The age of the oldest message that a sink has in memory.'),
  subscribedAtMs: z
    .number()
    .optional()
    .describe('A durable sink has collected every matching message since this time.'),
  rejectionLagMs: z
    .number()
    .optional()
    .describe("The age of a sink's oldest message, while rejected records make it fall behind."),
  stuck: z
    .object({ topic: z.string(), reason: z.string() })
    .optional()
    .describe('The oldest message that keeps failing. Its topic waits behind it.'),
  missingBirths: z
    .object({ count: z.number(), edgeNodes: z.array(z.string()) })
    .optional()
    .describe(
      'The Sparkplug edge nodes whose data a sink writes without names or types. At most 20 are named.',
    ),
  topics: z
    .array(
      z.object({
        filter: z.string(),
        direction: z.string(),
        qos: z.number(),
        localPrefix: z.string().optional(),
        remotePrefix: z.string().optional(),
      }),
    )
    .optional(),
});

export function bridgeRoutes(bridges: BridgeControl, context: Pick<FeatureContext, 'time'>) {
  return [
    route({
      ...VIEWING,
      path: '/api/v1/bridges',
      summary: 'List the bridges with their state and backlog',
      response: z.object({
        items: z.array(bridge),
        leftovers: z
          .array(z.object({ tenant: z.string(), name: z.string(), backlog }))
          .optional()
          .describe('The queues of bridges that were renamed or removed, if there are any.'),
        missing: z.array(z.string()).describe('The names of the nodes that did not answer.'),
      }),
      async handle({ tenant, caller }) {
        const report = await bridges.report(tenant);
        // The counts and problems of a sink for all tenants concern the other tenants too.
        const items = report.items.filter(row => row.tenant === (caller?.tenant ?? row.tenant));
        // A hand-over compares `subscribedAtMs` with the times of messages, so the report has it in cluster time.
        return ok(context.time.dates.within({ ...report, items }));
      },
    }),
    route({
      ...CHANGING,
      path: '/api/v1/bridges/:name/skip',
      summary: 'Move the oldest message of a bridge or a sink to its dead letters',
      params: z.object({ name: z.string() }),
      response: z.object({
        topics: z
          .array(z.string())
          .describe(
            'The topic of the message. A sink that is not durable skips one in each thread that fails.',
          ),
      }),
      handle: ({ params: { name }, caller }) =>
        refuseBridge(caller, BRIDGE_ID_PREFIX + name) ?? bridges.skip(name).then(ok),
    }),
    route({
      ...CHANGING,
      path: '/api/v1/bridges/:name/hand-over',
      summary: 'Give the backlog of a renamed or removed bridge to a sink',
      params: z.object({ name: z.string() }),
      body: z.strictObject({ to: z.string().describe('A sink of the same tenant.') }),
      response: handOverStep,
      handle: ({ params: { name }, body: { to }, caller, tenant = DEFAULT_TENANT }) =>
        refuseBridge(caller, BRIDGE_ID_PREFIX + name) ?? bridges.handOver({ tenant, name, to }).then(ok),
    }),
  ];
}
