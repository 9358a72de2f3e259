/**
 * Defines a kind of stored settings, and makes its changes. The documented routes (setting-route.ts) and those of `export` and
 * `apply` (ops/setup/routes.ts) derive from a definition, so every change takes the same steps:
 *
 * 1. `plan` refuses what the configuration file defines, and builds the new record.
 * 2. The limits are checked.
 * 3. `effectsOf` computes the consequences. A dry run ends here, and so does a change without consent.
 * 4. The record is stored if it is still the one on which the steps above were based. Otherwise they are repeated.
 *
 * Invariants
 * - Nothing is stored if a forecast throws. A forecast that lacks a node's answer says so in an effect.
 * - A forecast changes nothing, and its texts have no secret.
 */

import pMap from 'p-map';
import type { z } from 'zod';
import { changedKeys } from '../../broker/config/defaults.js';
import {
  prefixOf,
  type RecordKind,
  type Records,
  RecordsError,
  readRecord,
} from '../../broker/records/records.js';
import { requireVersion } from '../../broker/records/versions.js';
import { quote } from '../../common/clients/words.js';
import { ALL_TENANTS } from '../../common/plugin/login-name.js';
import { DEFAULT_TENANT } from '../../common/plugin/plugin.js';
import { isAccepted } from './consent.js';
import { type Consequence, consequencesOf, type Effect, type Forecast } from './consequences.js';

type Awaitable<T> = T | Promise<T>;
export type Fields = Readonly<Record<string, unknown>>;

/** Names one setting of a kind. The tenant is `ALL_TENANTS` if it belongs to none, and the name is empty if a tenant has only one. */
export interface Key {
  readonly tenant: string;
  readonly name: string;
}

export interface Setting<Stored = unknown, Value = unknown> {
  readonly records: Records;
  /** The record also defines the version. Its name is that of the kind. */
  readonly record: RecordKind<Stored>;
  /** A plural noun, such as `queues`. */
  readonly noun: string;
  /** Counts a record in these nouns, if it is not one. */
  sizeOf?(stored: Stored): number;
  /** The value that `apply` sends. */
  readonly schema: z.ZodType<Value>;
  /** True if a setting may belong to no single tenant. */
  readonly takesAllTenants?: boolean;
  readonly limits?: { readonly countMax: number; readonly tenantCountMax?: number };
  /** The ids of a tenant's records begin with the id for an empty name. */
  idOf(key: Key): string;
  keyOf(stored: Stored, id: string): Key;
  /** Names a setting for people, as in "queue crew". */
  titleOf(key: Key): string;
  /** Returns the value without its defaults, so that equal meanings give equal results. It is undefined if there is none. */
  exported(stored: Stored, key: Key): Fields | undefined;
  /** Hides the secrets of an exported value. A kind that has it lists its unreadable records too. */
  withoutSecrets?(value: Fields): Fields;
  /** Says why a record cannot be exported. */
  problemOf?(stored: Stored | undefined, id: string): string | undefined;
  /** Returns a function that gives the refusal for a setting of the configuration file, which wins over a stored one. */
  configured?(tenant?: string): Awaitable<(key: Key) => string | undefined>;
  /** Says why the settings of this kind have no effect with the present sources of logins and rights. */
  unusedWarning?(): string | undefined;
  /** Returns the record for a value, or `before` to change nothing. @throws RecordsError to refuse it. */
  resolve(value: Value, draft: Draft<Stored>): Awaitable<Stored | undefined>;
  /** Returns the record that a deletion leaves behind. */
  remains?(draft: Draft<Stored>): Stored;
  /**
   * Returns the effects of changes that are made together. Kinds that have the same function get one call. Unless `isThorough`,
   * only the effects that delete data or need force are wanted.
   */
  forecast?(changes: readonly Change<Stored>[], isThorough: boolean): Promise<readonly Effect[]>;
  /** Runs before the record is stored. */
  prepare?(change: Change<Stored>): Awaitable<unknown>;
  /** Waits until the change is in force, and deletes the data that goes with it. Its result joins the response. */
  finish?(change: Change<Stored>): Promise<object | undefined>;
}

/** The same object becomes the change, so a definition can keep its notes on it in a WeakMap. */
export interface Draft<Stored> extends Key {
  readonly before: Stored | undefined;
  /** The text of that record. It may be defined although the record is unreadable. */
  readonly text: string | undefined;
  /** Any step may add to them. */
  readonly warnings: string[];
}

