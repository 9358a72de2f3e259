import { DEFAULT_TENANT, joinLogin } from '../../common/plugin/login-name.js';
import {
  type AuthDecision,
  type Authenticator,
  type AuthRequest,
  acceptAll,
  acceptCertificates,
  REFUSE,
  refuse,
  unknownMethod,
} from '../../common/plugin/plugin.js';

/**
 * Says when a verified client certificate logs in its common name.
 *
 * | value | a client with a certificate |
 * | --- | --- |
 * | `fallback` | is its common name, unless it sends a user name that the password file decides on |
 * | `always` | is its common name, whatever user name and password it sends |
 * | `never` | logs in like a client without one, so a listener can require both a certificate and a password |
 */
export type CertificateLogin = 'fallback' | 'always' | 'never';

/** The settings of a listener that decide whom it admits without a source of logins. */
interface OpenListener {
  readonly anonymous?: boolean | undefined;
  readonly certificateLogin?: CertificateLogin | undefined;
  readonly requiresCertificates?: boolean;
  readonly tenant?: string | undefined;
}

/**
 * Returns the authenticator of a listener that has no password file. If the listener has a tenant, a name that begins with
 * another is the whole name of a user.
 */
export function withoutPasswords(listener: OpenListener): Authenticator {
  const { anonymous, certificateLogin, requiresCertificates, tenant } = listener;
  const needsProof = requiresCertificates === true && certificateLogin !== 'never';
  return {
    authenticate(request: AuthRequest) {
      // Where certificates are required, only a client of a trusted proxy can lack one.
      const lacksProof = needsProof && request.certificate === undefined;
      const inner = (anonymous ?? !lacksProof) ? acceptAll : acceptCertificates;
      const shown = lacksProof ? { ...request, userName: undefined } : request;
      const decision = inner.authenticate(shown) as AuthDecision;
      if (decision.kind !== 'accept' || tenant === undefined) return decision;
      if ([DEFAULT_TENANT, tenant].includes(decision.tenant)) return decision;
      return { ...decision, tenant: DEFAULT_TENANT, user: joinLogin(decision.tenant, decision.user) };
    },
    continue: acceptAll.continue,
  };
}

/** Applies `mode` to one of the built-in authenticators, all of which behave as `fallback` by themselves. */
export function withCertificateLogin(
  inner: Authenticator,
  mode: CertificateLogin = 'fallback',
): Authenticator {
  if (mode === 'fallback') return inner;
  return {
    authenticate(request: AuthRequest) {
      const { certificate, authMethod } = request;
      if (certificate === undefined || mode === 'never')
        return inner.authenticate({ ...request, certificate: undefined });
      if (authMethod !== undefined) return unknownMethod(authMethod);
      if (certificate.commonName === '')
        return refuse(REFUSE.NOT_AUTHORIZED, 'the client certificate has no common name');
      return inner.authenticate({ ...request, userName: undefined, password: undefined });
    },
    continue: (exchange, data) => inner.continue(exchange, data),
    get version() {
      return inner.version ?? 0;
    },
    isKnown: identity => inner.isKnown?.(identity) ?? true,
  };
}
