import { z } from 'zod';
import { Semaphore } from '../../auth/semaphore.js';
import { missing } from '../../base/data.js';
import { DEVICE_VIEWS, SILENT_SECONDS_DEFAULT } from '../../clients/device-views.js';
import { deviceHistory, deviceRanking } from '../../clients/devices.js';
import type { ClientKey } from '../../clients/scan.js';
import { whole } from '../../clients/schemas.js';
import { quote, silenceOf } from '../../clients/words.js';
import type { FeatureContext } from '../../control/control.js';
import { paging } from '../../control/paging.js';
import { ok, refusal } from '../../control/response.js';
import { route } from '../../control/route.js';
import { checkText } from '../clients/checks.js';
import { tenantIn } from '../clients/request-context.js';
import type { Devices } from './feature.js';

const VIEWING = { method: 'GET', role: 'viewer', scope: 'tenant' } as const;
/** A ranking holds slices of all threads of all nodes, so only a few run at a time. */
const RANKINGS_RUNNING_MAX = 2;
const RANKINGS_WAITING_MAX = 64;

const params = z.object({ id: z.string().describe('The client id, percent-encoded.') });

const rankingQuery = z.object({
  view: z.enum(DEVICE_VIEWS).default('gone'),
  prefix: z.string().optional().describe('The beginning of the client id.'),
  limit: paging.limit,
  silentSeconds: whole.default(SILENT_SECONDS_DEFAULT).describe('The threshold of `counts.silent`.'),
});

function clientOf(clientId: string, tenant: string | undefined): ClientKey {
  checkText('the client id', clientId);
  return { tenant: tenantIn({ tenant }), clientId };
}

export function deviceRoutes(devices: Pick<Devices, 'survey'>, context: Pick<FeatureContext, 'time'>) {
  const dated = <Report extends { readonly recordedSinceMs: number }>(report: Report): Report => {
    const { dates } = context.time;
    return { ...dates.within(report), recordedSinceMs: dates.dateOf(report.recordedSinceMs) };
  };
  const rankings = new Semaphore(RANKINGS_RUNNING_MAX, RANKINGS_WAITING_MAX);
  return [
    route({
      ...VIEWING,
      path: '/api/v1/devices',
      summary: 'Rank and count the devices that are gone, silent, reconnecting or loud',
      query: rankingQuery,
      response: deviceRanking,
      async handle({ query, tenant }) {
        checkText('the prefix', query.prefix);
        if (!(await rankings.enter())) return refusal(503, 'too many rankings are waiting; try again');
        try {
          return ok(dated(await (await devices.survey()).rank({ ...query, tenant })));
        } finally {
          rankings.leave();
        }
      },
    }),
    route({
      ...VIEWING,
      path: '/api/v1/devices/:id',
      summary: 'Get the state of a device and its last connections',
      params,
      response: deviceHistory,
      async handle({ params, tenant }) {
        const client = clientOf(params.id, tenant);
        const survey = await devices.survey();
        const history = await survey.history(client);
        if (history !== undefined) return ok(dated(history));
        const { missing, warnings = [] } = survey.coverage();
        const absent = `tenant ${quote(client.tenant)} has no connection of ${quote(client.clientId)} on record`;
        if (missing.length > 0) return refusal(503, `${absent}; but ${silenceOf(missing)}`);
        return refusal(404, warnings.length === 0 ? absent : `${absent}. ${warnings.join(' ')}`);
      },
    }),
    route({
      method: 'DELETE',
      role: 'administrator',
      scope: 'tenant',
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
  ];
}
