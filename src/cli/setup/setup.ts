/**
 * Exports the cluster's stored setup as a file, and applies such a file. Both use only the public API.
 *
 * | files | contents |
 * | --- | --- |
 * | setup.ts | the types that all kinds of settings share |
 * | tenants.ts, rules.ts, users.ts, definitions.ts, queues.ts, overdue.ts, archive.ts | each kind: its section of the file, and its calls |
 * | kinds.ts | the kinds in the order in which they are applied, and the schema of the file |
 * | document.ts | reads the YAML, and finds the line of each fault |
 * | variables.ts | the references to environment variables |
 * | export.ts, plan.ts, apply.ts | writes the file; finds the differences; makes them |
 *
 * Invariants
 * - Settings with the same meaning have the same `value`, in the file and in the cluster, so a second run changes nothing.
 * - Planning changes nothing. Each change names the version that the plan has seen.
 * - A change needs no other one to be complete, so a second run finishes an interrupted one.
 * - Neither the export nor the differences show a secret.
 */
import type { AdminPort } from '../../api/io/client.js';
import { withUnit } from '../../base/units.js';
import { quote } from '../../clients/words.js';
import { changedKeys } from '../../config/defaults.js';
import { ALL_TENANTS } from '../../plugin/login-name.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';

export type Fields = Readonly<Record<string, unknown>>;
/** The keys and indexes that lead to a value of the file. */
export type Path = readonly (string | number)[];

export interface Entry<Value> {
  /** Names the entry for people. No other entry of its kind has this title. */
  readonly title: string;
  /** It is `ALL_TENANTS` if the entry belongs to no single tenant. */
  readonly tenant: string;
  readonly value: Value;
}

export interface Stored<Value> extends Entry<Value> {
  readonly version: string;
  /** The reason why the API can neither show nor change the entry. It is then left out of the export, and never pruned. */
  readonly obstacle?: string | undefined;
}

export interface Wanted<Value> extends Entry<Value> {
  readonly path: Path;
}

export interface Context {
  readonly port: AdminPort;
  /** Limits the work to one tenant. */
  readonly tenant?: string | undefined;
  readonly force?: boolean | undefined;
  readonly prune?: boolean | undefined;
  readonly startBridges?: boolean | undefined;
}

export interface Change {
  readonly action: 'add' | 'change' | 'delete';
  readonly title: string;
  /** The lines that show the difference. */
  readonly details?: readonly string[];
  /** Describes the data or the protection that would be lost. The operator must confirm it. */
  readonly loss?: string | undefined;
  /** Makes the change, and returns the node's response. */
  make(): Promise<unknown>;
}

export type Difference = Omit<Change, 'action' | 'title'>;
type Awaitable<T> = T | Promise<T>;

/** The stored entries of one kind, with the functions that plan their changes. A function throws to refuse. */
export interface Present<Value, File> {
  readonly entries: readonly Stored<Value>[];
  /** Returns undefined if the stored entry already is as wanted. */
  compare(
    wanted: Wanted<Value>,
    stored: Stored<Value> | undefined,
    file: File,
  ): Awaitable<Difference | undefined>;
  /** Returns undefined if there is nothing to delete. `isInUse` says whether the file has other entries of the tenant. */
  prune?(stored: Stored<Value>, isInUse: boolean): Awaitable<(Difference & Partial<Change>) | undefined>;
}

/** One kind of settings. `File` has the sections that it reads, and `write` adds them to the sections of the earlier kinds. */
export interface Kind<Value, File> {
  read(context: Context): Promise<Present<Value, File>>;
  write(entries: readonly Entry<Value>[], earlier: Fields): Fields;
  wanted(file: File): readonly Wanted<Value>[];
  /** True if its changes must not run at the same time. */
  readonly isSerial?: boolean;
  /** The most entries that a cluster, and one of its tenants, can have. */
  readonly limits?: { readonly noun: string; readonly countMax: number; readonly tenantCountMax?: number };
}

/** The refusal of an entry of the file. */
export class EntryError extends Error {}

export const IN_CONFIGURATION = 'the configuration file of a node defines it';

/** Ends a title. */
export function ofTenant(tenant: string): string {
  if (tenant === ALL_TENANTS) return ' in all tenants';
  return tenant === DEFAULT_TENANT ? '' : ` in the tenant ${quote(tenant)}`;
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
