/** Finds the differences between a file and the cluster, with their consequences, and every reason why one would be refused. */

import pMap from 'p-map';
import { call } from '../../../admin/api/io/client.js';
import type { Consequence } from '../../../admin/control/consequences.js';
import { list } from '../../../admin/control/finding.js';
import type { Key } from '../../../admin/control/setting.js';
import { counted, quote } from '../../../common/clients/words.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { BRIDGES } from './definitions.js';
import type { SetupDocument } from './document.js';
import { type AnyKind, kindsOf, type SetupFile } from './kinds.js';
import { UNMATCHED_TOPICS } from './rules.js';
import { type Context, detailsOf, type Fields, readStored, type Stored, type Wanted } from './setup.js';
import { TENANTS } from './tenants.js';

/** This many requests run at once, so that they share entries of the cluster's log. */
export const REQUESTS_MAX = 16;
/** The node counts the data of each tenant and queue that would be deleted. */
const CHECK_WAIT_MS = 600_000;

export interface Change {
  readonly kind: AnyKind;
  readonly action: 'add' | 'change' | 'delete';
  /** The entry of the file. It is absent if the setting is pruned. */
  readonly wanted?: Wanted;
  readonly stored?: Stored | undefined;
  /** The value for the API. It is absent for a deletion, and for an addition that needs no check. */
  readonly value?: Fields;
  title: string;
  /** The version that the node has compared. */
  version?: string | undefined;
  /** The new value as the node shows it, and the lines that show the difference. */
  after?: Fields | undefined;
  details?: readonly string[];
}

export interface Plan {
  /** The changes of a stage may be made in any order, once those of the earlier stages are done. */
  readonly stages: readonly (readonly Change[])[];
  /** These only mark equal settings as the file's, so they are no differences. */
  readonly adoptions: readonly Change[];
  readonly consequences: readonly (Consequence & { readonly subject: string })[];
  readonly warnings: readonly string[];
  /** The stored settings that the file lacks and that `--prune` would change, and whether the file has their section. */
  readonly kept: readonly { readonly title: string; readonly hasSection: boolean }[];
}

interface Part {
  readonly kind: AnyKind;
  readonly wanted: readonly Wanted[];
  readonly stored: readonly Stored[];
}

export function keyOf({ wanted, stored }: Pick<Change, 'wanted' | 'stored'>): Key {
  const { tenant, name } = (wanted ?? stored)!;
  return { tenant, name };
}

/** A bridge keeps its name when it moves to another tenant, which the node then refuses. */
function idOf(kind: AnyKind, { tenant, name }: Key): string {
  return kind === BRIDGES ? name : `${tenant}\0${name}`;
}

/** @throws ShoalError SHOAL_CONFIG_INVALID with the line of each fault. */
export async function planChanges(document: SetupDocument, file: SetupFile, options: Context): Promise<Plan> {
  const context = { ...options, tenant: options.tenant ?? file.onlyTenant };
  if (context.tenant !== (file.onlyTenant ?? context.tenant))
    document.addFault(['onlyTenant'], 'differs from --tenant');
  const parts = await Promise.all(
    kindsOf(file.users !== undefined).map(kind => readPart(kind, file, document, context)),
  );
  if (file.onlyTenant === undefined) checkTenant(context.tenant, parts, document);
  checkExceptions(parts.find(({ kind }) => kind === UNMATCHED_TOPICS)!, document);
  document.throwFaults();
  const used = new Set(parts.flatMap(part => part.wanted.map(({ tenant }) => tenant)));
  const stages: Change[][] = [];
  for (const part of parts) stages.push(...(await updatesOf(part, context)));
  const { surplus, foreign } = surplusOf(parts, used, context.prune);
  if (context.prune) stages.push(...surplus.toReversed());
  const { consequences, warnings } = await check(stages.flat(), document, context);
  const changed = stages
    .map(stage => stage.filter(({ details }) => details))
    .filter(stage => stage.length > 0);
  return {
    stages: changed,
    adoptions: adoptionsOf(parts, changed.flat()),
    consequences,
    warnings: [
      ...warnings,
      ...undeclaredTenants(parts, used, file),
      ...renamedBridges(changed.flat()),
      ...(context.prune ? foreignWarnings(foreign) : []),
    ],
    kept: (context.prune ? [] : surplus.flat()).map(({ title, kind }) => ({
      title,
      hasSection: file[kind.section] !== undefined,
    })),
  };
}

