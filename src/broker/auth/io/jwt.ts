import { decodeJwt, errors, type JWTPayload, type JWTVerifyOptions, jwtVerify } from 'jose';
import type { Env } from '../../../common/base/env.js';
import { ShoalError } from '../../../common/base/errors.js';
import {
  type AuthDecision,
  type AuthRequest,
  pass,
  UnavailableError,
} from '../../../common/plugin/plugin.js';
import { acceptanceOf, type Claims, claimOf, textOf, timeMsOf } from '../chain/claims.js';
import { inOneStep, type SourceAuthenticator, unavailable, wrongLogin } from '../chain/login-chain.js';
import type { JwtSettings } from '../chain/settings.js';
import {
  fill,
  LOGIN_PLACEHOLDERS,
  placeholderError,
  placeholdersOf,
  requestValues,
  type Values,
} from '../chain/template.js';
import { type JwtKeys, openJwtKeys } from './jwt-keys.js';
import type { Resources } from './sources.js';

/**
 * The source that admits clients by a JSON Web Token. It passes a token from another issuer, for another
 * audience or signed with another key, because that may be meant for another source. It refuses any other
 * token with a wrong claim.
 */

/** With this authentication method of MQTT 5, the token is the authentication data, and can be renewed by AUTH. */
const JWT_METHOD = 'JWT';
const COMPACT_FORM = /^[\w-]+\.[\w-]+\.[\w-]*$/;
/** These claims list their values with blanks between them (RFC 8693, 4.2). Entra ID has the second name. */
const SCOPE_CLAIMS = ['scope', 'scp'];

export async function openJwt(
  name: string,
  settings: JwtSettings,
  env: Env,
  resources: Resources,
): Promise<SourceAuthenticator> {
  const error = placeholderError(Object.values(settings.claims).flatMap(placeholdersOf), LOGIN_PLACEHOLDERS);
  if (error !== undefined) throw new ShoalError('SHOAL_CONFIG_INVALID', `${name} ${error}`);
  const keys = await openJwtKeys(name, settings, env, resources);
  const authenticator = inOneStep(async request => {
    const token = tokenOf(request, settings);
    if (!COMPACT_FORM.test(token)) return pass('the client sends no token');
    let claims: JWTPayload;
    try {
      // This check comes before that of the signature, so that a token never waits for the keys of another issuer.
      const foreign = foreignReason(decodeJwt(token), settings);
      if (foreign !== undefined) return pass(foreign);
      const currentDate = new Date(env.clock.wallMs());
      claims = await verify(token, keys, { clockTolerance: settings.leewaySeconds, currentDate });
    } catch (error) {
      return failure(error, token, keys);
    }
    const decision = admission(claims, request, settings, env.clock.wallMs());
    return typeof decision === 'string' ? wrongLogin(decision) : decision;
  });
  return { ...authenticator, server: keys.server };
}

function tokenOf({ authMethod, authData, userName, password }: AuthRequest, { from }: JwtSettings): string {
  if (authMethod !== undefined)
    return authMethod === JWT_METHOD ? Buffer.from(authData ?? []).toString() : '';
  return from === 'username' ? (userName ?? '') : Buffer.from(password ?? []).toString();
}

/** Returns the reason why a token is not meant for this source, if there is one. */
function foreignReason({ iss, aud }: Claims, { issuer, audience, claims }: JwtSettings): string | undefined {
  if (issuer !== undefined && ![issuer].flat().some(one => one === iss))
    return iss === undefined ? 'the token lacks the claim iss' : 'the token is from another issuer';
  if (audience !== undefined && ![audience].flat().some(one => [aud].flat().includes(one)))
    return aud === undefined ? 'the token lacks the claim aud' : 'the token is meant for another audience';
  // RFC 7519, 4.1.3 forbids accepting such a token.
  if (aud !== undefined && audience === undefined && claims.aud === undefined)
    return 'the token is meant for an audience, but the source names none';
  return undefined;
}

