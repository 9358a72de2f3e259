import { joinLogin } from '../../common/plugin/login-name.js';
import type { Action, Authorizer, Identity } from '../../common/plugin/plugin.js';
import { covers } from '../../common/topic/topic.js';
import { type Acl, DENY, READ, type Rule, WRITE } from './acl-file.js';

/**
 * Authorizes by an ACL file (`acl-file.ts`). Anything that no line allows is forbidden, and `deny` overrides
 * everything. Rules apply only to the topics of the client's own tenant.
 *
 * A subscription is allowed only if a single `read` line covers its whole filter and no `deny` line overlaps it, so
 * deliveries need no check of their own. mosquitto instead allows a subscription to `#` and filters the deliveries, as
 * `takesWider` does. Unlike in mosquitto, a name that contains `/`, `+` or `#` cannot reach other topics through `%u`
 * or `%c`: for such a client an allowing pattern that uses the name is ignored, and a denying pattern is widened to
 * everything from that level on. As in mosquitto, a client with `+` or `#` in either name gets no allowing pattern.
 */

/** The rules of one client: literal topics by look-up, the rest one by one. */
interface RuleSet {
  readonly exact: Map<string, number>;
  readonly rules: Rule[];
  readonly wild: Rule[];
}

/** Answers from an {@link Acl} that can be replaced while it is in use. */
export class AclAuthorizer implements Authorizer {
  version = 0;
  readonly takesWider: boolean;
  private acl: Acl;
  /** The version at which each user's rules last changed. `changedForAll` is the same for the patterns. */
  private readonly changes = new Map<string, number>();
  private changedForAll = 0;
  private compiled = new WeakMap<Identity, RuleSet>();

  constructor(acl: Acl, takesWider = false) {
    this.acl = acl;
    this.takesWider = takesWider;
  }

  /** True if the file has `topic` lines before its first `user` line. */
  get hasAnonymousRules(): boolean {
    return this.acl.anonymous.length > 0;
  }

  replace(acl: Acl): void {
    const before = this.acl;
    this.acl = acl;
    this.compiled = new WeakMap();
    this.version += 1;
    if (!isSame(before.patterns, acl.patterns)) this.changedForAll = this.version;
    if (!isSame(before.anonymous, acl.anonymous)) this.changes.set('', this.version);
    for (const login of new Set([...before.users.keys(), ...acl.users.keys()]))
      if (!isSame(before.users.get(login), acl.users.get(login))) this.changes.set(login, this.version);
  }

  changedFor({ tenant, user }: Identity, since: number): boolean {
    const login = user === '' ? '' : joinLogin(tenant, user);
    return Math.max(this.changedForAll, this.changes.get(login) ?? 0) > since;
  }

  mayPublish(identity: Identity, topic: string): boolean {
    const { exact, wild } = this.rulesOf(identity);
    let access = exact.get(topic) ?? 0;
    if (wild.length > 0) {
      const levels = topic.split('/');
      for (const rule of wild) if (covers(rule.levels, levels)) access |= rule.access;
    }
    return (access & WRITE) !== 0 && (access & DENY) === 0;
  }

  mayPublishAll(identity: Identity, filter: string): boolean {
    return this.allowsAll(identity, filter, WRITE);
  }

  maySubscribe(identity: Identity, filter: string): boolean {
    return this.allowsAll(identity, filter, READ);
  }

  private allowsAll(identity: Identity, filter: string, access: number): boolean {
    const levels = filter.split('/');
    let allowed = false;
    for (const rule of this.rulesOf(identity).rules) {
      if ((rule.access & DENY) !== 0 && intersects(rule.levels, levels)) return false;
      allowed ||= (rule.access & access) !== 0 && covers(rule.levels, levels);
    }
    return allowed;
  }

  /** Returns whether a `read` line overlaps a filter. */
  mayReadPart(identity: Identity, filter: string): boolean {
    const levels = filter.split('/');
    return this.rulesOf(identity).rules.some(
      rule => (rule.access & READ) !== 0 && intersects(rule.levels, levels),
    );
  }

  /** Returns a `deny` line that overlaps a topic or filter. */
  denyingRule(identity: Identity, filter: string): Rule | undefined {
    const levels = filter.split('/');
    return this.rulesOf(identity).rules.find(
      rule => (rule.access & DENY) !== 0 && intersects(rule.levels, levels),
    );
  }

  denialOfGroup(identity: Identity, filter: string): string | undefined {
    return this.denyingRule(identity, filter) && this.explain(identity, filter);
  }

  explain(identity: Identity, filter: string, action: Action = 'subscribe'): string {
    const denying = this.denyingRule(identity, filter);
    if (denying !== undefined)
      return `the rule ${JSON.stringify(`deny ${denying.filter}`)} of the ACL file applies`;
    const who = identity.user === '' ? 'anonymous clients' : `user ${JSON.stringify(identity.user)}`;
    return `no rule of the ACL file lets ${who} ${action === 'publish' ? 'write' : 'read'} ${JSON.stringify(filter)}`;
  }

  private rulesOf(identity: Identity): RuleSet {
    let found = this.compiled.get(identity);
    if (!found) {
      found = compile(this.acl, identity);
      this.compiled.set(identity, found);
    }
    return found;
  }
}

function isSame(before: readonly Rule[] = [], after: readonly Rule[] = []): boolean {
  return (
    before.length === after.length &&
    before.every(({ access, filter }, at) => access === after[at]!.access && filter === after[at]!.filter)
  );
}

function compile(acl: Acl, identity: Identity): RuleSet {
  const own =
    identity.user === '' ? acl.anonymous : (acl.users.get(joinLogin(identity.tenant, identity.user)) ?? []);
  const rules = [...own];
  for (const pattern of acl.patterns) {
    const rule = substitute(pattern, identity);
    if (rule) rules.push(rule);
  }
  const set: RuleSet = { exact: new Map(), rules, wild: [] };
  for (const rule of rules) {
    if (rule.levels.includes('+') || rule.levels.includes('#')) set.wild.push(rule);
    else set.exact.set(rule.filter, (set.exact.get(rule.filter) ?? 0) | rule.access);
  }
  return set;
}

function substitute(pattern: Rule, { user, clientId }: Identity): Rule | undefined {
  if ((pattern.access & DENY) === 0 && /[+#]/.test(user + clientId)) return undefined;
  const levels: string[] = [];
  for (const level of pattern.levels) {
    const used = [level.includes('%u') ? user : undefined, level.includes('%c') ? clientId : undefined];
    const isUnsafe = used.some(value => value !== undefined && (value === '' || /[/+#]/.test(value)));
    if (!isUnsafe) {
      levels.push(level.replace(/%[uc]/g, name => (name === '%u' ? user : clientId)));
      continue;
    }
    if ((pattern.access & DENY) === 0) return undefined;
    levels.push('#');
    break;
  }
  return { access: pattern.access, filter: levels.join('/'), levels };
}

/** True when some topic matches both filters. */
export function intersects(left: readonly string[], right: readonly string[]): boolean {
  const length = Math.max(left.length, right.length);
  for (let at = 0; at < length; at += 1) {
    const one = left[at];
    const other = right[at];
    if (at === 0 && dollarAgainstWildcard(one!, other!)) return false;
    if (one === '#' || other === '#') return true;
    if (one === undefined || other === undefined) return false;
    if (one !== other && one !== '+' && other !== '+') return false;
  }
  return true;
}

function dollarAgainstWildcard(one: string, other: string): boolean {
  const isWild = (level: string) => level === '#' || level === '+';
  return (isWild(one) && other.startsWith('$')) || (isWild(other) && one.startsWith('$'));
}
