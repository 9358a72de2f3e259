/** Finds the differences between a file and the cluster, and every reason why the cluster would refuse one. */
import { ShoalError } from '../../base/errors.js';
import { quote } from '../../clients/words.js';
import { ALL_TENANTS } from '../../plugin/login-name.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import type { SetupDocument } from './document.js';
import { type AnyKind, kindsOf, type SetupFile, setupSchema } from './kinds.js';
import {
  type Change,
  type Context,
  EntryError,
  IN_CONFIGURATION,
  type Present,
  type Stored,
  type Wanted,
} from './setup.js';
import { TENANTS } from './tenants.js';

/** This many requests run at once, so that they share entries of the cluster's log. */
export const REQUESTS_MAX = 16;

/** Changes that may be made in any order, once those of the earlier stages are done. */
export interface Stage {
  readonly changes: readonly Change[];
  readonly isSerial?: boolean | undefined;
}

export interface Plan {
  readonly stages: readonly Stage[];
  /** The titles of the stored entries that the file lacks, and that stay. */
  readonly kept: readonly string[];
  /** The tenants that the file uses, although neither it nor the cluster has their settings. */
  readonly undeclaredTenants: readonly string[];
}

interface Part {
  readonly kind: AnyKind;
  readonly wanted: readonly Wanted<unknown>[];
  readonly present: Present<unknown, SetupFile>;
  /** The stored entries that the file lacks. */
  readonly surplus: readonly Stored<unknown>[];
}

/** Runs `work` for each item, with at most `limit` at a time, and returns the results in order. */
export async function mapLimited<Item, Result>(
  items: readonly Item[],
  limit: number,
  work: (item: Item) => Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = [];
  const remaining = items.entries();
  const workers = Array.from({ length: limit }, async () => {
    for (const [at, item] of remaining) results[at] = await work(item);
  });
  await Promise.all(workers);
  return results;
}

/** @throws ShoalError SHOAL_CONFIG_INVALID with the line of each fault. */
export async function planChanges(document: SetupDocument, options: Context): Promise<Plan> {
  const file = document.parse(setupSchema);
  const context = { ...options, tenant: options.tenant ?? file.onlyTenant };
  if (context.tenant !== (file.onlyTenant ?? context.tenant))
    document.addFault(['onlyTenant'], 'differs from --tenant');
  const kinds = kindsOf(file.users !== undefined);
  const wanted = kinds.map(kind => checkedEntries(kind, file, document));
  document.throwFaults();
  const parts = await Promise.all(kinds.map((kind, at) => readPart(kind, wanted[at]!, context)));
  if (file.onlyTenant === undefined) checkTenant(context.tenant, parts, document);
  const stages: Stage[] = [];
  for (const part of parts) stages.push(...(await updatesOf(part, file, document)));
  document.throwFaults();
  const used = new Set(parts.flatMap(part => part.wanted.map(({ tenant }) => tenant)));
  const declared = new Set([ALL_TENANTS, DEFAULT_TENANT, ...(file.tenants?.keys() ?? [])]);
  for (const { tenant } of parts.flatMap(({ present }) => present.entries)) declared.add(tenant);
  return {
    stages: [...stages, ...(context.prune ? await deletionsOf(parts, used) : [])].filter(
      ({ changes }) => changes.length > 0,
    ),
    kept: context.prune ? [] : parts.flatMap(({ surplus }) => surplus.map(({ title }) => title)),
    undeclaredTenants: [...used].filter(tenant => !declared.has(tenant)),
  };
}

/** A misspelt --tenant selects nothing, which would look like a cluster that matches the file. */
function checkTenant(tenant: string | undefined, parts: readonly Part[], document: SetupDocument): void {
  if (tenant === undefined || tenant === DEFAULT_TENANT) return;
  const entries = parts.flatMap(({ wanted, present }) => [...wanted, ...present.entries]);
  if (!entries.some(entry => entry.tenant === tenant))
    document.addFault([], `and the cluster have no settings of the tenant ${quote(tenant)}; check --tenant`);
}

