/** Speaks OpenID Connect with the provider. sign-on.ts loads this file at the first sign-on. */

import http from 'node:http';
import https from 'node:https';
import * as client from 'openid-client';
import type { OidcSettings } from '../../../broker/config/oidc.js';
import { isProtectedUrl, readClientSecret } from '../../../broker/config/oidc-checks.js';
import { hashOf } from '../../ops/access/secrets.js';
import { type Claims, neededClaims, trustedClaims } from '../sign-on-rules.js';
import { reasonOf, refusesClient } from './provider-failure.js';

const TIMEOUT_SECONDS = 10;
const RESPONSE_BYTES_MAX = 1024 * 1024;

export class IdentityProvider {
  private readonly settings: OidcSettings;
  /** One for each way in which the provider takes the client's secret. The one that has worked last is first. */
  private configurations: readonly client.Configuration[];

  private constructor(settings: OidcSettings, configurations: readonly client.Configuration[]) {
    this.settings = settings;
    this.configurations = configurations;
  }

  /** Reads the client's secret and the provider's description. */
  static async discover(settings: OidcSettings): Promise<IdentityProvider> {
    const issuer = settings.issuer!;
    const url = new URL(`${issuer.replace(/\/$/, '')}/.well-known/openid-configuration`);
    const secret = (await readClientSecret(settings))!;
    const plain = url.protocol === 'http:' ? [client.allowInsecureRequests] : [];
    const limits = { timeout: TIMEOUT_SECONDS, [client.customFetch]: boundedFetch };
    const discovered = await client.discovery(url, settings.clientId!, undefined, undefined, {
      ...limits,
      execute: plain,
    });
    const server = discovered.serverMetadata();
    // The library's own comparison would accept Entra's issuer for all directories, in which anybody has roles.
    const named = server.issuer;
    if (named !== issuer) throw new Error(`it calls itself ${named}, but admin.oidc.issuer is ${issuer}`);
    const configurations = clientLogins(server, secret).map(login => {
      const configuration = new client.Configuration(server, settings.clientId!, undefined, login);
      // The library would otherwise rely on TLS alone, and not check the signature of an ID token.
      for (const enable of [client.enableNonRepudiationChecks, ...plain]) enable(configuration);
      return Object.assign(configuration, limits);
    });
    return new IdentityProvider(settings, configurations);
  }

  /** Returns the address of the provider's login page for a flow. */
  async loginUrl(flow: string, prompt: 'login' | undefined): Promise<string> {
    const { expectedState, expectedNonce, pkceCodeVerifier } = checksOf(flow);
    return client.buildAuthorizationUrl(this.configurations[0]!, {
      redirect_uri: this.settings.publicUrl!,
      scope: [...new Set(['openid', ...this.settings.scopes])].join(' '),
      state: expectedState,
      nonce: expectedNonce,
      code_challenge: await client.calculatePKCECodeChallenge(pkceCodeVerifier),
      code_challenge_method: 'S256',
      ...(prompt && { prompt }),
    }).href;
  }

  /** Verifies the query with which the provider has sent the browser back, and returns the person's claims. */
  async redeem(flow: string, query: string): Promise<Claims> {
    const tokens = await this.tokensFor(flow, query);
    const configuration = this.configurations[0]!;
    const idToken = tokens.claims()!;
    const claims = trustedClaims(idToken);
    const needed = neededClaims(this.settings.rules, claims);
    const isComplete = needed.length === 0 && ('email' in claims || 'preferred_username' in claims);
    if (isComplete || configuration.serverMetadata().userinfo_endpoint === undefined) return claims;
    try {
      const userInfo = await client.fetchUserInfo(configuration, tokens.access_token, idToken.sub);
      const withheld = Object.assign({}, userInfo._claim_names, claims._claim_names);
      return { ...trustedClaims(userInfo), ...claims, _claim_names: withheld };
    } catch (error) {
      if (needed.length === 0) return claims;
      throw new Error(
        `the ID token lacks ${needed.join(', ')}, and the UserInfo endpoint has failed: ${reasonOf(error)}`,
      );
    }
  }

  /** A provider that offers two ways of sending the secret may have registered the client for either one. */
  private async tokensFor(flow: string, query: string) {
    const url = Object.assign(new URL(this.settings.publicUrl!), { search: query });
    const [first, second] = this.configurations;
    try {
      return await client.authorizationCodeGrant(first!, url, checksOf(flow));
    } catch (error) {
      if (second === undefined || !refusesClient(error)) throw error;
      const tokens = await client.authorizationCodeGrant(second, url, checksOf(flow));
      this.configurations = [second, first!];
      return tokens;
    }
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
function clientLogins(server: client.ServerMetadata, secret: string): client.ClientAuth[] {
  const takesPost = server.token_endpoint_auth_methods_supported?.includes('client_secret_post');
  return [...(takesPost ? [client.ClientSecretPost(secret)] : []), client.ClientSecretBasic(secret)];
}

/** `fetch` is avoided because it prefers HTTP/2, and fails if the provider then demands HTTP/1.1. */
async function boundedFetch(url: string, { body, ...options }: client.CustomFetchOptions): Promise<Response> {
  if (!isProtectedUrl(url)) throw new Error('one of its endpoints uses plain HTTP');
  const { request } = url.startsWith('https:') ? https : http;
  const response = await new Promise<http.IncomingMessage>((resolve, reject) =>
    request(url, options, resolve).on('error', reject).end(body?.toString()),
  );
  const chunks: Uint8Array[] = [];
  let bytes = 0;
  for await (const chunk of response) {
    bytes += chunk.length;
    if (bytes > RESPONSE_BYTES_MAX) throw new Error(`its response exceeds ${RESPONSE_BYTES_MAX} bytes`);
    chunks.push(chunk);
  }
  const headers = Object.entries(response.headers).map(([name, value]): [string, string] => [
    name,
    String(value),
  ]);
  return new Response(bytes === 0 ? null : Buffer.concat(chunks), { status: response.statusCode!, headers });
}