export interface Change<Stored = unknown> extends Draft<Stored> {
  readonly setting: Setting<Stored>;
  readonly title: string;
  readonly after: Stored | undefined;
  readonly isDeletion: boolean;
}

/** The change that somebody asks for. A wish without `valueFor` is a deletion. */
export interface Wish extends Key {
  readonly setting: Setting;
  readonly valueFor?: ((before: never) => unknown) | undefined;
}

export function wish<Stored, Value>(
  setting: Setting<Stored, Value>,
  { tenant, name }: Key,
  valueFor?: (before: Stored | undefined) => Awaitable<NoInfer<Value>>,
): Wish {
  return { setting: setting as Setting, tenant, name, valueFor };
}

export interface Conditions {
  /** The version of the first setting. */
  readonly ifMatch?: string | undefined;
  readonly dryRun?: boolean | undefined;
  /** The ids of the consequences that the caller has seen. Without it, a request accepts what it says in so many words. */
  readonly accept?: readonly string[] | undefined;
  readonly force?: boolean | undefined;
  /** True if a later change may put this kind to use, so that the caller asks for `unusedWarning` at the end. */
  readonly isPartOfSetup?: boolean;
}

export class LimitError extends RecordsError {}

export class ConsentError extends Error {
  readonly consequences: readonly Consequence[];

  constructor(consequences: readonly Consequence[]) {
    const texts = consequences.map(({ text }) => text).join(' ');
    super(`nothing was changed, because that needs consent. ${texts} To accept that, send "force": true`);
    this.consequences = consequences;
  }
}

/** Ends a title. */
export function ofTenant(tenant: string): string {
  if (tenant === ALL_TENANTS) return ' in all tenants';
  return tenant === DEFAULT_TENANT ? '' : ` in the tenant ${quote(tenant)}`;
}

const FORECASTS_AT_ONCE = 8;

/** Makes the forecast of a kind whose changes do not depend on each other. */
export function eachAlone<Stored>(
  forecast: (change: Change<Stored>, isThorough: boolean) => Promise<readonly Effect[]>,
): NonNullable<Setting<Stored>['forecast']> {
  return async (changes, isThorough) =>
    (await pMap(changes, one => forecast(one, isThorough), { concurrency: FORECASTS_AT_ONCE })).flat();
}

export function recordKeyOf({ setting, ...key }: Wish): string {
  return prefixOf(setting.record) + setting.idOf(key);
}

/** Yields the stored settings of one tenant or of all, after the record with the key `after`. */
export function* storedOf<Stored>(setting: Setting<Stored>, tenant?: string, after = '') {
  const { records, record } = setting;
  const prefix = prefixOf(record);
  const own = tenant === undefined ? '' : setting.idOf({ tenant, name: '' });
  for (const recordKey of records.keys(prefix + own, after)) {
    const id = recordKey.slice(prefix.length);
    const stored = records.get(record, id);
    const problem = setting.problemOf?.(stored, id);
    if (stored === undefined && problem === undefined) continue;
    const key = stored === undefined ? { tenant: ALL_TENANTS, name: id } : setting.keyOf(stored, id);
    if (key.tenant === (tenant ?? key.tenant)) yield { ...key, recordKey, stored, problem };
  }
}

/** Builds a change on the record with this text. A stored setting that the file hides can only be deleted. */
export async function plan(one: Wish, text: string | undefined, inFile: string | undefined): Promise<Change> {
  const { setting, tenant, name, valueFor } = one;
  if (inFile !== undefined && (valueFor !== undefined || text === undefined))
    throw new RecordsError('conflict', inFile);
  const draft = { tenant, name, text, before: readRecord(setting.record, text), warnings: [] };
  const after = valueFor
    ? await setting.resolve(await valueFor(draft.before as never), draft)
    : setting.remains?.(draft);
  return Object.assign(draft, { setting, title: setting.titleOf(one), after, isDeletion: !valueFor });
}

/** Returns a function that counts each addition, and throws a LimitError for one too many. */
export function limiter(): (change: Change) => void {
  const all = new Map<Setting, string[]>();
  return ({ setting, tenant, text, after }) => {
    if (setting.limits === undefined || text !== undefined || after === undefined) return;
    const { countMax, tenantCountMax = countMax } = setting.limits;
    const tenants = all.getOrInsertComputed(setting, () => Array.from(storedOf(setting), one => one.tenant));
    if (tenants.length < countMax && tenants.filter(one => one === tenant).length < tenantCountMax)
      return void tenants.push(tenant);
    const ofCluster = `a cluster has at most ${countMax} ${setting.noun}`;
    const ofOne = tenantCountMax < countMax ? `, and a tenant ${tenantCountMax}` : '';
    throw new LimitError('invalid', `${ofCluster}${ofOne}; delete some first`);
  };
}

