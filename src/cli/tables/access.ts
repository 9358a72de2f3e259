import { clean } from '../../control/finding.js';
import type { KeyRow } from '../../ops/access/key-routes.js';
import type { RuleRow, UserRow } from '../../ops/access/routes.js';
import type { Ban, BanTarget } from '../../records/bans.js';
import { alignedTable } from './table.js';

/** Formats API keys, bans, and the stored users and rules. */

/** Names are shown whole, because operators copy them into other commands. */
const CELL_MAX = 400;
const KIND_WORDS = { clientId: 'client', user: 'user', address: 'address' } as const;

export function keysText(keys: readonly KeyRow[]): string {
  if (keys.length === 0) return 'There are no keys. "shoalmq keys create NAME --role ROLE" makes one.';
  const rows = keys.map(({ name, role, tenant, createdAtMs, createdBy }) => [
    name,
    role,
    tenant ?? '(all)',
    createdAtMs === undefined ? '-' : timeText(createdAtMs),
    createdBy ?? 'admin.keysFile',
  ]);
  return table(['KEY', 'ROLE', 'TENANT', 'CREATED', 'BY'], rows);
}

export function usersText(users: readonly UserRow[]): string {
  if (users.length === 0) return 'There are no stored users. "shoalmq users set NAME" adds one.';
  const rows = users.map(({ name, tenant, scram, changedAtMs }) => [
    name,
    tenant,
    scram ? 'yes' : 'no',
    timeText(changedAtMs),
  ]);
  return table(['USER', 'TENANT', 'SCRAM', 'CHANGED'], rows);
}

export function rulesText(lists: readonly RuleRow[]): string {
  const rows = lists.flatMap(({ tenant, kind, name, rules }) =>
    rules.map(({ permission, action, topic = '', qos, retain }) => [
      tenant || '(all)',
      `${kind} ${name}`.trimEnd(),
      permission,
      action,
      topic,
      qos?.join(',') ?? 'any',
      String(retain ?? 'any'),
    ]),
  );
  if (rows.length === 0) return 'There are no stored rules. "shoalmq acl set --help" shows how to add some.';
  return table(['TENANT', 'FOR', 'PERMISSION', 'ACTION', 'TOPIC', 'QOS', 'RETAIN'], rows);
}

export function bansText(bans: readonly Ban[]): string {
  if (bans.length === 0) return 'Nobody is banned.';
  const rows = bans.map(({ kind, who, tenant, untilMs, by, reason }) => [
    KIND_WORDS[kind],
    who,
    tenant ?? '(all)',
    untilMs === undefined ? 'for good' : timeText(untilMs),
    by,
    reason,
  ]);
  return table(['KIND', 'WHO', 'TENANT', 'UNTIL', 'BY', 'REASON'], rows);
}

export function banText(ban: Ban): string {
  return `${targetText(ban)} is banned ${ban.untilMs === undefined ? 'for good' : `until ${timeText(ban.untilMs)}`}`;
}

export function targetText({ kind, who, tenant }: BanTarget): string {
  return clean(
    `the ${KIND_WORDS[kind]} ${who} in ${tenant === undefined ? 'all tenants' : `the tenant ${tenant}`}`,
  );
}

function table(head: readonly string[], rows: readonly string[][]): string {
  return alignedTable([head, ...rows], new Set(), CELL_MAX);
}

function timeText(ms: number): string {
  return new Date(ms).toISOString().replace(/\.\d+Z$/, 'Z');
}
