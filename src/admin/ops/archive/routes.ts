import { z } from 'zod';
import { archiveKeys } from '../../../broker/config/archive.js';
import { RecordsError } from '../../../broker/records/records.js';
import { missing, model, texts, time } from '../../../common/base/data.js';
import { bytesText } from '../../../common/base/units.js';
import { ClientsError } from '../../../common/clients/clients.js';
import { whole } from '../../../common/clients/schemas.js';
import { checkTopicName, PROTOCOL_TOPIC_LIMITS, parseFilter } from '../../../common/topic/topic.js';
import type { Completeness } from '../../../integrations/archive/pages.js';
import { stepsOf } from '../../../integrations/archive/payload-paths.js';
import type { PageQuery } from '../../../integrations/archive/slices.js';
import { joinRaw, RAW_TYPE } from '../../control/raw-body.js';
import { ok } from '../../control/response.js';
import { type ApiRequest, route, scopeOf } from '../../control/route.js';
import { wish } from '../../control/setting.js';
import { force, settingRoute } from '../../control/setting-route.js';
import { checkText, demand } from '../clients/checks.js';
import { tenantIn } from '../clients/request-context.js';
import { CHANGING, VIEWING } from '../route-kinds.js';
import {
  type ArchiveSources,
  archiveSetting,
  archiveValue,
  dateNow,
  deleteBefore,
  known,
  reportArchive,
  settingsOf,
} from './commands.js';
import { chartTopic, countMessages, findEntries, findMessages, notesOn } from './queries.js';
import { archiveReport, DATE_MAX, date, gaps, messagePage, messagesQuery, tenantReport } from './schemas.js';
import type { Known } from './service.js';
import { timelineRoute } from './timeline-route.js';
import { QueryTurns } from './turns.js';

const DAY_MS = 86_400_000;

const pending = texts.describe('The nodes that have not applied the change yet. They do so when they can.');

export function archiveRoutes(sources: ArchiveSources) {
  const turns = new QueryTurns();
  return [
    ...settingsRoutes(sources, turns),
    ...pageRoutes(sources, turns),
    seriesRoute(sources, turns),
    countRoute(sources, turns),
    timelineRoute(sources, turns),
  ];
}

