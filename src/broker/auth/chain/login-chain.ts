import type { OutsideServer } from '../../../common/base/outside-server.js';
import { acceptLogin } from '../../../common/plugin/login-name.js';
import {
  type AuthDecision,
  type Authenticator,
  type AuthRequest,
  acceptAll,
  DEFAULT_TENANT,
  type Identity,
  pass,
  REFUSE,
  refuse,
  unknownMethod,
} from '../../../common/plugin/plugin.js';
import { SAVED_SOURCE } from '../saved-login.js';

export interface LoginSource {
  /** The source's name in the log, such as `auth.login[0] (jwt)`. */
  readonly name: string;
  /** See `Grant.source`. */
  readonly id: string;
  readonly authenticator: SourceAuthenticator;
  /** The only tenant that the source's listener serves. */
  readonly tenant?: string | undefined;
  /** True if a login of the default tenant is meant for that tenant, and so cannot join the listener's. */
  readonly namesTenants?: boolean;
  /** True if the source decides on every client, whatever `hasUser` says. */
  readonly isFinal?: boolean;
  /** True if the source admits only tokens that its own keys have signed. */
  readonly verifiesTokens?: boolean;
}

export interface SourceAuthenticator extends Authenticator {
  /** The server that the source asks, if it has one. */
  readonly server?: OutsideServer | undefined;
  /**
   * Tells without hashing whether a store of passwords has the user. If it has not, the chain asks it only
   * after all other sources have passed, so that an unknown user takes as long as a wrong password and later
   * sources pay nothing.
   */
  hasUser?(request: AuthRequest): boolean;
  /**
   * Takes as long as a wrong password. A source that cannot answer `hasUser` at once has this for the same
   * purpose.
   */
  verifyDecoy?(request: AuthRequest): Promise<void>;
}

/** The exchange of one source, with the request that began it. */
interface Exchange {
  readonly source: LoginSource;
  readonly inner: object;
  readonly request: AuthRequest;
}

/**
 * Asks its sources in order. The first that does not pass decides.
 *
 * A source whose server is unavailable ends the chain, because a later source might admit a client that it
 * would refuse. The exception is a source that cannot fetch its keys: a token that a later source verifies is
 * from another provider.
 */
export class LoginChain implements Authenticator {
  private readonly sources: readonly LoginSource[];
  private readonly seen: unknown[] = [];
  private changes = 0;

  constructor(sources: readonly LoginSource[]) {
    this.sources = sources;
  }

  get version(): number {
    for (const [at, { authenticator }] of this.sources.entries()) {
      if (this.seen[at] !== authenticator.version) this.changes++;
      this.seen[at] = authenticator.version;
    }
    return this.changes;
  }

  async authenticate(request: AuthRequest): Promise<AuthDecision> {
    const passed: string[] = [];
    let decoy: LoginSource | undefined;
    let outage: AuthDecision | undefined;
    for (const source of this.sources) {
      if (outage !== undefined && !source.verifiesTokens) continue;
      const isUnknown = !source.isFinal && source.authenticator.hasUser?.(request) === false;
      if (isUnknown) decoy ??= source;
      const decision = isUnknown
        ? pass('there is no such user')
        : await source.authenticator.authenticate(request);
      if (decision.kind !== 'refuse') return decidedBy(source, request, decision);
      if (source.verifiesTokens && decision.reasonCode === REFUSE.SERVER_UNAVAILABLE)
        outage ??= decidedBy(source, request, decision);
      else if (decision.passes) passed.push(`${source.name}: ${decision.detail ?? decision.reason}`);
      else
        return decidedBy(source, request, {
          ...decision,
          detail: decision.detail ?? passwordFault(source, request, decision.reasonCode),
        });
    }
    if (outage !== undefined) return outage;
    if (decoy === undefined)
      await this.sources
        .find(source => source.authenticator.verifyDecoy)
        ?.authenticator.verifyDecoy?.(request);
    const decision =
      decoy === undefined || showsNothing(request)
        ? refusalOfUnknown(request)
        : decidedBy(decoy, request, await decoy.authenticator.authenticate(request));
    return decision.kind === 'refuse' ? { ...decision, detail: passed.join('; ') } : decision;
  }