async function readPart(
  kind: AnyKind,
  file: SetupFile,
  document: SetupDocument,
  context: Context,
): Promise<Part> {
  const isInScope = ({ tenant }: Key) => tenant === (context.tenant ?? tenant);
  const stored = await readStored(context, kind);
  const wanted = kind.wanted(file, stored);
  const ids = new Set<string>();
  for (const one of wanted) {
    if (ids.has(idOf(kind, one))) document.addFault(one.path, 'repeats an earlier entry');
    else if (one.tenant !== (file.onlyTenant ?? one.tenant))
      document.addFault(one.path, 'does not belong to the tenant that onlyTenant names');
    ids.add(idOf(kind, one));
  }
  return { kind, wanted: wanted.filter(isInScope), stored: stored.filter(isInScope) };
}

/** A misspelt --tenant selects nothing, which would look like a cluster that matches the file. */
function checkTenant(tenant: string | undefined, parts: readonly Part[], document: SetupDocument): void {
  if (
    tenant !== undefined &&
    tenant !== DEFAULT_TENANT &&
    parts.every(({ wanted, stored }) => wanted.length + stored.length === 0)
  )
    document.addFault([], `and the cluster have no settings of the tenant ${quote(tenant)}; check --tenant`);
}

function checkExceptions({ wanted }: Part, document: SetupDocument): void {
  if (!wanted.some(({ tenant, value }) => tenant === ALL_TENANTS && value.deny)) return;
  for (const { path } of wanted.filter(({ value }) => !value.deny))
    document.addFault(path, 'is refused: all tenants deny unmatched topics, so none can be an exception');
}

/** Additions come first, so that a permission which moves to another list is never missing. */
async function updatesOf(
  { kind, wanted: all, stored: present }: Part,
  context: Context,
): Promise<Change[][]> {
  const byId = new Map(present.map(one => [idOf(kind, one), one]));
  const stages: [Change[], Change[]] = [[], []];
  const values = await pMap(
    all.filter(one => byId.has(idOf(kind, one)) || !kind.titleOfNew),
    async wanted => {
      const stored = byId.get(idOf(kind, wanted));
      return {
        wanted,
        stored,
        value: kind.valueFor ? await kind.valueFor(wanted, stored, context) : wanted.value,
      };
    },
    { concurrency: REQUESTS_MAX },
  );
  for (const { wanted, stored, value } of values)
    if (value)
      stages[stored ? 1 : 0].push({
        kind,
        action: stored ? 'change' : 'add',
        wanted,
        stored,
        value,
        title: '',
      });
  for (const wanted of kind.titleOfNew ? all : [])
    if (!byId.has(idOf(kind, wanted)))
      stages[0].push({ kind, action: 'add', wanted, title: kind.titleOfNew!(wanted), details: [] });
  return stages;
}

