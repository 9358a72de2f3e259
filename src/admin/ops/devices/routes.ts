import { z } from 'zod';
import { Semaphore } from '../../../broker/auth/semaphore.js';
import { missing } from '../../../common/base/data.js';
import { ClientsError } from '../../../common/clients/clients.js';
import { DEVICE_VIEWS, SILENT_SECONDS_DEFAULT } from '../../../common/clients/device-views.js';
import { type Device, deviceHistory, deviceRanking } from '../../../common/clients/devices.js';
import type { ClientKey } from '../../../common/clients/scan.js';
import { whole } from '../../../common/clients/schemas.js';
import { quote, silenceOf } from '../../../common/clients/words.js';
import type { FeatureContext } from '../../control/control.js';
import { paging } from '../../control/paging.js';
import { ok, refusal } from '../../control/response.js';
import { route } from '../../control/route.js';
import { checkText } from '../clients/checks.js';
import { tenantIn } from '../clients/request-context.js';
import { VIEWING } from '../route-kinds.js';
import { FixedIds } from './fixed-ids.js';
import type { Surveyed } from './survey.js';

/** A ranking holds slices of all threads of all nodes, so only a few run at a time. */
const RANKINGS_RUNNING_MAX = 2;
const RANKINGS_WAITING_MAX = 64;

type InTurn = <Result>(scan: () => Promise<Result>) => Promise<Result>;

const params = z.object({ id: z.string().describe('The client id, percent-encoded.') });

const rankingQuery = z.object({
  view: z.enum(DEVICE_VIEWS).default('gone'),
  prefix: z.string().optional().describe('The beginning of the client id.'),
  limit: paging.limit,
  fold: z.stringbool().default(false).describe('Rank and count the changing ids of one device as one item.'),
  silentSeconds: whole.default(SILENT_SECONDS_DEFAULT).describe('The threshold of `counts.silent`.'),
});

function clientOf(clientId: string, tenant: string | undefined): ClientKey {
  checkText('the client id', clientId);
  return { tenant: tenantIn({ tenant }), clientId };
}

/** Only the ids around it reveal a changing id. Unless it is asked for, that search is skipped for an id in use or on time. */
function mayBeChanging({ state, expected, connections }: Device, isAsked: boolean): boolean {
  const isWell = expected ? expected.status === 'on-time' : state === 'connected';
  return connections.length === 1 && (isAsked || !isWell);
}

export function deviceRoutes(devices: Surveyed, context: Pick<FeatureContext, 'time'>) {
  const dated = <Report extends { readonly recordedSinceMs: number }>(report: Report): Report => {
    const { dates } = context.time;
    return { ...dates.within(report), recordedSinceMs: dates.dateOf(report.recordedSinceMs) };
  };
  const rankings = new Semaphore(RANKINGS_RUNNING_MAX, RANKINGS_WAITING_MAX);
  const fixedIds = new FixedIds();
  const inTurn: InTurn = async scan => {
    if (!(await rankings.enter()))
      throw new ClientsError('unavailable', 'too many rankings are waiting; try again');
    return scan().finally(() => rankings.leave());
  };
  return [
    route({
      ...VIEWING,
      path: '/api/v1/devices',
      summary: 'Rank and count the devices that are overdue, gone, silent, reconnecting or loud',
      query: rankingQuery,
      response: deviceRanking,
      async handle({ query, tenant }) {
        checkText('the prefix', query.prefix);
        return ok(dated(await inTurn(async () => (await devices.survey()).rank({ ...query, tenant }))));
      },
    }),
    route({
      ...VIEWING,
      path: '/api/v1/devices/:id',
      summary: 'Get the state of a device and its last connections',
      params,
      query: z.object({
        fold: z
          .stringbool()
          .default(false)
          .describe('Look for changing ids even if this one is connected or on time.'),
      }),
      response: deviceHistory,
      async handle({ params, query, tenant }) {
        const client = clientOf(params.id, tenant);
        const survey = await devices.survey();
        const history = await survey.history(client);
        if (history !== undefined) {
          const fold = mayBeChanging(history, query.fold)
            ? await inTurn(() => survey.foldOf(client, fixedIds))
            : undefined;
          return ok(dated({ ...history, ...fold }));
        }
        const { missing, warnings = [] } = survey.coverage();
        const absent = `tenant ${quote(client.tenant)} has no connection of ${quote(client.clientId)} on record`;
        if (missing.length > 0) return refusal(503, `${absent}; but ${silenceOf(missing)}`);
        return refusal(404, warnings.length === 0 ? absent : `${absent}. ${warnings.join(' ')}`);
      },
    }),
    ...forgettingRoutes(devices, inTurn),
  ];
}

function forgettingRoutes(devices: Surveyed, inTurn: InTurn) {
  const forgetting = { method: 'DELETE', role: 'administrator', scope: 'tenant' } as const;
  return [
    route({
      ...forgetting,
      path: '/api/v1/devices/:id',
      summary: 'Forget the past connections of a device',
      params,
      response: z.object({
        wasKnown: z.boolean().describe('True if an answering node had a past connection.'),
        missing: missing.describe('These nodes forget the device when they answer again.'),
      }),
      async handle({ params, tenant }) {
        const client = clientOf(params.id, tenant);
        const survey = await devices.survey();
        const wasKnown = await survey.forget(client);
        return ok({ wasKnown, missing: survey.missing });
      },
    }),
    route({
      ...forgetting,
      path: '/api/v1/devices',
      summary: 'Forget the past connections of all devices whose ids begin with a prefix',
      query: z.object({ prefix: z.string().min(1).describe('The beginning of the client ids.') }),
      response: z.object({
        forgotten: z.int().describe('The devices of which an answering node had a past connection.'),
        missing: missing.describe('These nodes forget the devices when they answer again.'),
      }),
      handle({ query: { prefix }, tenant }) {
        checkText('the prefix', prefix);
        return inTurn(async () => {
          const survey = await devices.survey();
          const forgotten = await survey.forgetAll(tenantIn({ tenant }), prefix);
          return ok({ forgotten, missing: survey.missing });
        });
      },
    }),
  ];
}
