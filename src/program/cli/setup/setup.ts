/**
 * Exports the cluster's stored setup as a file, and applies such a file. The node knows the kinds of settings, compares them and
 * computes the consequences (ops/setup/routes.ts). These files know only how a file spells them.
 *
 * | files | contents |
 * | --- | --- |
 * | setup.ts | the types that all kinds of settings share |
 * | tenants.ts, rules.ts, users.ts, definitions.ts, queues.ts, overdue.ts, archive.ts | each kind's section of the file |
 * | kinds.ts | the kinds in the order in which they are applied, and the schema of the file |
 * | document.ts | reads the YAML, and finds the line of each fault |
 * | export.ts, plan.ts, apply.ts | writes the file; finds the differences; makes them |
 *
 * Invariants
 * - One run changes the cluster at a time. It holds a lock from before its plan until its end.
 * - Planning changes nothing. Each change names the version that the plan has seen.
 * - A change needs no other one to be complete, so a second run finishes an interrupted one.
 * - Neither the export nor the differences show a secret.
 */
import type { ItemOf } from '../../../admin/api/calls.js';
import { type AdminPort, callPages } from '../../../admin/api/io/client.js';
import type { Key } from '../../../admin/control/setting.js';
import { changedKeys } from '../../../broker/config/defaults.js';
import { withUnit } from '../../../common/base/units.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';

export type Fields = Readonly<Record<string, unknown>>;
/** The keys and indexes that lead to a value of the file. */
export type Path = readonly (string | number)[];

export interface Entry extends Key {
  readonly value: Fields;
}

export type Stored = ItemOf<'GET /api/v1/setup/:kind'>;

export interface Wanted extends Entry {
  readonly path: Path;
}

export interface Context {
  readonly port: AdminPort;
  /** Limits the work to one tenant. */
  readonly tenant?: string | undefined;
  readonly prune?: boolean | undefined;
  readonly startBridges?: boolean | undefined;
}

type Awaitable<T> = T | Promise<T>;

/** One kind of settings in the file. `File` has the sections that it reads. */
export interface Kind<File> {
  /** The name of the kind in the API. */
  readonly name: string;
  readonly section: keyof File;
  wanted(file: File, stored: readonly Stored[]): readonly Wanted[];
  /** Adds sections to those of the earlier kinds. `stored` also has the settings for all tenants. */
  write(entries: readonly Entry[], earlier: Fields, stored: readonly Stored[]): Fields;
  /** Returns the value for the API, if it is not that of the file. Undefined means that the stored setting is as wanted. */
  valueFor?(wanted: Wanted, stored: Stored | undefined, context: Context): Awaitable<Fields | undefined>;
  /** Names an addition that needs no check. Its value is then computed only when it is made. */
  titleOfNew?(key: Key): string;
  /** Returns the value that marks an equal setting as the file's, unless it has that mark. */
  adopted?(stored: Stored): Fields | undefined;
  /**
   * Says what `--prune` does. `isInUse` is true if the file has other settings of the tenant. By default it deletes. A foreign
   * setting is kept, and the operator is told so.
   */
  pruning?(stored: Stored, isInUse: boolean): 'delete' | 'reset' | 'keep' | 'foreign';
  /** Returns the lines that show a difference. By default there is one for each key. */
  details?(
    before: Fields | undefined,
    after: Fields | undefined,
    changedKeys: readonly string[],
  ): readonly string[];
  /** True if its changes must not run at the same time. */
  readonly isSerial?: boolean;
  /** True if the consequences of a change depend on the other changes, so that only the whole plan can be checked. */
  readonly isInterdependent?: boolean;
}

/** A denial of unmatched topics for all tenants bears on each one, so that kind is read whole. */
export async function readStored(
  { port, tenant }: Context,
  { name: kind }: { readonly name: string },
): Promise<readonly Stored[]> {
  return (
    await callPages(port, 'GET /api/v1/setup/:kind', {
      kind,
      tenant: kind === 'unmatched' ? undefined : tenant,
    })
  ).items;
}

/** Returns the keys that name a tenant in the file. */
export function tenantKeys(tenant: string): Fields {
  if (tenant === ALL_TENANTS) return { allTenants: true };
  return tenant === DEFAULT_TENANT ? {} : { tenant };
}

export function compareTexts(one: string, other: string): number {
  return one < other ? -1 : Number(one > other);
}

/** Returns a line for each key whose value differs. */
export function detailsOf(
  before: Fields,
  after: Fields,
  keys: readonly string[] = changedKeys(before, after),
): string[] {
  const shown = (value: unknown) =>
    typeof value === 'string' && !value.includes('\n') ? value : JSON.stringify(value, withUnit);
  return keys.map(key => {
    const [old, next] = [before, after].map(fields => shown(withUnit(key, fields[key])));
    if (old === undefined) return `${key}: ${next}`;
    return old === next ? `${key}: a secret changes` : `${key}: ${old} -> ${next ?? '(default)'}`;
  });
}