  async continue(exchange: object, data: Uint8Array | undefined): Promise<AuthDecision> {
    const { source, inner, request } = exchange as Exchange;
    return decidedBy(source, request, await source.authenticator.continue(inner, data));
  }

  /** Asks only the source that admitted the client. */
  isKnown(identity: Identity): boolean {
    const { grant } = identity;
    const source = this.sources.find(({ id, name }) =>
      grant?.source === SAVED_SOURCE ? name === grant.link : id === grant?.source,
    );
    const admitted = grant?.hasListenerTenant ? { ...identity, tenant: DEFAULT_TENANT } : identity;
    return source?.authenticator.isKnown?.(admitted) ?? true;
  }
}

function decidedBy(source: LoginSource, request: AuthRequest, decision: AuthDecision): AuthDecision {
  if (decision.kind === 'continue')
    return { ...decision, exchange: { source, inner: decision.exchange, request } satisfies Exchange };
  if (decision.kind === 'refuse')
    return {
      ...decision,
      detail: decision.detail === undefined ? source.name : `${source.name}: ${decision.detail}`,
    };
  const { established, remoteAddress, certificate } = request;
  const peer = established?.grant?.peer ?? { remoteAddress, commonName: certificate?.commonName ?? '' };
  const grant = { ...decision.terms, link: source.name, source: source.id, peer };
  const { tenant = decision.tenant } = source;
  if (tenant === decision.tenant) return { ...decision, grant };
  if (decision.tenant === DEFAULT_TENANT && (!source.namesTenants || isAnonymous(request)))
    return { ...decision, tenant, grant: { ...grant, hasListenerTenant: true } };
  const tenants = `${JSON.stringify(decision.tenant)}, but the listener serves only ${JSON.stringify(tenant)}`;
  return wrongLogin(`${source.name}: the login belongs to the tenant ${tenants}`);
}

/**
 * A store of passwords gives a wrong password and an unknown user the same answer, but operators may know
 * more.
 */
function passwordFault(
  { authenticator }: LoginSource,
  request: AuthRequest,
  reasonCode: number,
): string | undefined {
  if (reasonCode !== REFUSE.BAD_USER_NAME_OR_PASSWORD || !authenticator.hasUser?.(request)) return undefined;
  return request.password === undefined ? 'the client sends no password' : 'the password is wrong';
}

function isAnonymous(request: AuthRequest): boolean {
  return showsNothing(request) && request.certificate === undefined;
}

/** Returns whether a client sends no user name, password or authentication method. */
export function showsNothing({ userName, password, authMethod }: AuthRequest): boolean {
  return userName === undefined && password === undefined && authMethod === undefined;
}

function refusalOfUnknown(request: AuthRequest): AuthDecision {
  if (request.authMethod !== undefined) return unknownMethod(request.authMethod);
  return showsNothing(request)
    ? refuse(REFUSE.NOT_AUTHORIZED, 'anonymous clients are not let in')
    : wrongLogin();
}

/** Refuses a client with the words that every wrong login gets. Only operators see `detail`. */
export function wrongLogin(detail?: string): AuthDecision {
  return {
    kind: 'refuse',
    reasonCode: REFUSE.BAD_USER_NAME_OR_PASSWORD,
    reason: 'bad user name or password',
    detail,
  };
}

/** Refuses a client because a server that a source depends on has given no response. */
export function unavailable(detail: string): AuthDecision {
  return {
    kind: 'refuse',
    reasonCode: REFUSE.SERVER_UNAVAILABLE,
    reason: 'the login server is unavailable',
    detail,
  };
}

/** Returns a source that decides without an exchange of AUTH packets. */
export function inOneStep(authenticate: Authenticator['authenticate']): Authenticator {
  return { authenticate, continue: acceptAll.continue };
}

export const byCertificate = inOneStep(({ certificate, authMethod }) => {
  if (!certificate?.commonName) return pass('the client has no certificate with a common name');
  if (authMethod !== undefined) return pass('the client names an authentication method');
  return acceptLogin(certificate.commonName);
});

export const anonymously = inOneStep(request =>
  showsNothing(request)
    ? { kind: 'accept', tenant: DEFAULT_TENANT, user: '' }
    : pass('the client is not anonymous'),
);
