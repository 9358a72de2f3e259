/** The lists of access rules, and the tenants that deny the topics which no rule allows. */
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { type AdminPort, call, callPages } from '../../api/io/client.js';
import { parseRule, ruleLine, type TypedRule } from '../../auth/chain/rule-lines.js';
import type { Subject } from '../../auth/chain/stored-rules.js';
import { RULES_MAX, readRules } from '../../auth/chain/topic-rules.js';
import { NO_VERSION } from '../../base/no-version.js';
import { quote } from '../../clients/words.js';
import { rulePathOf } from '../../ops/access/rule-paths.js';
import { wholeNameError } from '../../ops/access/user-names.js';
import { ALL_TENANTS, joinLogin, splitLogin } from '../../plugin/login-name.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import { NAME_LENGTH_MAX, tenantError } from '../../records/access.js';
import {
  type Context,
  compareTexts,
  type Entry,
  EntryError,
  type Fields,
  type Kind,
  ofTenant,
  tenantKeys,
} from './setup.js';
import { tenantName } from './tenants.js';

const LINE_LENGTH_MAX = 4_096;
const NO_RULE =
  'must be a rule such as "allow publish qos=0,1 home/#"; it needs quotes if its topic begins with #';

const line = z
  .string()
  .max(LINE_LENGTH_MAX)
  .transform((text, context) => {
    const typed = parseRule(text);
    const rules = typed === undefined ? NO_RULE : readRules([typed]);
    if (typeof rules !== 'string') return ruleLine(rules[0]!);
    context.addIssue({ code: 'custom', message: rules.replace(/^rule 1 /, '') });
    return z.NEVER;
  });

const scopeKeys = {
  tenant: tenantName
    .refine(name => tenantError(name) === undefined, 'cannot have "/" in its name')
    .optional(),
  allTenants: z.literal(true).optional(),
};
type Scope = z.output<z.ZodObject<typeof scopeKeys>>;
const hasOneScope = ({ tenant, allTenants }: Scope) => tenant === undefined || !allTenants;
const ONE_SCOPE = 'takes only one of tenant and allTenants';
const scopeOf = ({ tenant = DEFAULT_TENANT, allTenants }: Scope) => (allTenants ? ALL_TENANTS : tenant);

/** The API would read such a name as a tenant and a user. */
function isLogin({ user, tenant, allTenants }: Scope & { readonly user?: string | undefined }): boolean {
  if (user === undefined || allTenants) return false;
  const login = splitLogin(user);
  return login.user !== user && login.tenant === (tenant ?? login.tenant);
}

const name = z.string().min(1).max(NAME_LENGTH_MAX).optional();

export const ruleSections = {
  accessRules: z
    .array(
      z
        .strictObject({
          ...scopeKeys,
          user: name,
          client: name,
          wholeNameTenant: tenantName.optional(),
          rules: z.array(line).max(RULES_MAX),
        })
        .refine(hasOneScope, ONE_SCOPE)
        .refine(
          ({ user, client }) => user === undefined || client === undefined,
          'takes only one of user and client',
        )
        .refine(list => !isLogin(list), {
          path: ['user'],
          message: 'must be a name without its tenant; give that as tenant',
        }),
    )
    .optional(),
  unmatchedTopics: z
    .array(z.strictObject({ ...scopeKeys, deny: z.boolean() }).refine(hasOneScope, ONE_SCOPE))
    .optional(),
};

type File = z.output<z.ZodObject<typeof ruleSections>>;

interface List extends Subject {
  readonly lines: readonly string[];
  readonly wholeNameTenant?: string | undefined;
}

function entryOf(
  { tenant, kind, name, wholeNameTenant }: Omit<List, 'lines'>,
  lines: readonly string[],
): Entry<List> {
  const whom = kind === 'all' ? 'all clients' : `the ${kind} ${quote(name)}`;
  return {
    title: `access rules of ${whom}${ofTenant(tenant)}`,
    tenant,
    value: { tenant, kind, name, lines, wholeNameTenant: lines.length === 0 ? undefined : wholeNameTenant },
  };
}

const rulesOf = ({ lines }: List): TypedRule[] => lines.map(text => parseRule(text)!);

