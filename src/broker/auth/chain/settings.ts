import type { Scheme } from '../foreign-hashes.js';

/** The sources of `auth.login` and `auth.rights` as plain data. config/auth-sources.ts validates them. */

export type Json = string | number | boolean | null | Json[] | { [name: string]: Json };

/** The brokers whose servers a source can ask. mosquitto-go-auth has three forms of responses. */
export const RESPONSE_FORMATS = [
  'emqx',
  'go-auth-status',
  'go-auth-text',
  'go-auth-json',
  'rabbitmq',
] as const;
export type ResponseFormat = (typeof RESPONSE_FORMATS)[number];

/** The limits of a source that asks a server. */
export interface ServerLimits {
  readonly timeoutMs: number;
  readonly connectionsMax: number;
  readonly queueMax: number;
  readonly cacheSeconds: number;
  readonly cacheEntriesMax: number;
}

export interface HttpSettings extends ServerLimits {
  readonly kind: 'http';
  readonly url: string;
  readonly method: 'POST' | 'GET';
  readonly headers: Readonly<Record<string, string>>;
  readonly body: Readonly<Record<string, Json>>;
  readonly responseFormat: ResponseFormat;
  readonly caFile?: string | undefined;
  readonly caPem?: string | undefined;
}

export interface HttpLoginSettings extends HttpSettings {
  readonly tenantField?: string | undefined;
}

export interface PostgresSettings extends ServerLimits {
  readonly kind: 'postgres';
  readonly url: string;
  readonly query: string;
  readonly username?: string | undefined;
  readonly password?: string | undefined;
  readonly passwordFile?: string | undefined;
  readonly caFile?: string | undefined;
  readonly caPem?: string | undefined;
  readonly serverName?: string | undefined;
}

export type PostgresLoginSettings = PostgresSettings & Scheme;

export interface JwtSettings {
  readonly kind: 'jwt';
  readonly from: 'password' | 'username';
  readonly secret?: string | undefined;
  readonly secretFile?: string | undefined;
  readonly secretEncoding: 'text' | 'base64';
  readonly publicKeyFile?: string | undefined;
  readonly publicKeyPem?: string | undefined;
  readonly jwksUrl?: string | undefined;
  readonly jwksRefreshSeconds: number;
  readonly jwksStaleSeconds: number;
  readonly caFile?: string | undefined;
  readonly caPem?: string | undefined;
  readonly algorithms?: readonly string[] | undefined;
  readonly issuer?: string | string[] | undefined;
  readonly audience?: string | string[] | undefined;
  readonly claims: Readonly<Record<string, string>>;
  readonly userClaim?: string | undefined;
  readonly tenantClaim?: string | undefined;
  readonly aclClaim: string;
  readonly leewaySeconds: number;
}

export type LoginSettings =
  | { readonly kind: 'certificate' | 'users' }
  | { readonly kind: 'passwordFile'; readonly file: string }
  | { readonly kind: 'plugin'; readonly module: string }
  | JwtSettings
  | HttpLoginSettings
  | PostgresLoginSettings;

export type RightsSettings =
  | { readonly kind: 'rules' }
  | { readonly kind: 'aclFile'; readonly file: string }
  | { readonly kind: 'plugin'; readonly module: string; readonly otherwise: 'deny' | 'next' }
  | HttpSettings
  | PostgresSettings;
