import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import { DEFAULT_TENANT, type Identity, type TopicRule } from '../../../common/plugin/plugin.js';
import { commonDenialOf, type TopicUse } from './common-denials.js';
import type { RightsRequest, RightsSource, Verdict } from './rights-chain.js';
import { ClientRules, ruleText } from './topic-rules.js';

/** The kinds of clients that stored rules are written for, in the order in which their rules are tried. */
export const SUBJECT_KINDS = ['client', 'user', 'all'] as const;

export interface Subject {
  /** A tenant, or `ALL_TENANTS`. */
  readonly tenant: string;
  readonly kind: (typeof SUBJECT_KINDS)[number];
  /** The client id or user name. It is empty for the kind `all`. */
  readonly name: string;
}

interface Compiled {
  /** The latest version at which these rules were found to be current. */
  version: number;
  readonly rules: ClientRules;
  /** These lists count only where they deny. An allowing rule is an exception from the later ones of its list. */
  readonly denials: readonly ClientRules[];
}

interface List {
  readonly rules: readonly TopicRule[];
  readonly version: number;
}

/** The versions of this many deletions are kept. All clients that were last checked before those are checked again. */
const DELETIONS_MAX = 4096; // @tiny 1 2

/** An empty list under this key marks a tenant that denies the topics which no rule allows. */
const UNMATCHED = 'unmatched';

/**
 * One thread's copy of the rules that are stored in the cluster. The lists for all tenants deny before a tenant's own, and
 * allow after them. Each of them denies by itself, because a tenant chooses the names of its users and clients.
 */
export class StoredRules implements RightsSource {
  version = 0;
  readonly takesFilters = true;
  private readonly tenants = new Map<string, Map<string, List>>();
  /** The version at which each list was deleted, by `TENANT/KEY`, oldest first. */
  private readonly deletions = new Map<string, number>();
  /** The version of the latest deletion that is no longer kept. */
  private forgottenVersion = 0;
  private readonly compiled = new WeakMap<Identity, Compiled>();

  /**
   * Replaces the rules of a subject, or deletes them if `rules` is undefined. With `wholeNameTenant`, which is the
   * subject's tenant or the default one, a user's denials also apply to the user `TENANT/NAME` there.
   */
  set(
    { tenant, kind, name }: Subject,
    rules: readonly TopicRule[] | undefined,
    wholeNameTenant?: string,
  ): void {
    this.setList(tenant, `${kind}/${name}`, rules);
    if (kind !== 'user') return;
    const key = `denials/${tenant}/${name}`;
    for (const other of [tenant, DEFAULT_TENANT])
      if (other === wholeNameTenant) this.setList(other, key, rules);
      else this.setList(other, key, undefined);
  }

  /** Returns a copy of the lists that apply within these tenants, with only the rules that pass a test. */
  copyOf(tenants: readonly string[], isKept: (rule: TopicRule) => boolean = () => true): StoredRules {
    const copy = new StoredRules();
    for (const tenant of tenants.includes(ALL_TENANTS) ? this.tenants.keys() : [ALL_TENANTS, ...tenants])
      for (const [key, { rules }] of this.tenants.get(tenant) ?? [])
        copy.setList(tenant, key, rules.filter(isKept));
    return copy;
  }

  get isEmpty(): boolean {
    return this.tenants.size === 0;
  }

  appliesIn(tenant: string): boolean {
    return this.tenants.has(tenant) || this.tenants.has(ALL_TENANTS);
  }

  setDeniesUnmatched(tenant: string, denies: boolean): void {
    this.setList(tenant, UNMATCHED, denies ? [] : undefined);
  }

  deniesUnmatched(tenant: string): boolean {
    const { tenants } = this;
    return tenants.get(tenant)?.has(UNMATCHED) === true || tenants.get(ALL_TENANTS)?.has(UNMATCHED) === true;
  }

  /** Returns whether the rules for all tenants deny a use to every possible client of a tenant. */
  deniesTenant(tenant: string, use: TopicUse): boolean {
    const rules = this.tenants.get(ALL_TENANTS)?.get('all/')?.rules;
    return rules !== undefined && commonDenialOf(rules, tenant, use) !== undefined;
  }

  changedFor(identity: Identity, since: number): boolean {
    const versionOf = (tenant: string, key: string) =>
      this.tenants.get(tenant)?.get(key)?.version ??
      this.deletions.get(`${tenant}/${key}`) ??
      this.forgottenVersion;
    return keysOf(identity).some(
      key => versionOf(identity.tenant, key) > since || versionOf(ALL_TENANTS, key) > since,
    );
  }

  check(request: RightsRequest): Verdict {
    return this.find(request)?.permission ?? 'pass';
  }

  explain(request: RightsRequest): string {
    return ruleText(this.find(request)!);
  }

  allowsPart(request: RightsRequest): boolean {
    return this.compile(request.identity)?.rules.allowsPart(request) ?? false;
  }

  private setList(tenant: string, key: string, rules: readonly TopicRule[] | undefined): void {
    const lists = this.tenants.get(tenant) ?? new Map<string, List>();
    if (rules !== undefined) lists.set(key, { rules, version: ++this.version });
    else if (lists.delete(key)) this.addDeletion(`${tenant}/${key}`);
    if (lists.size === 0) this.tenants.delete(tenant);
    else this.tenants.set(tenant, lists);
  }

  private addDeletion(name: string): void {
    const { deletions } = this;
    deletions.delete(name);
    deletions.set(name, ++this.version);
    if (deletions.size <= DELETIONS_MAX) return;
    const [oldest, version] = deletions.entries().next().value!;
    deletions.delete(oldest);
    this.forgottenVersion = version;
  }

  private find(request: RightsRequest): TopicRule | undefined {
    const compiled = this.compile(request.identity);
    if (compiled === undefined) return undefined;
    for (const list of compiled.denials) {
      const first = list.find(request);
      if (first?.permission === 'deny') return first;
    }
    return compiled.rules.find(request);
  }

  private compile(identity: Identity): Compiled | undefined {
    const { version, tenants } = this;
    if (!this.appliesIn(identity.tenant)) return undefined;
    const found = this.compiled.get(identity);
    if (found !== undefined && (found.version === version || !this.changedFor(identity, found.version))) {
      found.version = version;
      return found;
    }
    const listsOf = (tenant: string) => keysOf(identity).map(key => tenants.get(tenant)?.get(key)?.rules);
    const [client = [], user = [], all = [], ofWholeName] = listsOf(identity.tenant);
    const common = listsOf(ALL_TENANTS).filter(list => list !== undefined);
    const denials = [...common, ...(ofWholeName ? [[...client, ...user, ...ofWholeName]] : [])];
    const compiled = {
      version,
      rules: new ClientRules([...client, ...user, ...all, ...common.flat()], identity),
      denials: denials
        .filter(list => list.some(({ permission }) => permission === 'deny'))
        .map(list => new ClientRules(list, identity)),
    };
    this.compiled.set(identity, compiled);
    return compiled;
  }
}

/** Returns the keys of the lists that apply to a client: those of its id, its user and all clients, its denials, and the mark. */
function keysOf({ clientId, user }: Identity): string[] {
  return [`client/${clientId}`, `user/${user}`, 'all/', `denials/${user}`, UNMATCHED];
}
