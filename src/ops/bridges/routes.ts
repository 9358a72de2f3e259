import { z } from 'zod';
import { BRIDGE_DROPS, BRIDGE_STATES } from '../../contract/bridges.js';
import { ok } from '../../control/answer.js';
import { route } from '../../control/route.js';
import type { BridgeControl } from './feature.js';

const flow = z
  .object({ forwarded: z.number(), dropped: z.record(z.enum(BRIDGE_DROPS), z.number()) })
  .describe('The messages since the bridge started on its present node.');

const bridge = z.object({
  name: z.string(),
  tenant: z.string(),
  url: z.string(),
  node: z
    .string()
    .optional()
    .describe('The node that runs the bridge. If all nodes do, it is one that has a problem.'),
  state: z.enum(BRIDGE_STATES),
  sinceMs: z.number(),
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
  backlog: z
    .object({ messages: z.number(), bytes: z.number(), dropped: z.number() })
    .optional()
    .describe('The outgoing queue, and the messages that it has lost because it was full.'),
});

export function bridgeRoutes(bridges: BridgeControl) {
  return [
    route({
      method: 'GET',
      path: '/api/v1/bridges',
      summary: 'List the bridges with their state and backlog',
      role: 'viewer',
      scope: 'tenant',
      response: z.object({
        items: z.array(bridge),
        missing: z.array(z.string()).describe('The names of the nodes that did not answer.'),
      }),
      handle: async ({ tenant }) => ok(await bridges.report(tenant)),
    }),
  ];
}
