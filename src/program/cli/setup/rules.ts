/** The lists of access rules, and the tenants that deny the topics which no rule allows. */
import { isDeepStrictEqual } from 'node:util';
import { z } from 'zod';
import { parseRule, ruleLine, type TypedRule } from '../../../broker/auth/chain/rule-lines.js';
import { RULES_MAX, readRules } from '../../../broker/auth/chain/topic-rules.js';
import { NAME_LENGTH_MAX, tenantError } from '../../../broker/records/access.js';
import { ALL_TENANTS, splitLogin } from '../../../common/plugin/login-name.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { compareTexts, type Fields, type Kind, tenantKeys } from './setup.js';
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

const linesOf = ({ rules = [] }: Fields = {}) => (rules as TypedRule[]).map(ruleLine);

function shownLines(list: Fields | undefined): readonly string[] {
  const other = list?.wholeNameTenant;
  const whole = `wholeNameTenant: the denials also apply to the user with the whole name in the tenant ${other}`;
  return [...linesOf(list), ...(other === undefined ? [] : [whole])];
}

export const ACCESS_RULES: Kind<File> = {
  name: 'rules',
  section: 'accessRules',
  isInterdependent: true,
  valueFor: ({ value }, stored) =>
    isDeepStrictEqual(shownLines(value), stored && shownLines(stored.value)) ? undefined : value,
  details: (before, after) => changedLines(shownLines(before), shownLines(after)),
  write: entries => ({
    accessRules: entries.map(({ tenant, name: subject, value: { wholeNameTenant, ...list } }) => {
      const [, kind, name] = /^(\w+)\/(.*)$/s.exec(subject)!;
      return {
        ...(kind === 'user' && name!.includes('/') && tenant === DEFAULT_TENANT
          ? { tenant }
          : tenantKeys(tenant)),
        ...(kind !== 'all' && { [kind!]: name }),
        ...(wholeNameTenant !== undefined && { wholeNameTenant }),
        rules: linesOf(list),
      };
    }),
  }),
  wanted: ({ accessRules = [] }) =>
    accessRules.map(({ user, client, rules, wholeNameTenant, ...scope }, at) => ({
      tenant: scopeOf(scope),
      name: user !== undefined ? `user/${user}` : client !== undefined ? `client/${client}` : 'all/',
      value: { rules: rules.map(parseRule), wholeNameTenant },
      path: ['accessRules', at],
    })),
};

/** Returns the tenants that have an allow rule, each with the index of such a list. */
function allowingTenants({ accessRules = [] }: File): Map<string, number> {
  return new Map(
    accessRules.flatMap((list, at) =>
      list.rules.some(text => text.startsWith('allow')) ? [[scopeOf(list), at]] : [],
    ),
  );
}

const hasAll = (entries: readonly { readonly tenant: string }[]) =>
  entries.some(({ tenant }) => tenant === ALL_TENANTS);

/** A tenant denies unmatched topics if the file has an allow rule for it. The section `unmatchedTopics` names the exceptions. */
export const UNMATCHED_TOPICS: Kind<File> = {
  name: 'unmatched',
  section: 'unmatchedTopics',
  isInterdependent: true,
  pruning: () => 'keep',
  details: (_, after) => (after ? [] : ['deny: false']),
  write(entries, earlier, stored) {
    const denying = new Set(entries.map(({ tenant }) => tenant));
    const [allowing, allDeny] = [allowingTenants(earlier as File), hasAll(stored)];
    const exceptions = [...new Set([...denying, ...allowing.keys()])]
      .filter(tenant => denying.has(tenant) !== allowing.has(tenant))
      .filter(
        tenant => tenant === ALL_TENANTS || !(denying.has(tenant) ? denying.has(ALL_TENANTS) : allDeny),
      );
    return {
      unmatchedTopics: exceptions
        .sort(compareTexts)
        .map(tenant => ({ ...tenantKeys(tenant), deny: denying.has(tenant) })),
    };
  },
  wanted(file, stored) {
    const stated = (file.unmatchedTopics ?? []).map((one, at) => ({
      tenant: scopeOf(one),
      deny: one.deny,
      path: ['unmatchedTopics', at],
    }));
    const exceptions = new Set(stated.map(({ tenant }) => tenant));
    const implied = Array.from(allowingTenants(file), ([tenant, at]) => ({
      tenant,
      deny: true,
      path: ['accessRules', at],
    }));
    // While all tenants deny, none needs a denial of its own.
    const allDeny = hasAll(stored);
    const isNeeded = ({ tenant, deny }: (typeof stated)[number]) =>
      !deny || tenant === ALL_TENANTS || !allDeny;
    return [...stated, ...implied.filter(({ tenant }) => !exceptions.has(tenant))]
      .filter(isNeeded)
      .map(({ deny, ...one }) => ({ ...one, name: '', value: { deny } }));
  },
};