function settingsRoutes(sources: ArchiveSources, turns: QueryTurns) {
  const { service, context } = sources;
  const setting = archiveSetting(sources, async (tenant, limits) => {
    const { signal } = new AbortController();
    const all = { fromMs: 0, toMs: DATE_MAX, ...known(sources, tenant), limits };
    const { body } = await turns.run(tenant, signal, () => countMessages(service, context, all, signal));
    if ('error' in body) throw new RecordsError('unavailable', body.error);
    return body;
  });
  return [
    route({
      ...VIEWING,
      path: '/api/v1/archive',
      summary: 'Show the settings of the archive, and its size on each node',
      response: archiveReport,
      handle: async ({ tenant }) => ok(await reportArchive(sources, tenant)),
    }),
    settingRoute({
      setting,
      scope: 'tenant',
      method: 'PUT',
      path: '/api/v1/archive',
      summary:
        'Change which topics are recorded in the archive, whose files are neither replicated nor backed up',
      body: archiveValue.extend({ force }),
      response: tenantReport.extend({ pending }),
      wishes: ({ body, tenant, caller }) =>
        wish(setting, { tenant: tenantIn({ tenant }), name: '' }, before => {
          // A caller that is bound to its tenant cannot take more of the shared disks.
          const allowed = Math.max(context.config.archive.bytesMax, before?.settings?.bytesMax ?? 0);
          if (caller?.tenant !== undefined && (body.bytesMax ?? 0) > allowed)
            throw new ClientsError(
              'forbidden',
              `only a key for all tenants can raise bytesMax above ${bytesText(allowed)}`,
            );
          return { ...before?.settings, ...body };
        }),
      respond: async ({ tenant, fields }) => ({
        ...(await reportArchive(sources, tenant)).items[0],
        pending: [],
        ...fields,
      }),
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

const seriesQuery = z.object({
  topic: z.string(),
  clientId: z.string().min(1).optional(),
  path: z
    .string()
    .optional()
    .describe('One number of the payload, such as .axes[0].speed. By default, up to 32 of them.'),
  fromMs: date.optional().describe('By default, a day before toMs.'),
  toMs: date.optional().describe('By default, now.'),
  buckets: whole
    .min(1)
    .max(1000)
    .default(300)
    .describe('The most parts into which the time is divided. Each yields its lowest and its highest value.'),
});

const chart = model('ArchiveSeries', {
  fromMs: time,
  toMs: time,
  messages: z.number().describe('The number of messages in the range, with or without numbers.'),
  wills: z.number().describe('The number of wills among them, which no series has.'),
  series: z.array(
    z.object({
      path: z.string(),
      points: z.array(z.tuple([time, z.number()])).describe('The last point is the last value.'),
      messages: z.number().describe('The number of messages that have this number.'),
      hasSwitch: z.boolean().describe('True if a value was ON, OFF, true or false.'),
    }),
  ),
  paths: texts.describe('The paths of the numbers in these messages, also of those without a series.'),
  hasMorePaths: z.boolean().describe('True if the messages have too many fields to list them all.'),
  gaps,
  missing,
});

function pageRoutes(sources: ArchiveSources, turns: QueryTurns) {
  const { service, context } = sources;
  function readPage<Page extends Completeness>(
    { query, signal, ...request }: ApiRequest<unknown, z.output<typeof messagesQuery>>,
    find: (query: PageQuery & Known) => Promise<Page>,
  ) {
    const parsed = parseFilter(query.filter ?? '#', PROTOCOL_TOPIC_LIMITS);
    demand(
      parsed.kind === 'plain',
      `the filter ${parsed.kind === 'invalid' ? parsed.why : 'cannot be shared'}`,
    );
    demand(query.fromMs < query.toMs, 'fromMs must be earlier than toMs');
    checkText('the client id', query.clientId);
    const full = { ...query, ...scopeOf(request), ...known(sources, request.tenant) };
    return turns.run(full.tenant, signal, async () => {
      const page = await find(full);
      const past = { ...query, toMs: Math.min(query.toMs, dateNow(context)) };
      return { ...page, notes: notesOn(past, page.gaps, settingsOf(sources, full.tenant).filters) };
    });
  }
  return [
    route({
      ...VIEWING,
      path: '/api/v1/archive/messages',
      summary: 'List archived messages by topic filter, client id and time',
      query: messagesQuery,
      response: messagePage,
      handle: request => readPage(request, query => findMessages(service, context, query)),
    }),
    route({
      ...VIEWING,
      path: '/api/v1/archive/export',
      summary: 'Read a page of archived messages in the binary form that "shoalmq archive export" uses',
      query: messagesQuery,
      response: messagePage.omit({ items: true }),
      contentType: RAW_TYPE,
      async handle(request) {
        const reply = await readPage(request, query => findEntries(service, context, query, true));
        if (!('entries' in reply.body)) return reply;
        const { entries, ...page } = reply.body;
        return { status: 200, contentType: RAW_TYPE, bytes: joinRaw(page, [entries]) };
      },
    }),
  ];
}

function seriesRoute(sources: ArchiveSources, turns: QueryTurns) {
  const { service, context } = sources;
  return route({
    ...VIEWING,
    path: '/api/v1/archive/series',
    summary: 'Get the numbers in the archived messages of a topic, downsampled for a chart',
    query: seriesQuery,
    response: chart,
    handle({ query, signal, ...request }) {
      const check = checkTopicName(query.topic, PROTOCOL_TOPIC_LIMITS);
      if (check.kind === 'invalid') demand(false, `the topic ${check.why}`);
      checkText('the client id', query.clientId);
      demand(stepsOf(query.path ?? '.') !== undefined, 'the path must have a form such as .axes[0].speed');
      const { toMs = dateNow(context) + 1 } = query;
      const { fromMs = Math.max(0, toMs - DAY_MS) } = query;
      demand(fromMs < toMs, 'fromMs must be earlier than toMs');
      const full = { ...query, fromMs, toMs, ...scopeOf(request), ...known(sources, request.tenant) };
      return turns.run(full.tenant, signal, async () => ({
        fromMs,
        toMs,
        ...(await chartTopic(service, context, full, signal)),
      }));
    },
  });
}

function countRoute(sources: ArchiveSources, turns: QueryTurns) {
  const { service, context } = sources;
  return route({
    ...VIEWING,
    path: '/api/v1/archive/count',
    summary: 'Count the archived messages that a deletion or lower limits would delete',
    query: z.object({
      beforeMs: date.min(1).default(DATE_MAX).describe('Only earlier messages count.'),
      keepDays: whole
        .pipe(archiveKeys.keepDays)
        .optional()
        .describe('Only the messages beyond this limit count.'),
      bytesMax: whole
        .pipe(archiveKeys.bytesMax)
        .optional()
        .describe('Only the messages beyond this limit count.'),
    }),
    response: model('ArchiveCount', {
      messages: z.number(),
      isComplete: z.boolean().describe('False if the gaps may have further messages.'),
      gaps,
      missing,
    }),
    handle({ query: { beforeMs, keepDays, bytesMax }, tenant, signal }) {
      const range = { fromMs: 0, toMs: beforeMs, ...known(sources, tenant) };
      const present = settingsOf(sources, range.tenant);
      const limits =
        (keepDays ?? bytesMax) === undefined
          ? undefined
          : { keepDays: keepDays ?? present.keepDays, bytesMax: bytesMax ?? present.bytesMax };
      return turns.run(range.tenant, signal, () =>
        countMessages(service, context, { ...range, limits }, signal),
      );
    },
  });
}
