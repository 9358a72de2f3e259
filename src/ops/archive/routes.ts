import { z } from 'zod';
import { GAP_REASONS, MESSAGE_BYTES_MAX } from '../../archive/archive.js';
import { ORDERS } from '../../archive/slices.js';
import { Semaphore } from '../../auth/semaphore.js';
import { missing, model, texts, time, version } from '../../base/data.js';
import { properties, whole } from '../../clients/schemas.js';
import { archiveKeys } from '../../config/archive.js';
import { paging } from '../../control/paging.js';
import { ok, type Response, refusal } from '../../control/response.js';
import { route } from '../../control/route.js';
import { checkTopicName, PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../topic/topic.js';
import { checkText, demand } from '../clients/checks.js';
import { tenantIn } from '../clients/request-context.js';
import { type ArchiveSources, changeSettings, deleteBefore, reportArchive } from './commands.js';
import { chartTopic, findMessages } from './queries.js';

const VIEWING = { method: 'GET', role: 'viewer', scope: 'tenant' } as const;
const CHANGING = { role: 'administrator', scope: 'tenant' } as const;
/** A query holds a page of every node, so only a few run at a time. */
const QUERIES_RUNNING_MAX = 4;
const QUERIES_WAITING_MAX = 64;
const DAY_MS = 86_400_000;

const date = whole.max(2 ** 48 - 1);

const gaps = z
  .array(
    model('ArchiveGap', {
      fromMs: time,
      toMs: time,
      reason: z.enum(GAP_REASONS),
      nodes: texts.describe('The nodes whose messages may be missing.'),
      filters: texts.optional().describe('The filters that were recorded, if the reason is other-topics.'),
    }),
  )
  .describe('The times in the requested range for which messages may be missing. A later page can add some.');

const pending = texts.describe('The nodes that have not applied the change yet. They do so when they can.');

const tenantReport = model('ArchiveTenant', {
  tenant: z.string(),
  source: z.enum(['file', 'api']).optional().describe('It is absent if the tenant has no settings.'),
  filters: texts.describe('The list is empty while nothing is recorded.'),
  keepDays: z.number(),
  bytesMax: z.number().describe('The limit on each node.'),
  version,
  nodes: z.array(
    z.object({
      node: z.string(),
      isRecording: z.boolean(),
      bytes: z.number(),
      files: z.number(),
      oldestMs: time.optional(),
      recordedMessages: z.number().describe('Since the start of the node.'),
      droppedMessages: z.number().describe('Since the start of the node.'),
      isDeleting: z.boolean().describe('True while some file still has messages that were deleted.'),
      problem: z.string().optional(),
    }),
  ),
});

const archivedMessage = model('ArchivedMessage', {
  id: z.string().describe('A UUID that sorts by the timestamp.'),
  topic: z.string(),
  clientid: z.string().nullable().describe('Null for a message of the API or of the broker.'),
  username: z.string().nullable(),
  timestamp: time,
  qos: z.int(),
  retain: z.boolean(),
  properties,
  payloadBytes: z.int().describe('The length of the whole payload.'),
  payloadBase64: z.string(),
});

export function archiveRoutes(sources: ArchiveSources) {
  return [...settingsRoutes(sources), ...queryRoutes(sources)];
}

function settingsRoutes(sources: ArchiveSources) {
  return [
    route({
      ...VIEWING,
      path: '/api/v1/archive',
      summary: 'Show the settings of the archive, and its size on each node',
      response: z.object({ items: z.array(tenantReport), missing }),
      handle: async ({ tenant }) => ok(await reportArchive(sources, tenant)),
    }),
    route({
      ...CHANGING,
      method: 'PUT',
      path: '/api/v1/archive',
      summary:
        'Change which topics are recorded in the archive, whose files are neither replicated nor backed up',
      body: z.strictObject({
        filters: archiveKeys.filters
          .optional()
          .describe('An empty list ends the recording, and keeps the files.'),
        keepDays: archiveKeys.keepDays.optional(),
        bytesMax: archiveKeys.bytesMax.optional().describe('The limit on each node.'),
      }),
      response: tenantReport.extend({ pending }),
      isVersioned: true,
      handle: ({ body, tenant, caller, ifMatch }) =>
        changeSettings(sources, tenantIn({ tenant }), body, caller?.tenant !== undefined, ifMatch),
    }),
    route({
      ...CHANGING,
      method: 'DELETE',
      path: '/api/v1/archive/messages',
      summary: 'Delete the archived messages before a date',
      query: z.object({
        beforeMs: date.min(1).describe('Milliseconds since 1970. A future date means now.'),
      }),
      response: z.object({ pending }),
      handle: async ({ query, tenant }) =>
        ok(await deleteBefore(sources, tenantIn({ tenant }), query.beforeMs)),
    }),
  ];
}

const messagesQuery = z.object({
  filter: z.string().optional().describe('A topic or a topic filter. By default, all topics.'),
  clientId: z.string().min(1).optional(),
  fromMs: date.default(0).describe('The earliest timestamp, in milliseconds since 1970.'),
  toMs: date.default(2 ** 48 - 1).describe('Only earlier timestamps match.'),
  order: z.enum(ORDERS).default('newest'),
  limit: paging.limit,
  cursor: z
    .string()
    .regex(
      /^[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}$/,
      'the cursor is not one that an earlier page has returned',
    )
    .optional()
    .describe('The cursor of the previous page.'),
  payloadBytesMax: whole
    .default(MESSAGE_BYTES_MAX)
    .describe('Payloads are cut to this length. By default, they are whole.'),
});

const messagePage = model('ArchivedMessagePage', {
  items: z.array(archivedMessage),
  cursor: z
    .string()
    .optional()
    .describe('Continues the search, even after an empty page. It is absent at the end.'),
  reachedMs: time
    .optional()
    .describe('The timestamp up to which the search has come. It is absent at the end.'),
  gaps,
  missing,
});

const seriesQuery = z.object({
  topic: z.string(),
  path: z
    .string()
    .optional()
    .describe('One number of the payload, such as .axes[0].speed. By default, the first 32.'),
  fromMs: date.optional().describe('By default, a day before toMs.'),
  toMs: date.optional().describe('By default, now.'),
  buckets: whole
    .min(1)
    .max(1000)
    .default(300)
    .describe('Each bucket yields its lowest and its highest value.'),
});

function queryRoutes({ service, context, stored }: ArchiveSources) {
  const known = (tenant: string) => ({ tenant, changedAtMs: stored.get(tenant)?.changedAtMs ?? 0 });
  const queries = new Semaphore(QUERIES_RUNNING_MAX, QUERIES_WAITING_MAX);
  async function inTurn<Body>(signal: AbortSignal, run: () => Promise<Body>): Promise<Response<Body>> {
    if (!(await queries.enter()))
      return refusal(503, 'too many queries of the archive are waiting; try again');
    try {
      return signal.aborted ? refusal(503, 'the request was cancelled') : ok(await run());
    } finally {
      queries.leave();
    }
  }
  return [
    route({
      ...VIEWING,
      path: '/api/v1/archive/messages',
      summary: 'List archived messages by topic filter, client id and time',
      query: messagesQuery,
      response: messagePage,
      handle({ query, tenant, signal }) {
        const parsed = parseFilter(query.filter ?? '#', PROTOCOL_TOPIC_LIMITS);
        demand(
          parsed.kind === 'plain',
          `the filter ${parsed.kind === 'invalid' ? parsed.why : 'cannot be shared'}`,
        );
        demand(query.fromMs < query.toMs, 'fromMs must be earlier than toMs');
        checkText('the client id', query.clientId);
        return inTurn(signal, () =>
          findMessages(service, context, { ...query, ...known(tenantIn({ tenant })) }),
        );
      },
    }),
    route({
      ...VIEWING,
      path: '/api/v1/archive/series',
      summary: 'Get the numbers in the archived messages of a topic, downsampled for a chart',
      query: seriesQuery,
      response: model('ArchiveSeries', {
        fromMs: time,
        toMs: time,
        messages: z.number().describe('The number of messages in the range, with or without numbers.'),
        series: z.array(z.object({ path: z.string(), points: z.array(z.tuple([time, z.number()])) })),
        gaps,
        missing,
      }),
      handle({ query, tenant, signal }) {
        const check = checkTopicName(query.topic, PROTOCOL_TOPIC_LIMITS);
        if (check.kind === 'invalid') demand(false, `the topic ${check.why}`);
        const { toMs = context.time.dates.dateOf(context.time.nowMs()) + 1 } = query;
        const { fromMs = Math.max(0, toMs - DAY_MS) } = query;
        demand(fromMs < toMs, 'fromMs must be earlier than toMs');
        const full = { ...query, fromMs, toMs, ...known(tenantIn({ tenant })) };
        return inTurn(signal, async () => ({
          fromMs,
          toMs,
          ...(await chartTopic(service, context, full, signal)),
        }));
      },
    }),
  ];
}
