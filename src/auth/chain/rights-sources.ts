import type { Authorizer, Identity } from '../../plugin/plugin.js';
import type { AclAuthorizer } from '../acl.js';
import type { Question, RightsSource } from './rights-chain.js';
import { ClientRules, ruleText } from './topic-rules.js';

/** Presents the rights of a login, an ACL file and a plugin as links of a chain. */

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
  const find = (question: Question) => rulesOf(question.identity).find(question);
  return {
    version: 0,
    check(question) {
      const { grant } = question.identity;
      if (grant?.isSuperuser) return 'allow';
      if (grant?.rules === undefined) return isAlone ? 'allow' : 'pass';
      return find(question)?.permission ?? 'pass';
    },
    allowsPart: question => rulesOf(question.identity).allowsPart(question),
    explain: question => ruleText(find(question)!),
  };
}

/** A `deny` line denies, and an action that no line allows is left to the next link. */
export function aclFileRights(acl: AclAuthorizer): RightsSource {
  return {
    get version() {
      return acl.version;
    },
    check(question) {
      if (isAllowedBy(acl, question)) return 'allow';
      return acl.denyingRule(question.identity, question.topic) === undefined ? 'pass' : 'deny';
    },
    allowsPart: ({ identity, topic }) => acl.mayReadPart(identity, topic),
    explain: ({ identity, topic }) => JSON.stringify(`deny ${acl.denyingRule(identity, topic)?.filter}`),
    changedFor: (identity, since) => acl.changedFor(identity, since),
  };
}

/** A plugin answers only true or false, so `otherwise` says what false means. */
export function pluginRights(authorizer: Authorizer, otherwise: 'deny' | 'pass'): RightsSource {
  const verdictOf = (isAllowed: boolean) => (isAllowed ? 'allow' : otherwise);
  const ask = ({ identity, action, topic, qos, retain }: Question) => {
    const answer = authorizer.decide!(identity, action, topic, qos, retain);
    return typeof answer === 'boolean' ? verdictOf(answer) : answer.then(verdictOf);
  };
  return {
    get version() {
      return authorizer.version;
    },
    otherwise,
    check(question) {
      const isAllowed = isAllowedBy(authorizer, question);
      return isAllowed && authorizer.decide !== undefined ? 'ask' : verdictOf(isAllowed);
    },
    allowsPart: ({ topic }) => /[+#]/.test(topic),
    ...(authorizer.decide && { ask }),
    changedFor: (identity, since) => authorizer.changedFor?.(identity, since) ?? true,
  };
}

function isAllowedBy(authorizer: Authorizer, { identity, action, topic, qos, retain }: Question): boolean {
  return action === 'publish'
    ? authorizer.mayPublish(identity, topic, qos, retain)
    : authorizer.maySubscribe(identity, topic, qos);
}