export async function effectsOf(changes: readonly Change[], isThorough: boolean): Promise<Effect[]> {
  const groups = Map.groupBy(changes, ({ setting }) => setting.forecast);
  const effects = Array.from(
    groups,
    async ([forecast, group]) => (await forecast?.(group, isThorough)) ?? [],
  );
  return (await Promise.all(effects)).flat();
}

export interface Outcome<Stored = unknown> extends Change<Stored> {
  /** The forecast of a dry run, or else the result of `finish`. It has the warnings. */
  readonly fields: Forecast;
  readonly isDryRun: boolean;
  readonly changeCount: number;
}

/** Makes changes in their order, and returns the first. @throws RecordsError, VersionConflict or ConsentError. */
export async function change(wishes: readonly Wish[], conditions: Conditions = {}): Promise<Outcome> {
  const { ifMatch, dryRun: isDryRun = false } = conditions;
  const changes: Change[] = [];
  for (const one of wishes) {
    const { records, record } = one.setting;
    const inFile = (await one.setting.configured?.(one.tenant))?.(one);
    const text = await records.authority.read(recordKeyOf(one));
    if (changes.length === 0) requireVersion(record, readRecord(record, text), ifMatch);
    changes.push(await plan(one, text, inFile));
  }
  changes.forEach(limiter());
  let fields: object = isDryRun ? await dryRunOf(changes) : await requireConsent(changes, conditions);
  for (const one of isDryRun ? [] : changes) {
    if (!(await store(one)) && one === changes[0]) return change(wishes, conditions);
    fields = { ...fields, ...(await one.setting.finish?.(one)) };
  }
  const unused = changes.flatMap(({ setting, after }) =>
    after === undefined ? [] : (setting.unusedWarning?.() ?? []),
  );
  const warnings = [
    ...new Set([...(conditions.isPartOfSetup ? [] : unused), ...changes.flatMap(one => one.warnings)]),
  ];
  return {
    ...changes[0]!,
    isDryRun,
    changeCount: changes.length,
    fields: { ...fields, ...(warnings.length > 0 && { warnings }) },
  };
}

async function dryRunOf(changes: readonly Change[]): Promise<Forecast> {
  const effects = await effectsOf(changes, true);
  const { setting, isDeletion, text, before } = changes[0]!;
  const counts = effects.flatMap(({ kind, what, count }) =>
    kind === 'deletes' && count !== undefined ? [[what, count]] : [],
  );
  const own = isDeletion && {
    [setting.noun]: (before && setting.sizeOf?.(before)) ?? Number(text !== undefined),
  };
  return { consequences: consequencesOf(effects), wouldDelete: { ...own, ...Object.fromEntries(counts) } };
}

/** A request without `accept` may delete what it names, but deletes nothing as a side effect. */
async function requireConsent(changes: readonly Change[], { accept, force }: Conditions): Promise<object> {
  if (accept === undefined && (force || changes[0]!.isDeletion)) return {};
  const all = consequencesOf(await effectsOf(changes, accept !== undefined));
  const unseen = all.filter(one =>
    accept ? !isAccepted(one, accept) : one.kind === 'deletes' || one.needsForce,
  );
  if (unseen.some(({ isStated }) => !isStated)) throw new ConsentError(accept ? all : unseen);
  changes[0]!.warnings.push(...unseen.map(({ text }) => text));
  return {};
}

/** Returns false if somebody else has changed the record since the plan. */
async function store(one: Change): Promise<boolean> {
  const { setting, text, before, after, isDeletion } = one;
  await setting.prepare?.(one);
  if (after === before && !isDeletion) return true;
  const previous = await setting.records.updateText(recordKeyOf(one), latest =>
    latest === text ? JSON.stringify(after) : latest,
  );
  return previous === text;
}

/** Returns undefined if a change leaves the meaning of a setting as it is. */
export function changedKeysOf({
  setting,
  before,
  after,
  isDeletion,
  text,
  ...key
}: Change): string[] | undefined {
  if (isDeletion) return text === undefined ? undefined : [];
  if (after === before) return undefined;
  const [old, next] = [before, after].map(one =>
    one === undefined ? undefined : setting.exported(one, key),
  );
  const keys = changedKeys(old ?? {}, next ?? {});
  return keys.length > 0 || (old === undefined) !== (next === undefined) ? keys : undefined;
}
