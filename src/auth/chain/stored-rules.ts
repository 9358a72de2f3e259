import { DEFAULT_TENANT, type Identity, type TopicRule } from '../../plugin/plugin.js';
import type { RightsRequest, RightsSource, Verdict } from './rights-chain.js';
import { ClientRules, ruleText } from './topic-rules.js';

/** The kinds of clients that stored rules are written for, in the order in which their rules are tried. */
export const SUBJECT_KINDS = ['client', 'user', 'all'] as const;

export interface Subject {
  readonly tenant: string;
  readonly kind: (typeof SUBJECT_KINDS)[number];
  /** The client id or user name. It is empty for the kind `all`. */
  readonly name: string;
}

interface Compiled {
  /** The latest version at which these rules were found to be current. */
  version: number;
  readonly rules: ClientRules;
  /** These rules count only where they deny. An allowing rule among them is an exception from the later ones. */
  readonly denials: ClientRules | undefined;
}

interface List {
  readonly rules: readonly TopicRule[];
  readonly version: number;
}

/** The versions of this many deletions are kept. All clients that were last checked before those are checked again. */
const DELETIONS_MAX = 4096; // @tiny 1 2

/** An empty list under this key marks a tenant that denies the topics which no rule allows. */
const UNMATCHED = 'unmatched';

/** One thread's copy of the rules that are stored in the cluster. */
export class StoredRules implements RightsSource {
  version = 0;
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

  get isEmpty(): boolean {
    return this.tenants.size === 0;
  }

  setDeniesUnmatched(tenant: string, denies: boolean): void {
    this.setList(tenant, UNMATCHED, denies ? [] : undefined);
  }

  deniesUnmatched(tenant: string): boolean {
    return this.tenants.get(tenant)?.has(UNMATCHED) === true;
  }

  changedFor(identity: Identity, since: number): boolean {
    const { tenant } = identity;
    const lists = this.tenants.get(tenant);
    const versionOf = (key: string) =>
      lists?.get(key)?.version ?? this.deletions.get(`${tenant}/${key}`) ?? this.forgottenVersion;
    return keysOf(identity).some(key => versionOf(key) > since);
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
    const first = compiled?.denials?.find(request);
    return first?.permission === 'deny' ? first : compiled?.rules.find(request);
  }

  private compile(identity: Identity): Compiled | undefined {
    const lists = this.tenants.get(identity.tenant);
    if (lists === undefined) return undefined;
    const { version } = this;
    const found = this.compiled.get(identity);
    if (found !== undefined && (found.version === version || !this.changedFor(identity, found.version))) {
      found.version = version;
      return found;
    }
    const [client = [], user = [], all = [], denials] = keysOf(identity).map(key => lists.get(key)?.rules);
    const compiled = {
      version,
      rules: new ClientRules([...client, ...user, ...all], identity),
      denials: denials && new ClientRules([...client, ...user, ...denials], identity),
    };
    this.compiled.set(identity, compiled);
    return compiled;
  }
}

/** Returns the keys of the lists that apply to a client: those of its id, its user and all clients, its denials, and the mark. */
function keysOf({ clientId, user }: Identity): string[] {
  return [`client/${clientId}`, `user/${user}`, 'all/', `denials/${user}`, UNMATCHED];
}
