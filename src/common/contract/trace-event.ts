import { z } from 'zod';

const integer = z.union([z.number(), z.string()]).optional();

/** A Sparkplug message as operators see it. sparkplug/sparkplug.ts describes the values. */
export const sparkplugViewSchema = z.object({
  timestamp: integer,
  seq: integer,
  metrics: z
    .array(
      z.object({
        name: z.string().optional().describe('Absent if the alias is unknown.'),
        alias: integer,
        timestamp: integer,
        type: z.string().optional(),
        value: z.unknown().describe('Int64 and UInt64 are strings of digits, and bytes are Base64.'),
        error: z.string().optional().describe('Says that a malformed part is shown as it was sent.'),
        declaredType: z.string().optional().describe('The type that the value does not fit.'),
        isHistorical: z.boolean().optional(),
        isTransient: z.boolean().optional(),
        metadata: z.unknown().optional(),
        properties: z.unknown().optional(),
      }),
    )
    .describe('The members of a template are named INSTANCE/MEMBER.'),
  omitted: z.number().optional().describe('The number of metrics that did not fit.'),
  error: z.string().optional().describe('The reason why the payload is not decoded.'),
});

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
  payloadId: z
    .string()
    .optional()
    .describe('Names a longer payload for /api/v1/trace/payload. Only in a trace with `keep=payloads`.'),
  sparkplug: sparkplugViewSchema.optional().describe('Only in a trace with `decode=sparkplug`.'),
  reason: z
    .string()
    .optional()
    .describe('The name of the reason why a message is denied or dropped, such as queue_full.'),
  detail: z.string().describe("The packet's other fields, or the reason, in words."),
});