async function verify(
  token: string,
  { key, algorithms }: JwtKeys,
  options: JWTVerifyOptions,
): Promise<JWTPayload> {
  try {
    return (await jwtVerify(token, key, { ...options, algorithms })).payload;
  } catch (error) {
    if (!(error instanceof errors.JWKSMultipleMatchingKeys)) throw error;
    // A token without a key id may be signed by any key of the set.
    for await (const one of error) {
      try {
        return (await jwtVerify(token, one, { ...options, algorithms })).payload;
      } catch (other) {
        if (!(other instanceof errors.JWSSignatureVerificationFailed)) throw other;
      }
    }
    throw new errors.JWSSignatureVerificationFailed();
  }
}

/** The reason never quotes the token, because it is logged. */
function failure(error: unknown, token: string, { algorithms }: JwtKeys): AuthDecision {
  if (error instanceof UnavailableError) return unavailable(error.message);
  if (error instanceof errors.JWTExpired) return wrongLogin('the token has expired');
  if (error instanceof errors.JWTClaimValidationFailed) return wrongLogin(claimFailure(error));
  if (token.endsWith('.')) return pass('the token is not signed');
  if (error instanceof errors.JOSEAlgNotAllowed)
    return pass(`the token is signed with another algorithm than ${algorithms.join(', ')}`);
  if (error instanceof errors.JWSSignatureVerificationFailed || error instanceof errors.JWKSNoMatchingKey)
    return pass('the token is signed with another key');
  return pass(
    error instanceof errors.JOSEError
      ? 'the token is malformed'
      : "the token's algorithm does not fit the key",
  );
}

function claimFailure({ claim }: errors.JWTClaimValidationFailed): string {
  return claim === 'nbf' ? 'the token is not valid yet' : `the token's claim ${claim} is malformed`;
}

function admission(
  claims: JWTPayload,
  request: AuthRequest,
  settings: JwtSettings,
  nowMs: number,
): AuthDecision | string {
  const { userClaim, tenantClaim, aclClaim, leewaySeconds } = settings;
  const expiresAtMs = claims.exp === undefined ? undefined : timeMsOf(claims.exp) + leewaySeconds * 1_000;
  if (expiresAtMs !== undefined && !(expiresAtMs > nowMs))
    return Number.isNaN(expiresAtMs) ? "the token's claim exp is malformed" : 'the token has expired';
  const missing = [userClaim, tenantClaim, ...Object.keys(settings.claims)].find(
    name => name !== undefined && claimOf(claims, name) === undefined,
  );
  if (missing !== undefined) return `the token lacks the claim ${missing}`;
  const values = requestValues(request);
  let verifiedName: string | undefined;
  for (const [name, template] of Object.entries(settings.claims)) {
    if (!hasValue(claims, name, template, values)) return `the token's claim ${name} has another value`;
    if (template === `\${username}`) verifiedName = request.userName;
  }
  return acceptanceOf(claims, {
    tenant: tenantClaim && claimOf(claims, tenantClaim),
    user: userClaim === undefined ? (verifiedName ?? claims.sub ?? '') : claimOf(claims, userClaim),
    acl: claimOf(claims, aclClaim),
    expiresAtMs,
  });
}

/** Returns whether a claim is or lists the value of the template. A claim of scopes must list each of its words. */
function hasValue(claims: Claims, name: string, template: string, values: Values): boolean {
  const found = [claimOf(claims, name)]
    .flat()
    .map(one => (typeof one === 'boolean' ? String(one) : textOf(one)));
  if (found.includes(fill(template, values))) return true;
  if (!SCOPE_CLAIMS.includes(name)) return false;
  const scopes = found.flatMap((one): string[] => one?.match(/[^ ]+/g) ?? []);
  // The template is split before it is filled, so that a blank in a client's id or name separates nothing.
  return template.split(' ').every(word => scopes.includes(fill(word, values)));
}
