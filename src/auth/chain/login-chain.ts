import type { OutsideServer } from '../../base/outside-server.js';
import { acceptLogin } from '../../plugin/login-name.js';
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
} from '../../plugin/plugin.js';
import { SAVED_SOURCE } from '../saved-login.js';

export interface LoginLink {
  /** The link's name in the log, such as `auth.login[0] (jwt)`. */
  readonly name: string;
  /** See `Grant.source`. */
  readonly source: string;
  readonly authenticator: LinkAuthenticator;
  /** The only tenant that the link's listener serves. */
  readonly tenant?: string | undefined;
  /** True if a login of the default tenant is meant for that tenant, and so cannot join the listener's. */
  readonly namesTenants?: boolean;
  /** True if the link decides on every client, whatever `hasUser` says. */
  readonly isFinal?: boolean;
  /** True if the link admits only tokens that its own keys have signed. */
  readonly verifiesTokens?: boolean;
}

export interface LinkAuthenticator extends Authenticator {
  /** The server that the source asks, if it has one. */
  readonly server?: OutsideServer | undefined;
  /**
   * Tells without hashing whether a store of passwords has the user. If it has not, the chain asks it only after all
   * other links have passed, so that an unknown user takes as long as a wrong password and later links pay nothing.
   */
  hasUser?(request: AuthRequest): boolean;
  /** Takes as long as a wrong password. A link that cannot answer `hasUser` at once has this for the same purpose. */
  verifyDecoy?(request: AuthRequest): Promise<void>;
}

/** The exchange of one link, with the request that began it. */
interface Exchange {
  readonly link: LoginLink;
  readonly inner: object;
  readonly request: AuthRequest;
}

/**
 * Asks its links in order. The first that does not pass decides.
 *
 * A link whose server is unavailable ends the chain, because a later link might admit a client that it would refuse. The
 * exception is a link that cannot fetch its keys: a token that a later link verifies is from another provider.
 */
export class LoginChain implements Authenticator {
  private readonly links: readonly LoginLink[];
  private readonly seen: unknown[] = [];
  private changes = 0;

  constructor(links: readonly LoginLink[]) {
    this.links = links;
  }

  get version(): number {
    for (const [at, { authenticator }] of this.links.entries()) {
      if (this.seen[at] !== authenticator.version) this.changes++;
      this.seen[at] = authenticator.version;
    }
    return this.changes;
  }

  async authenticate(request: AuthRequest): Promise<AuthDecision> {
    const passed: string[] = [];
    let decoy: LoginLink | undefined;
    let outage: AuthDecision | undefined;
    for (const link of this.links) {
      if (outage !== undefined && !link.verifiesTokens) continue;
      const isUnknown = !link.isFinal && link.authenticator.hasUser?.(request) === false;
      if (isUnknown) decoy ??= link;
      const decision = isUnknown
        ? pass('there is no such user')
        : await link.authenticator.authenticate(request);
      if (decision.kind !== 'refuse') return decidedBy(link, request, decision);
      if (link.verifiesTokens && decision.reasonCode === REFUSE.SERVER_UNAVAILABLE)
        outage ??= decidedBy(link, request, decision);
      else if (decision.passes) passed.push(`${link.name}: ${decision.detail ?? decision.reason}`);
      else
        return decidedBy(link, request, {
          ...decision,
          detail: decision.detail ?? passwordFault(link, request, decision.reasonCode),
        });
    }
    if (outage !== undefined) return outage;
    if (decoy === undefined)
      await this.links.find(link => link.authenticator.verifyDecoy)?.authenticator.verifyDecoy?.(request);
    const decision =
      decoy === undefined || showsNothing(request)
        ? refusalOfUnknown(request)
        : decidedBy(decoy, request, await decoy.authenticator.authenticate(request));
    return decision.kind === 'refuse' ? { ...decision, detail: passed.join('; ') } : decision;
  }

  async continue(exchange: object, data: Uint8Array | undefined): Promise<AuthDecision> {
    const { link, inner, request } = exchange as Exchange;
    return decidedBy(link, request, await link.authenticator.continue(inner, data));
  }

  /** Asks only the link that admitted the client. */
  isKnown(identity: Identity): boolean {
    const { grant } = identity;
    const link = this.links.find(({ source, name }) =>
      grant?.source === SAVED_SOURCE ? name === grant.link : source === grant?.source,
    );
    const admitted = grant?.hasListenerTenant ? { ...identity, tenant: DEFAULT_TENANT } : identity;
    return link?.authenticator.isKnown?.(admitted) ?? true;
  }
}

function decidedBy(link: LoginLink, request: AuthRequest, decision: AuthDecision): AuthDecision {
  if (decision.kind === 'continue')
    return { ...decision, exchange: { link, inner: decision.exchange, request } satisfies Exchange };
  if (decision.kind === 'refuse')
    return {
      ...decision,
      detail: decision.detail === undefined ? link.name : `${link.name}: ${decision.detail}`,
    };
  const { established, remoteAddress, certificate } = request;
  const peer = established?.grant?.peer ?? { remoteAddress, commonName: certificate?.commonName ?? '' };
  const grant = { ...decision.terms, link: link.name, source: link.source, peer };
  const { tenant = decision.tenant } = link;
  if (tenant === decision.tenant) return { ...decision, grant };
  if (decision.tenant === DEFAULT_TENANT && (!link.namesTenants || isAnonymous(request)))
    return { ...decision, tenant, grant: { ...grant, hasListenerTenant: true } };
  const tenants = `${JSON.stringify(decision.tenant)}, but the listener serves only ${JSON.stringify(tenant)}`;
  return wrongLogin(`${link.name}: the login belongs to the tenant ${tenants}`);
}

/** A store of passwords gives a wrong password and an unknown user the same answer, but operators may know more. */
function passwordFault(
  { authenticator }: LoginLink,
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

/** Refuses a client because a server that a link depends on has given no response. */
export function unavailable(detail: string): AuthDecision {
  return {
    kind: 'refuse',
    reasonCode: REFUSE.SERVER_UNAVAILABLE,
    reason: 'the login server is unavailable',
    detail,
  };
}

/** Returns a link that decides without an exchange of AUTH packets. */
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
