import { type Authenticator, type AuthRequest, REFUSE, refuse, unknownMethod } from './plugin.js';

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
