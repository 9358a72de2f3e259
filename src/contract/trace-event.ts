import { z } from 'zod';

/**
 * One line of a trace. A notice tells of events that the rate limit skipped, of a node that does not take part, or of the
 * end. Threads import only the type, from trace.ts.
 */
export const traceEventSchema = z.object({
  atMs: z.number(),
  node: z.string(),
  kind: z
    .enum(['in', 'out', 'denied', 'dropped', 'closed', 'notice'])
    .describe('`in` and `out` are packets as the broker sees them. A `notice` is about the trace itself.'),
  tenant: z.string().optional(),
  clientId: z.string().optional(),
  address: z.string().optional(),
  packet: z.string().optional().describe('The name of the packet, such as PUBLISH.'),
  topic: z.string().optional(),
  qos: z.number().optional(),
  retain: z.boolean().optional(),
  payloadBytes: z.number().optional().describe('The length of the whole payload.'),
  payloadBase64: z.string().optional().describe('The first 1,024 bytes of the payload.'),
  reason: z
    .string()
    .optional()
    .describe('The name of the reason why a message is denied or dropped, such as queue_full.'),
  detail: z.string().describe("The packet's other fields, or the reason, in words."),
});
