import { errors, type JWTPayload, type JWTVerifyOptions, jwtVerify } from 'jose';
import type { Env } from '../../base/env.js';
import { ShoalError } from '../../base/errors.js';
import { acceptanceOf, claimOf, textOf } from '../chain/claims.js';
import { inOneStep, unavailable, wrongLogin } from '../chain/login-chain.js';
import type { JwtSettings } from '../chain/settings.js';
import {
  fill,
  LOGIN_PLACEHOLDERS,
  placeholderFault,
  placeholdersOf,
  requestValues,
} from '../chain/template.js';
import {
  type AuthDecision,
  type Authenticator,
  type AuthRequest,
  pass,
  UnavailableError,
} from '../plugin.js';
import { type JwtKeys, openJwtKeys } from './jwt-keys.js';
import type { Watch } from './watched-file.js';

/**
 * The link that admits clients by a JSON Web Token. It passes a token that its keys have not signed, because another
 * link may have the key. It refuses a token that they have signed if a claim is wrong.
 */

/** With this authentication method of MQTT 5, the token is the authentication data, and can be renewed by AUTH. */
const JWT_METHOD = 'JWT';
const COMPACT_FORM = /^[\w-]+\.[\w-]+\.[\w-]*$/;

export async function openJwt(
  name: string,
  settings: JwtSettings,
  { clock, log }: Env,
  watch: Watch,
): Promise<Authenticator> {
  const fault = placeholderFault(Object.values(settings.claims).flatMap(placeholdersOf), LOGIN_PLACEHOLDERS);
  if (fault !== undefined) throw new ShoalError('SHOAL_CONFIG_INVALID', `${name} ${fault}`);
  const keys = await openJwtKeys(settings, watch, log);
  const { issuer, audience, leewaySeconds: clockTolerance } = settings;
  const options = { ...(issuer && { issuer }), ...(audience && { audience }), clockTolerance };
  return inOneStep(async request => {
    const token = tokenOf(request, settings);
    if (!COMPACT_FORM.test(token)) return pass('the client sends no token');
    let claims: JWTPayload;
    try {
      claims = await verify(token, keys, { ...options, currentDate: new Date(clock.wallMs()) });
    } catch (error) {
      return failure(error, token, keys);
    }
    const decision = admission(claims, request, settings);
    return typeof decision === 'string' ? wrongLogin(decision) : decision;
  });
}

function tokenOf({ authMethod, authData, userName, password }: AuthRequest, { from }: JwtSettings): string {
  if (authMethod !== undefined)
    return authMethod === JWT_METHOD ? Buffer.from(authData ?? []).toString() : '';
  return from === 'username' ? (userName ?? '') : Buffer.from(password ?? []).toString();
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

/** No reason quotes the token, because the log must not. */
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

function claimFailure({ claim, reason }: errors.JWTClaimValidationFailed): string {
  if (reason === 'missing') return `the token lacks the claim ${claim}`;
  if (claim === 'aud') return 'the token is meant for another audience';
  if (claim === 'iss') return 'the token is from another issuer';
  return claim === 'nbf' ? 'the token is not valid yet' : `the token's claim ${claim} is malformed`;
}

function admission(claims: JWTPayload, request: AuthRequest, settings: JwtSettings): AuthDecision | string {
  const { userClaim, tenantClaim, aclClaim, audience, leewaySeconds } = settings;
  // RFC 7519, 4.1.3 demands this refusal.
  if (claims.aud !== undefined && audience === undefined && settings.claims.aud === undefined)
    return 'the token is meant for an audience, but the link names none';
  const missing = [userClaim, tenantClaim, ...Object.keys(settings.claims)].find(
    name => name !== undefined && claimOf(claims, name) === undefined,
  );
  if (missing !== undefined) return `the token lacks the claim ${missing}`;
  const values = requestValues(request);
  let verifiedName: string | undefined;
  for (const [name, template] of Object.entries(settings.claims)) {
    const found = [claimOf(claims, name)]
      .flat()
      .map(one => (typeof one === 'boolean' ? String(one) : textOf(one)));
    if (!found.includes(fill(template, values))) return `the token's claim ${name} has another value`;
    if (template === `\${username}`) verifiedName = request.userName;
  }
  return acceptanceOf(claims, {
    tenant: tenantClaim && claimOf(claims, tenantClaim),
    user: userClaim === undefined ? (verifiedName ?? claims.sub ?? '') : claimOf(claims, userClaim),
    acl: claimOf(claims, aclClaim),
    expiresAtMs: claims.exp === undefined ? undefined : (claims.exp + leewaySeconds) * 1_000,
  });
}
