import { type Authenticator, type Authorizer, permitAll } from '../../../common/plugin/plugin.js';
import type { Access } from '../../auth/auth.js';
import type { ListenerOverrides } from '../policy/policy.js';
import { withCertificateRights } from './certificate-rights.js';

/** The hooks of a listener with the versions of their rules and users. The object is replaced when any of them changes. */
export interface AuthVersions {
  readonly hooks: Access;
  readonly rules: number;
  readonly users: number;
}

/** The hooks in force for the connections of one listener. A reload replaces the hooks, and the object stays. */
export class ListenerAccess {
  /** The name of the listener. */
  readonly name: string;
  /** The bound port, or 0 if there is none. */
  port = 0;
  /** True if the listener has a connection limit of its own. */
  isLimited = false;
  /** True if the listener admits the anonymous clients of its own machine on purpose. */
  isLocal = false;
  /** True if clients with a keep-alive are probed too (connection/keep-alive.ts). */
  probesAllClients = false;
  /** Null unless the listener has limits or features of its own. `ShardTenants.setOverrides` changes it. */
  overrides: ListenerOverrides | null = null;
  /** Returns whether a tenant has `features.sparkplugAware`. */
  isSparkplugAware: (tenant: string) => boolean = () => false;
  authenticator!: Authenticator;
  authorizer!: Authorizer;
  /** True if the authorizer allows everything, so that ACL checks can be skipped. */
  permitsAll = false;
  /** True if the authorizer has a `decide` hook, which is called for each message and may be asynchronous. */
  hasAsyncAcl = false;
  private last!: AuthVersions;

  constructor(name: string, hooks: Access) {
    this.name = name;
    this.use(hooks);
  }

  /** Puts other hooks in force. `Server.replaceHooks` also checks the connected clients against them. */
  use(hooks: Access): void {
    const { authenticator, authorizer } = hooks;
    this.authenticator = authenticator;
    this.permitsAll = authorizer === permitAll;
    if (this.last?.hooks.authorizer !== authorizer)
      this.authorizer = this.permitsAll
        ? authorizer
        : withCertificateRights(authorizer, tenant => this.isSparkplugAware(tenant));
    this.hasAsyncAcl = authorizer.decide !== undefined;
    if (this.last?.hooks !== hooks) this.last = versionsOf(hooks);
  }

  /** The versions at the last {@link refresh}. */
  get versions(): AuthVersions {
    return this.last;
  }

  /** Returns whether the rules or the users have changed. */
  refresh(): boolean {
    const now = versionsOf(this.last.hooks);
    if (now.rules === this.last.rules && now.users === this.last.users) return false;
    this.last = now;
    return true;
  }
}

function versionsOf(hooks: Access): AuthVersions {
  return { hooks, rules: hooks.authorizer.version, users: hooks.authenticator.version ?? 0 };
}
