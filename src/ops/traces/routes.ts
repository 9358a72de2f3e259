import { z } from 'zod';
import { parseRange } from '../../base/address.js';
import { TRACE_SECONDS_DEFAULT, TRACE_SECONDS_MAX, type Traces } from '../../contract/trace.js';
import { traceEventSchema } from '../../contract/trace-event.js';
import { checkedText } from '../../control/invoke.js';
import { refusal } from '../../control/response.js';
import { route } from '../../control/route.js';
import { PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../topic/topic.js';

function filterError(text: string): string | undefined {
  const filter = parseFilter(text, PROTOCOL_TOPIC_LIMITS);
  if (filter.kind === 'shared') return 'name the filter without $share and its group';
  return filter.kind === 'invalid' ? filter.why : undefined;
}

const query = z.object({
  clientId: z.string().min(1).optional(),
  topic: checkedText(filterError).optional().describe('A topic filter.'),
  address: checkedText(text =>
    parseRange(text) ? undefined : 'expected an IP address, or a range such as 10.0.0.0/8',
  )
    .optional()
    .describe('An IP address, or a range such as 10.0.0.0/8.'),
  packets: z
    .enum(['all', 'published'])
    .default('all')
    .describe('`published` shows only the messages that enter the broker.'),
  seconds: z.coerce.number().int().min(1).max(TRACE_SECONDS_MAX).default(TRACE_SECONDS_DEFAULT),
});

export function traceRoutes(traces: Traces) {
  return [
    route({
      method: 'GET',
      path: '/api/v1/trace',
      summary:
        'Follow the packets, denials and drops of a client id, a topic filter or an address on all nodes',
      role: 'viewer',
      scope: 'tenant',
      query,
      response: traceEventSchema,
      isStream: true,
      handle: ({ query: { clientId, topic, address, packets, seconds }, tenant, caller, signal }) => {
        const seesAllTenants = caller!.tenant === undefined;
        const items = traces.open(
          { tenant, seesAllTenants, clientId, topic, address, packets },
          seconds,
          signal,
        );
        return typeof items === 'string' ? refusal(429, items) : { status: 200, items };
      },
    }),
  ];
}
