import type { GuardedHooks } from '../../common/plugin/guard.js';
import type { Authenticator, Authorizer, Identity } from '../../common/plugin/plugin.js';
import type { DueWill, Permit, RestoredIdentity } from './saved-login.js';

/**
 * A plugin with the observer `disconnected` may forget a client there, and would then refuse the client's stored will or
 * delayed message. Its responses are therefore saved with the message as a permit. They hold until the hook's `version`
 * or the plugin's file changes. `decide` has no version, and is always asked.
 */

export type PermitIssuer = (identity: Identity, will: DueWill) => Permit;

export type PluginHooks = GuardedHooks & { readonly issuePermit?: PermitIssuer };

/** Returns hooks that issue permits and honour them. `digest` identifies the text of the plugin's file. */
export function withPermits(hooks: GuardedHooks, digest: string): PluginHooks {
  const { authenticator, authorizer, observer } = hooks;
  if (observer?.disconnected === undefined || !(authorizer || authenticator?.isKnown)) return hooks;
  return {
    ...hooks,
    ...(authenticator?.isKnown && { authenticator: authenticatorWithPermits(authenticator, digest) }),
    ...(authorizer && { authorizer: authorizerWithPermits(authorizer, digest) }),
    issuePermit: (identity, { topic, qos, retain }) => ({
      digest,
      usersVersion: authenticator?.version,
      // Another source of a chain may have allowed the message, so the plugin itself is asked.
      rulesVersion: authorizer?.mayPublish(identity, topic, qos, retain) ? authorizer.version : undefined,
    }),
  };
}

function authenticatorWithPermits(inner: Authenticator, digest: string): Authenticator {
  const holds = ({ permit }: RestoredIdentity) =>
    permit?.digest === digest && permit.usersVersion === inner.version;
  return overriding(inner, { isKnown: identity => holds(identity) || inner.isKnown!(identity) });
}

function authorizerWithPermits(inner: Authorizer, digest: string): Authorizer {
  const holds = (identity: RestoredIdentity) => {
    const since = identity.permit?.digest === digest ? identity.permit.rulesVersion : undefined;
    if (since === undefined) return false;
    // A lower version has begun anew at a restart, so the plugin cannot know what has changed since.
    return (
      inner.version === since || (inner.version > since && inner.changedFor?.(identity, since) === false)
    );
  };
  return overriding(inner, {
    mayPublish: (identity, topic, qos, retain) =>
      holds(identity) || inner.mayPublish(identity, topic, qos, retain),
  });
}

/** Unlike a spread, this keeps getters such as `version` alive. */
function overriding<Hook extends object>(inner: Hook, members: Partial<Hook>): Hook {
  return Object.assign(Object.create(inner), members);
}
