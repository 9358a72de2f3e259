import type { Authorizer, Identity } from '../../../common/plugin/plugin.js';
import type { AclAuthorizer } from '../acl.js';
import type { RightsRequest, RightsSource } from './rights-chain.js';
import type { StoredRules } from './stored-rules.js';
import { ClientRules, ruleText } from './topic-rules.js';

/** Presents the rights of a login, the stored rules, an ACL file and a plugin as sources of a chain. */

/**
 * Applies the rights that came with a client's login. If `isAlone`, no other source is configured, and a client whose
 * login has no rules may do everything, as on a broker without access rules.
 */
export function loginRights(isAlone: boolean): RightsSource {
  const compiled = new WeakMap<Identity, ClientRules>();
  const rulesOf = (identity: Identity) => {
    let rules = compiled.get(identity);
    if (rules === undefined)
      compiled.set(identity, (rules = new ClientRules(identity.grant?.rules ?? [], identity)));
    return rules;
  };
  const find = (request: RightsRequest) => rulesOf(request.identity).find(request);
  return {
    version: 0,
    takesFilters: true,
    check(request) {
      const { grant } = request.identity;
      if (grant?.isSuperuser) return 'allow';
      if (grant?.rules === undefined) return isAlone ? 'allow' : 'pass';
      return find(request)?.permission ?? 'pass';
    },
    allowsPart: request => rulesOf(request.identity).allowsPart(request),
    explain: request => ruleText(find(request)!),
  };
}

/**
 * Applies the stored rules to a chain that does not name them. Their denials always count. If `isAlone`, they also decide
 * the rest: everything else is allowed, until the tenant denies the topics that no rule allows.
 */
export function defaultRights(rules: StoredRules, isAlone: boolean): RightsSource {
  return {
    get version() {
      return rules.version;
    },
    takesFilters: true,
    check(request) {
      const { tenant, grant } = request.identity;
      const verdict = rules.check(request);
      if (verdict === 'deny' || (isAlone && rules.deniesUnmatched(tenant))) return verdict;
      // A login that has rules of its own is denied what they do not allow.
      return isAlone && grant?.rules === undefined ? 'allow' : 'pass';
    },
    explain: request => rules.explain(request),
    changedFor: (identity, since) => rules.changedFor(identity, since),
  };
}

/** A `deny` line denies, and an action that no line allows is left to the next source. */
export function aclFileRights(acl: AclAuthorizer): RightsSource {
  return {
    get version() {
      return acl.version;
    },
    takesFilters: true,
    check(request) {
      const { identity, topic, isForAll } = request;
      if (isForAll ? acl.mayPublishAll(identity, topic) : isAllowedBy(acl, request)) return 'allow';
      return acl.denyingRule(identity, topic) === undefined ? 'pass' : 'deny';
    },
    allowsPart: ({ identity, topic }) => acl.mayReadPart(identity, topic),
    explain: ({ identity, topic }) => JSON.stringify(`deny ${acl.denyingRule(identity, topic)?.filter}`),
    changedFor: (identity, since) => acl.changedFor(identity, since),
  };
}

/** A plugin answers only true or false, so `otherwise` says what false means. */
export function pluginRights(authorizer: Authorizer, otherwise: 'deny' | 'pass'): RightsSource {
  const verdictOf = (isAllowed: boolean) => (isAllowed ? 'allow' : otherwise);
  const request = ({ identity, action, topic, qos, retain }: RightsRequest) => {
    const response = authorizer.decide!(identity, action, topic, qos, retain);
    return typeof response === 'boolean' ? verdictOf(response) : response.then(verdictOf);
  };
  return {
    get version() {
      return authorizer.version;
    },
    otherwise,
    check(request) {
      const isAllowed = isAllowedBy(authorizer, request);
      return isAllowed && authorizer.decide !== undefined ? 'ask' : verdictOf(isAllowed);
    },
    allowsPart: ({ topic }) => /[+#]/.test(topic),
    ...(authorizer.decide && { request }),
    changedFor: (identity, since) => authorizer.changedFor?.(identity, since) ?? true,
  };
}

function isAllowedBy(
  authorizer: Authorizer,
  { identity, action, topic, qos, retain }: RightsRequest,
): boolean {
  return action === 'publish'
    ? authorizer.mayPublish(identity, topic, qos, retain)
    : authorizer.maySubscribe(identity, topic, qos);
}
