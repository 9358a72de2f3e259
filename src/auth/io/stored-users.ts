import type { Clock } from '../../base/env.js';
import { joinLogin } from '../../plugin/login-name.js';
import type { AuthDecision, AuthRequest, Identity } from '../../plugin/plugin.js';
import { type SourceAuthenticator, wrongLogin } from '../chain/login-chain.js';
import type { Credentials } from '../credentials.js';
import { PasswordAuthenticator, type PasswordOptions } from './password.js';

/** The exchange of the password check, and the version of the users when it began. */
interface Exchange {
  readonly inner: object;
  readonly version: number;
}

/**
 * One thread's copy of the users that are stored in the cluster. A login holds until its user is deleted or gets
 * another password.
 */
export class StoredUsers implements SourceAuthenticator {
  version = 0;
  private readonly passwords: PasswordAuthenticator;
  /** Each user's hash, and the version at which it was set. */
  private readonly changes = new Map<
    string,
    { readonly hash: string | undefined; readonly version: number }
  >();

  constructor(options: PasswordOptions, clock: Clock) {
    this.passwords = new PasswordAuthenticator(new Map(), options, clock);
  }

  /** Replaces the credentials of a login, or deletes them if `credentials` is undefined. */
  set(login: string, credentials: Credentials | undefined): void {
    if (credentials?.hash === this.changes.get(login)?.hash) return;
    this.version++;
    if (credentials === undefined) this.changes.delete(login);
    else this.changes.set(login, { hash: credentials.hash, version: this.version });
    this.passwords.set(login, credentials);
  }

  hasUser(request: AuthRequest): boolean {
    return this.passwords.hasUser(request);
  }

  async authenticate(request: AuthRequest): Promise<AuthDecision> {
    const { version } = this;
    return this.dated(await this.passwords.authenticate(request), version);
  }

  continue(exchange: object, data: Uint8Array | undefined): AuthDecision {
    const { inner, version } = exchange as Exchange;
    return this.dated(this.passwords.continue(inner, data), version);
  }

  isKnown({ tenant, user, grant }: Identity): boolean {
    return this.isUnchanged(joinLogin(tenant, user), grant?.usersVersion ?? 0);
  }

  private isUnchanged(login: string, since: number): boolean {
    return (this.changes.get(login)?.version ?? Number.POSITIVE_INFINITY) <= since;
  }

  private dated(decision: AuthDecision, version: number): AuthDecision {
    if (decision.kind === 'refuse') return decision;
    if (decision.kind === 'continue')
      return { ...decision, exchange: { inner: decision.exchange, version } satisfies Exchange };
    if (!this.isUnchanged(joinLogin(decision.tenant, decision.user), version))
      return wrongLogin('the password has changed during the login');
    return { ...decision, terms: { usersVersion: version } };
  }
}