/** Returns what `--prune` would do, by kind. A tenant that is deleted takes its other settings with it. */
function surplusOf(parts: readonly Part[], used: ReadonlySet<string>, isPruned = false) {
  const deleted = new Set<string>();
  const foreign: string[] = [];
  const surplus = parts.map(({ kind, wanted, stored: all }) => {
    const ids = new Set(wanted.map(one => idOf(kind, one)));
    return all.flatMap((stored): Change[] => {
      const { tenant, title, value, isInFile } = stored;
      if (ids.has(idOf(kind, stored)) || deleted.has(tenant) || isInFile || value === undefined) return [];
      const pruning = kind.pruning?.(stored, used.has(tenant)) ?? 'delete';
      if (pruning === 'foreign') foreign.push(title);
      if (pruning === 'reset' && Object.keys(value).length > 0)
        return [{ kind, action: 'change', stored, title, value: {} }];
      if (pruning !== 'delete') return [];
      if (kind === TENANTS && isPruned) deleted.add(tenant);
      return [{ kind, action: 'delete', stored, title }];
    });
  });
  return { surplus, foreign };
}

function foreignWarnings(titles: readonly string[]): string[] {
  const users = `${counted(titles.length, 'stored user')} that no applied file has listed: ${list(titles)}`;
  return titles.length === 0
    ? []
    : [`--prune keeps ${users}. To delete one, run "shoalmq users delete NAME".`];
}

function adoptionsOf(parts: readonly Part[], changes: readonly Change[]): Change[] {
  const changed = new Set(changes.map(({ stored }) => stored));
  return parts.flatMap(({ kind, wanted, stored: all }) => {
    if (kind.adopted === undefined) return [];
    const ids = new Set(wanted.map(one => idOf(kind, one)));
    return all.flatMap((stored): Change[] => {
      const value = ids.has(idOf(kind, stored)) && !changed.has(stored) && kind.adopted!(stored);
      return value ? [{ kind, action: 'change', stored, title: stored.title, value }] : [];
    });
  });
}

/** Lets the node compare the values. Only the changes that make a difference get details. */
async function check(all: readonly Change[], document: SetupDocument, { port }: Context) {
  const asked = all.filter(({ details }) => details === undefined);
  const changes = asked.map(one => ({ kind: one.kind.name, key: keyOf(one), value: one.value }));
  const result = await call({ ...port, waitMs: CHECK_WAIT_MS }, 'POST /api/v1/setup/check', {
    body: { changes },
  });
  for (const [at, { title, error, changedKeys, after, version }] of result.differences.entries()) {
    const change = asked[at]!;
    const { kind, wanted: { path = [] } = {}, stored } = change;
    const key = /^bridges\.[\w-]+\.(\w+)|takes no (\w+)/
      .exec(error ?? '')
      ?.slice(1)
      .find(Boolean);
    if (error !== undefined)
      document.addFault(key === undefined ? path : [...path, key], error, `the ${title} is refused:`);
    if (changedKeys === undefined) continue;
    const plain = () => (change.action === 'delete' ? [] : detailsOf(stored?.value ?? {}, after ?? {}));
    Object.assign(change, {
      title,
      after,
      version,
      details: kind.details?.(stored?.value, after, changedKeys) ?? plain(),
    });
  }
  document.throwFaults();
  return result;
}

function undeclaredTenants(parts: readonly Part[], used: ReadonlySet<string>, file: SetupFile): string[] {
  const declared = new Set([ALL_TENANTS, DEFAULT_TENANT, ...(file.tenants?.keys() ?? [])]);
  for (const { stored } of parts) for (const { tenant } of stored) declared.add(tenant);
  const names = [...used.difference(declared)].map(quote);
  return names.length === 0
    ? []
    : [`These tenants are not in the section "tenants", and have no stored settings so far: ${list(names)}.`];
}

function renamedBridges(changes: readonly Change[]): string[] {
  const bridges = changes.filter(({ kind }) => kind === BRIDGES);
  return bridges.flatMap(({ action, title, stored }) => {
    const added =
      action === 'delete' &&
      bridges.find(one => one.action === 'add' && String(one.after!.url) === String(stored!.value!.url));
    if (!added) return [];
    const pause = added.after!.paused ? ', and is paused' : '';
    return `The ${added.title} has the target of the deleted ${title}. It does not take over its backlog${pause}.`;
  });
}
