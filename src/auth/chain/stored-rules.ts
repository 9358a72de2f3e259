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
  readonly version: number;
  readonly rules: ClientRules;
  /** These rules count only where they deny. An allowing rule among them is an exception from the later ones. */
  readonly denials: ClientRules | undefined;
}

/** One thread's copy of the rules that are stored in the cluster. */
export class StoredRules implements RightsSource {
  version = 0;
  private readonly tenants = new Map<
    string,
    { changedAt: number; readonly lists: Map<string, readonly TopicRule[]> }
  >();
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
      else if (this.tenants.get(other)?.lists.has(key)) this.setList(other, key, undefined);
  }

  changedFor({ tenant }: Identity, since: number): boolean {
    return (this.tenants.get(tenant)?.changedAt ?? this.version) > since;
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
    const state = this.tenants.get(tenant) ?? { changedAt: 0, lists: new Map() };
    state.changedAt = ++this.version;
    if (rules === undefined) state.lists.delete(key);
    else state.lists.set(key, rules);
    if (state.lists.size === 0) this.tenants.delete(tenant);
    else this.tenants.set(tenant, state);
  }

  private find(request: RightsRequest): TopicRule | undefined {
    const compiled = this.compile(request.identity);
    const first = compiled?.denials?.find(request);
    return first?.permission === 'deny' ? first : compiled?.rules.find(request);
  }

  private compile(identity: Identity): Compiled | undefined {
    const state = this.tenants.get(identity.tenant);
    if (state === undefined) return undefined;
    let found = this.compiled.get(identity);
    if (found?.version !== state.changedAt) {
      const { lists, changedAt } = state;
      const own = [`client/${identity.clientId}`, `user/${identity.user}`].flatMap(
        key => lists.get(key) ?? [],
      );
      const denials = lists.get(`denials/${identity.user}`);
      found = {
        version: changedAt,
        rules: new ClientRules([...own, ...(lists.get('all/') ?? [])], identity),
        denials: denials && new ClientRules([...own, ...denials], identity),
      };
      this.compiled.set(identity, found);
    }
    return found;
  }
}
