import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { model, texts, time } from '../../../common/base/data.js';
import { EVENTS_FILTER } from '../../../common/base/event-names.js';
import { UNDELIVERED_TEXTS, type UndeliveredReason } from '../../../common/contract/deliveries.js';
import { MESSAGE_BYTES_MAX } from '../../../integrations/archive/archive.js';
import { COMMAND_STATES } from '../../../integrations/archive/timeline.js';
import { route, scopeOf } from '../../control/route.js';
import { checkText, demand } from '../clients/checks.js';
import { clientsFeature } from '../clients/feature.js';
import { RequestContext } from '../clients/request-context.js';
import { TopicRights } from '../clients/topic-rights.js';
import { VIEWING } from '../route-kinds.js';
import { type ArchiveSources, dateNow, known } from './commands.js';
import { findMessages } from './queries.js';
import { gaps, messagePage, messagesQuery } from './schemas.js';
import { findTimeline, type TimelineSources } from './timeline.js';
import type { QueryTurns } from './turns.js';
import { findWaiting } from './waiting-commands.js';

const entry = z.discriminatedUnion('kind', [
  model('TimelineConnected', {
    kind: z.literal('connected'),
    atMs: time,
    node: z.string(),
    address: z.string(),
  }),
  model('TimelineDisconnected', {
    kind: z.literal('disconnected'),
    atMs: time,
    connectedAtMs: time,
    reason: z.string().describe('As in the event disconnected, such as normal or keepalive_timeout.'),
    detail: z.string(),
  }),
  model('TimelineCommand', {
    kind: z.literal('command'),
    atMs: time,
    id: z.string().describe('As in its events. A command can be on two pages.'),
    topic: z.string(),
    publishedAtMs: time,
    correlationDataBase64: z.string().optional(),
    state: z.enum(COMMAND_STATES).describe('The present state, even if the range lies in the past.'),
    endedAtMs: time.optional(),
    reason: z.enum(Object.keys(UNDELIVERED_TEXTS) as UndeliveredReason[]).optional(),
    gaps: gaps.optional().describe('The gaps in which the outcome may have been lost, if it is unknown.'),
  }),
]);

export function timelineRoute(sources: ArchiveSources, turns: QueryTurns) {
  return route({
    ...VIEWING,
    path: '/api/v1/archive/timeline',
    summary: "List a device's recorded connections, and its commands with their states, the newest first",
    query: messagesQuery
      .pick({ fromMs: true, toMs: true, limit: true, cursor: true })
      .extend({ clientId: z.string().min(1) }),
    response: messagePage.pick({ cursor: true, reachedMs: true, gaps: true, missing: true }).extend({
      items: z.array(entry),
      deliveryTopics: texts.describe('The messages on these topics count as commands.'),
    }),
    handle({ query: { clientId, ...query }, tenant: given, caller, signal }) {
      demand(query.fromMs < query.toMs, 'fromMs must be earlier than toMs');
      checkText('the client id', clientId);
      const { tenant } = known(sources, given);
      const rights = new TopicRights(sources.records, scopeOf({ tenant, caller }));
      return turns.run(tenant, signal, async () => {
        const page = await findTimeline(sourcesOf(sources, tenant, clientId), query);
        return {
          ...page,
          items: page.items.filter(one => one.kind !== 'command' || rights.mayRead(one.topic)),
        };
      });
    },
  });
}

function sourcesOf(sources: ArchiveSources, tenant: string, clientId: string): TimelineSources {
  const { context, service } = sources;
  const { deliveryTopics } = context.config.events;
  // The denials apply to the topics of the commands, and not to those under which their events are recorded.
  const events = {
    filter: EVENTS_FILTER,
    clientId,
    payloadBytesMax: MESSAGE_BYTES_MAX,
    ignoresDenials: true,
  };
  const requests = new RequestContext(context.use(clientsFeature).access);
  return {
    deliveryTopics,
    findEvents: query => findMessages(service, context, { ...query, ...events, ...known(sources, tenant) }),
    findWaiting: () =>
      findWaiting(requests, { tenant, clientId }, deliveryTopics, timeMs =>
        context.time.dates.dateOf(timeMs),
      ),
    dateMs: () => dateNow(context),
    monotonicMs: () => context.env.clock.monotonicMs(),
    sleep,
  };
}
