/** Speaks OpenID Connect with the provider. sign-on.ts loads this file at the first sign-on. */
import * as client from 'openid-client';
import type { OidcSettings } from '../../config/oidc.js';
import { isProtectedUrl, readClientSecret } from '../../config/oidc-checks.js';
import { hashOf } from '../../ops/access/secrets.js';
import { type Claims, missingClaims, trustedClaims } from '../sign-on-rules.js';

const TIMEOUT_SECONDS = 10;
const RESPONSE_BYTES_MAX = 1024 * 1024;

export class IdentityProvider {
  private readonly settings: OidcSettings;
  private readonly configuration: client.Configuration;

  private constructor(settings: OidcSettings, configuration: client.Configuration) {
    this.settings = settings;
    this.configuration = configuration;
  }

  /** Reads the client's secret and the provider's description. */
  static async discover(settings: OidcSettings): Promise<IdentityProvider> {
    const issuer = settings.issuer!;
    const url = new URL(`${issuer.replace(/\/$/, '')}/.well-known/openid-configuration`);
    const login = clientLogin((await readClientSecret(settings))!);
    const plain = url.protocol === 'http:' ? [client.allowInsecureRequests] : [];
    const configuration = await client.discovery(url, settings.clientId!, undefined, login, {
      timeout: TIMEOUT_SECONDS,
      [client.customFetch]: boundedFetch,
      // The library would otherwise rely on TLS alone, and not check the signature of an ID token.
      execute: [client.enableNonRepudiationChecks, ...plain],
    });
    // The library's own comparison would accept Entra's issuer for all directories, in which anybody has roles.
    const named = configuration.serverMetadata().issuer;
    if (named !== issuer) throw new Error(`it calls itself ${named}, but admin.oidc.issuer is ${issuer}`);
    return new IdentityProvider(settings, configuration);
  }

  /** Returns the address of the provider's login page for a flow. */
  async loginUrl(flow: string): Promise<string> {
    const { expectedState, expectedNonce, pkceCodeVerifier } = checksOf(flow);
    return client.buildAuthorizationUrl(this.configuration, {
      redirect_uri: this.settings.publicUrl!,
      scope: [...new Set(['openid', ...this.settings.scopes])].join(' '),
      state: expectedState,
      nonce: expectedNonce,
      code_challenge: await client.calculatePKCECodeChallenge(pkceCodeVerifier),
      code_challenge_method: 'S256',
    }).href;
  }

  /** Verifies the query with which the provider has sent the browser back, and returns the person's claims. */
  async redeem(flow: string, query: string): Promise<Claims> {
    const { configuration, settings } = this;
    const url = Object.assign(new URL(settings.publicUrl!), { search: query });
    const tokens = await client.authorizationCodeGrant(configuration, url, checksOf(flow));
    const idToken = tokens.claims()!;
    const claims = trustedClaims(idToken);
    const hasName = 'email' in claims || 'preferred_username' in claims;
    const isComplete = hasName && missingClaims(settings.rules, claims).length === 0;
    if (isComplete || configuration.serverMetadata().userinfo_endpoint === undefined) return claims;
    const userInfo = await client.fetchUserInfo(configuration, tokens.access_token, idToken.sub);
    return { ...trustedClaims(userInfo), ...claims };
  }
}

/** Derives the three secrets of a flow. None of them reveals the flow or one of the others. */
function checksOf(flow: string): Record<'expectedState' | 'expectedNonce' | 'pkceCodeVerifier', string> {
  return {
    expectedState: hashOf(`state ${flow}`),
    expectedNonce: hashOf(`nonce ${flow}`),
    pkceCodeVerifier: hashOf(`verifier ${flow}`),
  };
}

/** Prefers the secret in the body, because providers disagree on how it is encoded in a header. */
function clientLogin(secret: string): client.ClientAuth {
  return (server, ...request) => {
    const takesPost = server.token_endpoint_auth_methods_supported?.includes('client_secret_post');
    return (takesPost ? client.ClientSecretPost : client.ClientSecretBasic)(secret)(server, ...request);
  };
}

async function boundedFetch(url: string, options: client.CustomFetchOptions): Promise<Response> {
  if (!isProtectedUrl(url)) throw new Error('one of its endpoints uses plain HTTP');
  const response = await fetch(url, options as RequestInit);
  const chunks: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of response.body ?? []) {
    bytes += chunk.length;
    if (bytes > RESPONSE_BYTES_MAX) throw new Error(`its response exceeds ${RESPONSE_BYTES_MAX} bytes`);
    chunks.push(chunk);
  }
  return new Response(bytes === 0 ? null : Buffer.concat(chunks), response);
}
