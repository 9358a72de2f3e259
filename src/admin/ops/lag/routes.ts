import { z } from 'zod';
import { missing, model, warnings } from '../../../common/base/data.js';
import { type Clients, ClientsError } from '../../../common/clients/clients.js';
import { quote, silenceOf } from '../../../common/clients/words.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { isAccepted } from '../../control/consent.js';
import { consequencesOf, forecast } from '../../control/consequences.js';
import { paging } from '../../control/paging.js';
import { ok } from '../../control/response.js';
import { route } from '../../control/route.js';
import { ConsentError } from '../../control/setting.js';
import { CONSENT } from '../../control/setting-route.js';
import { refuseBridge } from '../clients/node-topics.js';
import { CHANGING, VIEWING } from '../route-kinds.js';
import { planEnding } from './ending.js';
import { amountsOf, type Entry, LAG_STATES, type Lag, type Reading, type Readings } from './readings.js';
import { LAG_KINDS } from './table.js';

const amounts = {
  messages: z.number().describe('The unacknowledged messages, including those in flight.'),
  bytes: z.number(),
  oldestAgeMs: z.number().optional().describe('The time since the oldest was published.'),
  isEstimate: z
    .boolean()
    .optional()
    .describe('True while a long queue with several subscriptions is only sampled.'),
};

const rate = z.number().optional().describe('Absent until the row has existed for a second.');

const lag = model('Lag', {
  tenant: z.string().describe('It is empty for the messages that a sink for all tenants has only in memory.'),
  kind: z.enum(LAG_KINDS),
  name: z.string().describe('The whole filter of a group, or the client id of a session.'),
  state: z.enum(LAG_STATES).describe('`current` while the oldest message is younger than five seconds.'),
  ...amounts,
  inPerSecond: rate,
  outPerSecond: rate,
  drainMs: z.number().optional().describe('The time until the backlog is gone. Absent if it is `behind`.'),
  connectedMembers: z.number().describe('A sink, a bridge or a session is its own only member.'),
  offlineMembers: z.number(),
});

const member = model('LagMember', { clientId: z.string(), connected: z.boolean(), ...amounts });
const params = z.object({ name: z.string().describe('The name of the row, percent-encoded.') });
const CUT = 'There are so many members that some with few or no messages are left out.';

export function lagRoutes(readings: Readings, clients: Clients) {
  return [...viewingRoutes(readings), endingRoute(readings, clients)];
}

function viewingRoutes(readings: Readings) {
  const notes = ({ missing, isCut }: Reading) => ({ missing, warnings: isCut ? [CUT] : undefined });
  return [
    route({
      ...VIEWING,
      path: '/api/v1/lag',
      summary: 'List the backlogs of shared groups, queues, sinks, bridges and sessions, the oldest first',
      query: z.object({
        kind: z.enum(LAG_KINDS).optional(),
        contains: z.string().optional().describe('A part of the name.'),
        limit: paging.limit,
      }),
      response: z.object({
        items: z.array(lag),
        total: z.number().describe('The number of rows without the limit.'),
        missing,
        warnings,
      }),
      async handle({ tenant, query: { kind, contains = '', limit } }) {
        const isWanted = (one: Lag) =>
          (tenant ?? one.tenant) === one.tenant &&
          (kind ?? one.kind) === one.kind &&
          one.name.includes(contains);
        const reading = await readings.readWithRates(isWanted);
        const all = reading.entries.map(one => one.lag).filter(isWanted);
        return ok({ items: all.slice(0, limit), total: all.length, ...notes(reading) });
      },
    }),
    route({
      ...VIEWING,
      path: '/api/v1/lag/:kind/:name',
      summary: 'Show one backlog with the parts of its members, the largest first',
      params: params.extend({ kind: z.enum(LAG_KINDS) }),
      query: z.object({ limit: paging.limit }),
      response: model('LagDetails', { ...lag.shape, members: z.array(member), missing, warnings }),
      async handle({ tenant = DEFAULT_TENANT, params: { kind, name }, query }) {
        const isWanted = (one: Lag) => one.tenant === tenant && one.kind === kind && one.name === name;
        const reading = await readings.readWithRates(isWanted);
        const entry = entryIn(reading, { tenant, kind, name });
        const members = entry.members
          .map(({ clientId, isConnected, waiting }) => ({
            clientId,
            connected: isConnected,
            ...amountsOf(waiting, reading.atMs),
          }))
          .sort((one, other) => other.messages - one.messages || (one.clientId < other.clientId ? -1 : 1));
        return ok({ ...entry.lag, members: members.slice(0, query.limit), ...notes(reading) });
      },
    }),
  ];
}

function endingRoute(readings: Readings, clients: Clients) {
  return route({
    ...CHANGING,
    method: 'DELETE',
    path: '/api/v1/lag/group/:name',
    summary:
      'End a shared group whose members are all offline, with the sessions that have no other subscription',
    params,
    query: CONSENT,
    response: forecast.extend({ unsubscribed: z.int().optional(), endedSessions: z.int().optional() }),
    async handle({ tenant = DEFAULT_TENANT, params: { name }, query: { dryRun, accept }, caller }) {
      const reading = await readings.read();
      const entry = entryIn(reading, { tenant, kind: 'group', name });
      const [refusal] = entry.members.flatMap(({ clientId }) => refuseBridge(caller, clientId) ?? []);
      if (refusal !== undefined) return refusal;
      const { effects, run } = await planEnding(clients, entry, reading.silent);
      const consequences = consequencesOf(effects);
      const wouldDelete = Object.fromEntries(consequences.map(({ what, count }) => [what, count!]));
      if (dryRun) return ok({ consequences, wouldDelete });
      if (accept !== undefined && consequences.some(one => !isAccepted(one, accept.split(','))))
        throw new ConsentError(consequences);
      const result = await run();
      // The findings would otherwise come from the reading above for a few seconds.
      await readings.read();
      return ok(result);
    },
  });
}

function entryIn({ entries, silent }: Reading, wanted: Pick<Lag, 'tenant' | 'kind' | 'name'>): Entry {
  const { tenant, kind, name } = wanted;
  const entry = entries.find(({ lag }) => lag.tenant === tenant && lag.kind === kind && lag.name === name);
  if (entry !== undefined) return entry;
  const hint = kind === 'group' && !name.startsWith('$') ? '; give the whole $share/NAME/FILTER' : '';
  const message = `the tenant ${quote(tenant)} has no ${kind} ${quote(name)}${hint}`;
  if (silent.length === 0) throw new ClientsError('not-found', message);
  throw new ClientsError('unavailable', `${message}; but ${silenceOf(silent)}`);
}
