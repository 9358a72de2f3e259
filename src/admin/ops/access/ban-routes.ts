import { z } from 'zod';
import { BAN_KINDS, type Ban, banId, banIdPrefix } from '../../../broker/records/bans.js';
import { model } from '../../../common/base/data.js';
import { pageOf, paging, readPage } from '../../control/paging.js';
import { ok } from '../../control/response.js';
import { NO_CONTENT, route } from '../../control/route.js';
import { CHANGING, VIEWING } from '../route-kinds.js';
import { addBan, type BanSources, listBans, removeBan } from './ban-commands.js';

const SECONDS_MAX = 100 * 365 * 86_400;

export const banned = z.string().min(1).max(400);
export const banNote = z.string().max(256);

const target = z.object({
  kind: z.enum(BAN_KINDS),
  who: banned.describe('A client id, a user name, an IP address or a range such as 10.0.0.0/8.'),
});

const ban = model('Ban', {
  ...target.shape,
  tenant: z.string().optional().describe('The ban applies to all tenants if this is absent.'),
  reason: z.string(),
  by: z.string(),
  atMs: z.number(),
  untilMs: z.number().optional().describe('The ban is permanent if this is absent.'),
});

/** Returns the routes for bans. A request that names no tenant concerns all tenants. */
export function banRoutes(sources: BanSources) {
  return [
    route({
      ...VIEWING,
      path: '/api/v1/bans',
      summary: 'List the bans that are in force',
      query: z.object(paging),
      response: pageOf(ban),
      handle: ({ tenant, query, caller }) => {
        // The bans for all tenants apply too, but they may name the clients of others, so a tenant's key sees none.
        const forAll = caller?.tenant === undefined ? [banIdPrefix()] : [];
        const prefixes = tenant === undefined ? [''] : [...forAll, banIdPrefix(tenant)];
        function* bansAfter(id: string): Iterable<Ban> {
          for (const prefix of prefixes) yield* listBans(sources, prefix, id);
        }
        return ok(readPage(query, bansAfter, banId));
      },
    }),
    route({
      ...CHANGING,
      path: '/api/v1/bans',
      summary: 'Ban a client id, a user or a range of addresses',
      body: z.strictObject({
        ...target.shape,
        seconds: z
          .int()
          .min(1)
          .max(SECONDS_MAX)
          .optional()
          .describe('The ban is permanent if this is absent.'),
        reason: banNote.default(''),
      }),
      response: ban,
      handle: ({ body: { seconds, ...body }, tenant, caller }) => {
        const atMs = Math.round(sources.env.clock.wallMs());
        const untilMs = seconds === undefined ? undefined : atMs + seconds * 1_000;
        return addBan(sources, { ...body, tenant, by: caller!.name, atMs, untilMs });
      },
    }),
    route({
      ...CHANGING,
      method: 'DELETE',
      path: '/api/v1/bans/:kind/:who',
      summary: 'Remove a ban',
      params: target,
      handle: async ({ params, tenant }) => (await removeBan(sources, { ...params, tenant })) ?? NO_CONTENT,
    }),
  ];
}