function checkedEntries(kind: AnyKind, file: SetupFile, document: SetupDocument): readonly Wanted<unknown>[] {
  const entries = kind.wanted(file);
  const titles = new Set<string>();
  for (const { title, tenant, path } of entries) {
    if (titles.has(title)) document.addFault(path, `repeats the ${title}`);
    else if (tenant !== (file.onlyTenant ?? tenant))
      document.addFault(path, `does not belong to the tenant that onlyTenant names`);
    titles.add(title);
  }
  return entries;
}

async function readPart(kind: AnyKind, all: readonly Wanted<unknown>[], context: Context): Promise<Part> {
  const isInScope = ({ tenant }: { readonly tenant: string }) => tenant === (context.tenant ?? tenant);
  const present = await kind.read(context);
  const titles = new Set(all.map(({ title }) => title));
  const surplus = present.entries.filter(
    one => present.prune && isInScope(one) && !titles.has(one.title) && !one.obstacle,
  );
  return { kind, present, surplus, wanted: all.filter(isInScope) };
}

/** Additions come first, so that a permission which moves to another list is never missing. */
async function updatesOf(part: Part, file: SetupFile, document: SetupDocument): Promise<Stage[]> {
  const { kind, present, wanted } = part;
  const byTitle = new Map(present.entries.map(entry => [entry.title, entry]));
  checkLimits(
    part,
    wanted.filter(({ title }) => !byTitle.has(title)),
    document,
  );
  const changes = await mapLimited(
    wanted,
    kind.isSerial ? 1 : REQUESTS_MAX,
    async (entry): Promise<Change[]> => {
      const { title, path } = entry;
      const stored = byTitle.get(title);
      try {
        if (stored?.obstacle === IN_CONFIGURATION)
          throw new EntryError(`${IN_CONFIGURATION}; remove it from one of the files`);
        const difference = await present.compare(entry, stored, file);
        return difference === undefined
          ? []
          : [{ ...difference, title, action: stored === undefined ? 'add' : 'change' }];
      } catch (error) {
        const isRefusal = error instanceof ShoalError && error.code === 'SHOAL_ADMIN_REFUSED';
        if (!isRefusal && !(error instanceof EntryError)) throw error;
        const key = /^bridges\.[\w-]+\.(\w+)|takes no (\w+)/.exec(error.message)?.slice(1).find(Boolean);
        document.addFault(
          key === undefined ? path : [...path, key],
          error.message,
          `the ${title} is refused:`,
        );
        return [];
      }
    },
  );
  return ['add', 'change'].map(wantedAction => ({
    changes: changes.flat().filter(({ action }) => action === wantedAction),
    isSerial: kind.isSerial,
  }));
}

/** Deletions come last, so the stored entries and the added ones must fit together. */
function checkLimits(
  { kind, present }: Part,
  added: readonly Wanted<unknown>[],
  document: SetupDocument,
): void {
  if (kind.limits === undefined) return;
  const { noun, countMax, tenantCountMax = countMax } = kind.limits;
  const all: { readonly tenant: string }[] = present.entries.filter(
    ({ obstacle }) => obstacle !== IN_CONFIGURATION,
  );
  for (const entry of added) {
    const { tenant, path } = entry;
    if (all.push(entry) > countMax)
      return document.addFault(path, `exceeds the limit of ${countMax} ${noun} in a cluster`);
    if (all.filter(other => other.tenant === tenant).length > tenantCountMax)
      return document.addFault(
        path,
        `exceeds the limit of ${tenantCountMax} ${noun} in the tenant ${quote(tenant)}`,
      );
  }
}

/** The order is the reverse of that of additions. A tenant that is deleted takes its other entries with it. */
async function deletionsOf(parts: readonly Part[], used: ReadonlySet<string>): Promise<Stage[]> {
  const deleted = new Set<string>();
  const stages: Stage[] = [];
  for (const { kind, present, surplus } of parts) {
    const own = surplus.filter(({ tenant }) => !deleted.has(tenant));
    const changes = await mapLimited(own, REQUESTS_MAX, async (stored): Promise<Change[]> => {
      const difference = await present.prune!(stored, used.has(stored.tenant));
      if (difference === undefined) return [];
      const change = { title: stored.title, action: 'delete' as const, ...difference };
      if (kind === TENANTS && change.action === 'delete') deleted.add(stored.tenant);
      return [change];
    });
    stages.unshift({ changes: changes.flat(), isSerial: kind.isSerial });
  }
  return stages;
}
