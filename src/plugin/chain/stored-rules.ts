import type { Identity, TopicRule } from '../plugin.js';
import type { Question, RightsSource, Verdict } from './rights-chain.js';
import { ClientRules, ruleText } from './topic-rules.js';

/** The kinds of clients that stored rules are written for, in the order in which their rules are tried. */
export const SUBJECT_KINDS = ['client', 'user', 'all'] as const;

export interface Subject {
  readonly tenant: string;
  readonly kind: (typeof SUBJECT_KINDS)[number];
  /** The client id or user name. It is empty for the kind `all`. */
  readonly name: string;
}

/** One thread's copy of the rules that are stored in the cluster. */
export class StoredRules implements RightsSource {
  version = 0;
  private readonly tenants = new Map<
    string,
    { changedAt: number; readonly lists: Map<string, readonly TopicRule[]> }
  >();
  private readonly compiled = new WeakMap<
    Identity,
    { readonly version: number; readonly rules: ClientRules }
  >();

  /** Replaces the rules of a subject, or deletes them if `rules` is undefined. */
  set({ tenant, kind, name }: Subject, rules: readonly TopicRule[] | undefined): void {
    const state = this.tenants.get(tenant) ?? { changedAt: 0, lists: new Map() };
    state.changedAt = ++this.version;
    if (rules === undefined) state.lists.delete(`${kind}/${name}`);
    else state.lists.set(`${kind}/${name}`, rules);
    if (state.lists.size === 0) this.tenants.delete(tenant);
    else this.tenants.set(tenant, state);
  }

  changedFor({ tenant }: Identity, since: number): boolean {
    return (this.tenants.get(tenant)?.changedAt ?? this.version) > since;
  }

  check(question: Question): Verdict {
    return this.rulesOf(question.identity)?.find(question)?.permission ?? 'pass';
  }

  explain(question: Question): string {
    return ruleText(this.rulesOf(question.identity)!.find(question)!);
  }

  allowsPart(question: Question): boolean {
    return this.rulesOf(question.identity)?.allowsPart(question) ?? false;
  }

  private rulesOf(identity: Identity): ClientRules | undefined {
    const state = this.tenants.get(identity.tenant);
    if (state === undefined) return undefined;
    let found = this.compiled.get(identity);
    if (found?.version !== state.changedAt) {
      const keys = [`client/${identity.clientId}`, `user/${identity.user}`, 'all/'];
      const rules = keys.flatMap(key => state.lists.get(key) ?? []);
      found = { version: state.changedAt, rules: new ClientRules(rules, identity) };
      this.compiled.set(identity, found);
    }
    return found.rules;
  }
}
