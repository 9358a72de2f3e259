import { z } from 'zod';
import { TENANT } from '../../../broker/records/tenants.js';
import { parseRange } from '../../../common/base/address.js';
import {
  TRACE_SECONDS_DEFAULT,
  TRACE_SECONDS_MAX,
  type TraceEvent,
  type Traces,
} from '../../../common/contract/trace.js';
import { sparkplugViewSchema, traceEventSchema } from '../../../common/contract/trace-event.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { parseTopicOrCertificate } from '../../../common/sparkplug/topics.js';
import { PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../../common/topic/topic.js';
import type { FeatureContext } from '../../control/control.js';
import { checkedText } from '../../control/invoke.js';
import { ok, refusal } from '../../control/response.js';
import { route, scopeOf } from '../../control/route.js';
import { clusterClients } from '../clients/cluster-clients.js';
import { clientsFeature } from '../clients/feature.js';
import { TopicRights } from '../clients/topic-rights.js';
import { recordsFeature } from '../records/feature.js';
import { VIEWING } from '../route-kinds.js';
import type { SparkplugTraceOptions } from './sparkplug-trace.js';
import type { PayloadPart, PayloadRequest } from './thread-messages.js';

const NOT_KEPT =
  'its node does not answer, or no longer keeps this payload: choose a newer message, or follow a narrower filter';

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
  decode: z.enum(['sparkplug']).optional().describe('`sparkplug` adds the metrics of Sparkplug B messages.'),
  keep: z
    .enum(['payloads'])
    .optional()
    .describe('`payloads` lets the nodes keep longer payloads for a while.'),
  seconds: z.coerce.number().int().min(1).max(TRACE_SECONDS_MAX).default(TRACE_SECONDS_DEFAULT),
});

type PayloadReader = (node: string, request: PayloadRequest) => Promise<PayloadPart | undefined>;

export function traceRoutes(traces: Traces, readPayload: PayloadReader, context: FeatureContext) {
  return [
    route({
      ...VIEWING,
      path: '/api/v1/trace',
      summary:
        'Follow the packets, denials and drops of a client id, a topic filter or an address on all nodes',
      query,
      response: traceEventSchema,
      isStream: true,
      handle: async ({ query: { seconds, decode, keep, ...conditions }, tenant, caller, signal }) => {
        const filter = { ...conditions, tenant, seesAllTenants: caller!.tenant === undefined };
        const decoder =
          decode &&
          new (await import('./sparkplug-trace.js')).SparkplugTrace(
            optionsOf(context, filter.seesAllTenants),
          );
        const events = traces.open(
          { ...filter, ...(decoder && { isSparkplug: true }), ...(keep && { keepsPayloads: true }) },
          seconds,
          signal,
          decoder?.admit,
        );
        if (typeof events === 'string') return refusal(429, events);
        return { status: 200, items: withDates(decoder?.decode(events, signal) ?? events, context) };
      },
    }),
    payloadRoute(readPayload, context),
    route({
      ...VIEWING,
      path: '/api/v1/retained/sparkplug',
      summary: 'Decode the retained message of a Sparkplug topic, such as a certificate',
      query: z.object({
        topic: checkedText(text =>
          parseTopicOrCertificate(text)
            ? undefined
            : 'expected a topic such as $sparkplug/certificates/spBv1.0/GROUP/NBIRTH/EDGE_NODE',
        ),
      }),
      response: sparkplugViewSchema,
      handle: async ({ query, ...request }) => {
        const { payloadBase64 } = await context
          .use(clientsFeature)
          .clients.getRetained({ ...query, ...scopeOf(request) });
        return ok((await import('./sparkplug-view.js')).viewOf(payloadBase64));
      },
    }),
  ];
}

function payloadRoute(readPayload: PayloadReader, { use }: FeatureContext) {
  return route({
    ...VIEWING,
    path: '/api/v1/trace/payload',
    summary: "Read a part of the whole payload of a trace's event, as long as its node keeps that",
    query: z.object({
      id: z.string().describe('The `payloadId` of the event.'),
      node: z.string(),
      topic: z.string(),
      offset: z.coerce.number().int().min(0).default(0),
    }),
    response: z.object({ payloadBase64: z.string().describe('Up to 512 KiB from the offset on.') }),
    async handle({ query: { node, ...wanted }, ...request }) {
      const scope = scopeOf(request);
      new TopicRights(use(recordsFeature).records, scope).readable(wanted);
      const part = await readPayload(node, { ...wanted, tenant: scope.tenant ?? DEFAULT_TENANT });
      return part === undefined ? refusal(404, NOT_KEPT) : ok(part);
    },
  });
}

async function* withDates(
  events: AsyncIterable<TraceEvent>,
  { time }: FeatureContext,
): AsyncIterable<TraceEvent> {
  for await (const event of events) yield { ...event, atMs: time.dates.dateOf(event.atMs) };
}

/** Certificates count only while the broker keeps them. Otherwise they may be stale, and any client may write them. */
function optionsOf({ env, config, use }: FeatureContext, ignoresDenials: boolean): SparkplugTraceOptions {
  return {
    clock: env.clock,
    async readCertificate(tenant, topic) {
      const own = use(recordsFeature).records.get(TENANT, tenant)?.features.sparkplugAware;
      const isAware = own ?? config.features.sparkplugAware;
      // The decoder compares cluster times, not dates.
      return isAware
        ? clusterClients(use(clientsFeature).access).getRetained({ tenant, topic, ignoresDenials })
        : undefined;
    },
  };
}
