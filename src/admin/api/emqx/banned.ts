import { z } from 'zod';
import { type Ban, banIdPrefix } from '../../../broker/records/bans.js';
import { ok } from '../../control/response.js';
import { NO_CONTENT, route } from '../../control/route.js';
import { addBan, type BanSources, listBans, removeBan } from '../../ops/access/ban-commands.js';
import { banNote, banned } from '../../ops/access/ban-routes.js';
import { CHANGING, VIEWING } from '../../ops/route-kinds.js';
import { timeIn, timeText } from '../io/rfc3339.js';
import { pageOf, paging, slicePage } from './conventions.js';

/** EMQX's `clientid_re` and `username_re` are refused, because a regular expression could stall an mqtt thread. */
const KINDS = {
  clientid: 'clientId',
  username: 'user',
  peerhost: 'address',
  peerhost_net: 'address',
} as const;
const REMOVED_AT_ONCE = 16;

const as = z.enum(Object.keys(KINDS) as (keyof typeof KINDS)[]);
const target = z.object({ as, who: banned });
const row = z.object({
  as,
  who: z.string(),
  by: z.string(),
  reason: z.string(),
  at: z.string(),
  until: z.string(),
});
const text = z.string().optional();
const filters = z.object({
  clientid: text,
  username: text,
  peerhost: text,
  like_clientid: text,
  like_username: text,
  like_peerhost: text,
  like_peerhost_net: text,
});

type Row = z.infer<typeof row>;

export function emqxBanRoutes(sources: BanSources) {
  // A row has no tenant, so a request without one sees only the bans for all tenants.
  const bansOf = (tenant: string | undefined) => [...listBans(sources, banIdPrefix(tenant))];
  const all = { ...CHANGING, path: '/api/v5/banned' } as const;
  return [
    route({
      ...all,
      ...VIEWING,
      summary: 'List bans, as EMQX does',
      query: filters.extend(paging),
      response: pageOf(row),
      handle: ({ query: { page, limit, ...query }, tenant }) =>
        ok(
          slicePage(
            { page, limit },
            bansOf(tenant)
              .map(rowOf)
              .filter(one => matches(one, query)),
          ),
        ),
    }),
    route({
      ...all,
      method: 'POST',
      summary: 'Add a ban, as EMQX does',
      body: target.extend({
        by: banNote.optional(),
        reason: banNote.default(''),
        at: timeIn(1_000).optional(),
        until: z.union([z.literal('infinity'), timeIn(1_000)]).default('infinity'),
      }),
      response: row,
      handle: async ({ body, tenant, caller }) => {
        const { who, reason, by = caller!.name, at: atMs = Math.round(sources.env.clock.wallMs()) } = body;
        const untilMs = body.until === 'infinity' ? undefined : body.until;
        const added = await addBan(sources, { kind: KINDS[body.as], who, tenant, reason, by, atMs, untilMs });
        return 'error' in added.body ? { status: 400, body: added.body } : ok(rowOf(added.body));
      },
    }),
    route({
      ...all,
      method: 'DELETE',
      summary: 'Remove all bans, as EMQX does',
      handle: async ({ tenant }) => {
        const bans = bansOf(tenant);
        while (bans.length > 0)
          await Promise.all(bans.splice(0, REMOVED_AT_ONCE).map(ban => removeBan(sources, ban)));
        return NO_CONTENT;
      },
    }),
    route({
      ...CHANGING,
      method: 'DELETE',
      path: '/api/v5/banned/:as/:who',
      summary: 'Remove a ban, as EMQX does',
      params: target,
      handle: async ({ params, tenant }) =>
        (await removeBan(sources, { kind: KINDS[params.as], who: params.who, tenant })) ?? NO_CONTENT,
    }),
  ];
}

function rowOf({ kind, who, by, reason, atMs, untilMs }: Ban): Row {
  const names = {
    clientId: 'clientid',
    user: 'username',
    address: who.includes('/') ? 'peerhost_net' : 'peerhost',
  } as const;
  const until = untilMs === undefined ? 'infinity' : timeText(untilMs);
  return { as: names[kind], who, by, reason, at: timeText(atMs), until };
}

function matches(ban: Row, query: z.infer<typeof filters>): boolean {
  return Object.entries(query).every(([name, value]) => {
    if (value === undefined) return true;
    return name === `like_${ban.as}` ? ban.who.includes(value) : name === ban.as && ban.who === value;
  });
}
