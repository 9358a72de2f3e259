import { clean } from '../../../admin/control/finding.js';
import type { KeyRow } from '../../../admin/ops/access/key-routes.js';
import type { RuleRow, UserRow } from '../../../admin/ops/access/routes.js';
import type { Ban, BanTarget } from '../../../broker/records/bans.js';
import { type Columns, tableOf } from './table.js';

/** Formats API keys, bans, and the stored users and rules. */

/** Names are shown whole, because operators copy them into other commands. */
const CELL_MAX = 400;
const KIND_WORDS = { clientId: 'client', user: 'user', address: 'address' } as const;

export function keysText(keys: readonly KeyRow[]): string {
  if (keys.length === 0) return 'There are no keys. "shoalmq keys create NAME --role ROLE" makes one.';
  return table(keys, {
    KEY: ({ name }) => name,
    ROLE: ({ role }) => role,
    TENANT: ({ tenant }) => tenant ?? '(all)',
    CREATED: ({ createdAtMs }) => (createdAtMs === undefined ? undefined : timeText(createdAtMs)),
    BY: ({ createdBy }) => createdBy ?? 'admin.keysFile',
  });
}

export function usersText(users: readonly UserRow[]): string {
  if (users.length === 0) return 'There are no stored users. "shoalmq users set NAME" adds one.';
  return table(users, {
    USER: ({ name }) => name,
    TENANT: ({ tenant }) => tenant,
    SCRAM: ({ scram }) => (scram ? 'yes' : 'no'),
    CHANGED: ({ changedAtMs }) => timeText(changedAtMs),
  });
}

export function rulesText(lists: readonly RuleRow[]): string {
  const rows = lists.flatMap(list => list.rules.map(rule => ({ list, rule })));
  if (rows.length === 0) return 'There are no stored rules. "shoalmq acl set --help" shows how to add some.';
  return table(rows, {
    TENANT: ({ list }) => list.tenant || '(all)',
    FOR: ({ list }) => `${list.kind} ${list.name}`.trimEnd(),
    PERMISSION: ({ rule }) => rule.permission,
    ACTION: ({ rule }) => rule.action,
    TOPIC: ({ rule }) => rule.topic ?? '',
    QOS: ({ rule }) => rule.qos?.join(',') ?? 'any',
    RETAIN: ({ rule }) => String(rule.retain ?? 'any'),
  });
}

export function bansText(bans: readonly Ban[]): string {
  if (bans.length === 0) return 'Nobody is banned.';
  return table(bans, {
    KIND: ({ kind }) => KIND_WORDS[kind],
    WHO: ({ who }) => who,
    TENANT: ({ tenant }) => tenant ?? '(all)',
    UNTIL: ({ untilMs }) => (untilMs === undefined ? 'for good' : timeText(untilMs)),
    BY: ({ by }) => by,
    REASON: ({ reason }) => reason,
  });
}

export function banText(ban: Ban): string {
  return `${targetText(ban)} is banned ${ban.untilMs === undefined ? 'for good' : `until ${timeText(ban.untilMs)}`}`;
}

export function targetText({ kind, who, tenant }: BanTarget): string {
  return clean(
    `the ${KIND_WORDS[kind]} ${who} in ${tenant === undefined ? 'all tenants' : `the tenant ${tenant}`}`,
  );
}

function table<Row>(items: readonly Row[], columns: Columns<Row>): string {
  return tableOf(items, columns, CELL_MAX);
}

function timeText(ms: number): string {
  return new Date(ms).toISOString().replace(/\.\d+Z$/, 'Z');
}