/** The order of rules matters, so this shows all lines between the common beginning and the common end. */
function changedLines(before: readonly string[], after: readonly string[]): string[] {
  const shorter = Math.min(before.length, after.length);
  let [start, end] = [0, 0];
  while (start < shorter && before[start] === after[start]) start++;
  while (start + end < shorter && before.at(-1 - end) === after.at(-1 - end)) end++;
  const middle = (lines: readonly string[], sign: string) =>
    lines.slice(start, lines.length - end).map(text => `${sign} ${text}`);
  return [...middle(before, '-'), ...middle(after, '+')];
}

function shownLines(list: List | undefined): readonly string[] {
  if (list?.wholeNameTenant === undefined) return list?.lines ?? [];
  const user = `${quote(joinLogin(list.tenant, list.name))}${ofTenant(list.wholeNameTenant)}`;
  return [...list.lines, `wholeNameTenant: the denials also apply to the user whose whole name is ${user}`];
}

const readLists = new WeakMap<Context, ReturnType<typeof listsFrom>>();

async function listsFrom({ port, tenant }: Context) {
  const { items } = await callPages(port, 'GET /api/v1/access-rules', { tenant });
  return items.map(list => ({ ...entryOf(list, list.rules.map(ruleLine)), version: list.version }));
}

/** Both kinds need the lists, which are read once. */
function storedLists(context: Context): ReturnType<typeof listsFrom> {
  if (!readLists.has(context)) readLists.set(context, listsFrom(context));
  return readLists.get(context)!;
}

export const ACCESS_RULES: Kind<List, File> = {
  read: async context => ({
    entries: await storedLists(context),
    async compare({ value }, stored) {
      if (isDeepStrictEqual(value, stored?.value)) return undefined;
      const { wholeNameTenant } = value;
      const error = wholeNameError(value, wholeNameTenant);
      if (error !== undefined) throw new EntryError(error);
      const [path, input] = rulePathOf(value);
      const request = {
        ...input,
        ifMatch: stored?.version ?? NO_VERSION,
        body: { rules: rulesOf(value), wholeNameTenant, defersDenial: true },
      };
      return {
        details: changedLines(shownLines(stored?.value), shownLines(value)),
        make: () => call(context.port, `PUT ${path}`, request),
      };
    },
    prune({ value, version }) {
      const [path, input] = rulePathOf(value);
      return {
        details: changedLines(shownLines(value), []),
        make: () => call(context.port, `DELETE ${path}`, { ...input, ifMatch: version }),
      };
    },
  }),
  write: entries => ({
    accessRules: entries.map(({ value: { tenant, kind, name, lines, wholeNameTenant } }) => ({
      ...(kind === 'user' && name.includes('/') && tenant === DEFAULT_TENANT
        ? { tenant }
        : tenantKeys(tenant)),
      ...(kind !== 'all' && { [kind]: name }),
      ...(wholeNameTenant !== undefined && { wholeNameTenant }),
      rules: lines,
    })),
  }),
  wanted: ({ accessRules = [] }) =>
    accessRules.map((list, at) => {
      const kind = list.user !== undefined ? 'user' : list.client !== undefined ? 'client' : 'all';
      const subject = { tenant: scopeOf(list), kind, name: list.user ?? list.client ?? '' } as const;
      return {
        ...entryOf({ ...subject, wholeNameTenant: list.wholeNameTenant }, list.rules),
        path: ['accessRules', at],
      };
    }),
};

const denialOf = (tenant: string, value: boolean) => ({
  title: `denial of the topics that no rule allows${ofTenant(tenant)}`,
  tenant,
  value,
});

/** Returns the tenants that have an allow rule, each with the index of such a list. */
function allowingTenants({ accessRules = [] }: File): Map<string, number> {
  return new Map(
    accessRules.flatMap((list, at) =>
      list.rules.some(text => text.startsWith('allow')) ? [[scopeOf(list), at]] : [],
    ),
  );
}

async function lockOutOf(
  port: AdminPort,
  scope: string,
  planned: readonly List[],
): Promise<string | undefined> {
  const lists = planned
    .filter(({ tenant }) => scope === ALL_TENANTS || tenant === ALL_TENANTS || tenant === scope)
    .map(list => ({ tenant: list.tenant, kind: list.kind, name: list.name, rules: rulesOf(list) }));
  return (await call(port, 'POST /api/v1/access-rules/unmatched/check', { body: { scope, lists } })).lockOut;
}

/** Beyond this number of tenants, one check of the whole cluster is quicker than a check of each. */
const SINGLE_CHECKS_MAX = 16;

/** Returns true if no client would be locked out even if all tenants denied. After false, each tenant needs its own check. */
async function locksNobodyOut(port: AdminPort, planned: readonly List[]): Promise<boolean> {
  if (new Set(planned.map(({ tenant }) => tenant)).size <= SINGLE_CHECKS_MAX) return false;
  // A cluster refuses this question until it has upgraded its format.
  return lockOutOf(port, ALL_TENANTS, planned).then(
    lockOut => lockOut === undefined,
    () => false,
  );
}

/** A tenant denies unmatched topics if the file has an allow rule for it. The section `unmatchedTopics` names the exceptions. */
export const UNMATCHED_TOPICS: Kind<boolean, File> = {
  async read(context) {
    const { port, force = false } = context;
    const [{ tenants }, lists] = await Promise.all([
      call(port, 'GET /api/v1/access-rules/unmatched'),
      storedLists(context),
    ]);
    const denying = new Set([
      ...tenants,
      ...(tenants.includes(ALL_TENANTS) ? lists.map(({ tenant }) => tenant) : []),
    ]);
    let willAllDeny: boolean | undefined;
    const allDeny = (file: File): boolean =>
      (willAllDeny ??=
        denying.has(ALL_TENANTS) ||
        UNMATCHED_TOPICS.wanted(file).some(({ tenant, value }) => tenant === ALL_TENANTS && value));
    let isHarmless: Promise<boolean> | undefined;
    let planned: readonly List[] | undefined;
    /** Returns the lists that the run will store. An empty one stands for a list that it will delete. */
    const listsOf = (file: File) =>
      (planned ??= [
        ...(context.prune ? lists.map(({ value }) => ({ ...value, lines: [] })) : []),
        ...ACCESS_RULES.wanted(file).map(({ value }) => value),
      ].filter(({ tenant }) => tenant === (context.tenant ?? tenant)));
    return {
      entries: Array.from(denying, tenant => ({ ...denialOf(tenant, true), version: NO_VERSION })),
      async compare({ tenant: scope, value: denies }, stored, file) {
        if (!denies && scope !== ALL_TENANTS && allDeny(file))
          throw new EntryError(
            'all tenants deny them, so none can be an exception; first end that with "allTenants: true" and "deny: false"',
          );
        if (!denies && stored !== undefined)
          return {
            loss: 'its protection; every client may use the topics that no rule matches',
            make: () => call(port, 'DELETE /api/v1/access-rules/unmatched', { scope }),
          };
        if (!denies || stored !== undefined || denying.has(ALL_TENANTS)) return undefined;
        isHarmless ??= locksNobodyOut(port, listsOf(file));
        const lockOut = (await isHarmless) ? undefined : await lockOutOf(port, scope, listsOf(file));
        if (lockOut !== undefined && !force)
          throw new EntryError(`${lockOut} Add rules for them, or accept that with --force`);
        return {
          details: lockOut === undefined ? [] : [lockOut],
          make: () => call(port, 'PUT /api/v1/access-rules/unmatched', { body: { scope, force } }),
        };
      },
    };
  },
  write(entries, earlier: Fields) {
    const denying = new Set(entries.map(({ tenant }) => tenant));
    const allowing = allowingTenants(earlier as File);
    const exceptions = [...new Set([...denying, ...allowing.keys()])]
      .filter(tenant => denying.has(tenant) !== allowing.has(tenant))
      .filter(tenant => tenant === ALL_TENANTS || !denying.has(ALL_TENANTS));
    return {
      unmatchedTopics: exceptions
        .sort(compareTexts)
        .map(tenant => ({ ...tenantKeys(tenant), deny: denying.has(tenant) })),
    };
  },
  wanted(file) {
    const stated = (file.unmatchedTopics ?? []).map((one, at) => ({
      ...denialOf(scopeOf(one), one.deny),
      path: ['unmatchedTopics', at],
    }));
    const exceptions = new Set(stated.map(({ tenant }) => tenant));
    const implied = [...allowingTenants(file)].filter(([tenant]) => !exceptions.has(tenant));
    return [
      ...stated,
      ...implied.map(([tenant, at]) => ({ ...denialOf(tenant, true), path: ['accessRules', at] })),
    ];
  },
};
