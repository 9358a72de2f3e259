import { z } from 'zod';
import { EXAMPLES, unitOf } from '../../common/base/units.js';
import { RESPONSE_FORMATS } from '../auth/chain/settings.js';
import { bindQuery, type QueryPurpose } from '../auth/chain/sql-template.js';
import { HASH_ALGORITHMS, SALT_POSITIONS } from '../auth/foreign-hashes.js';
import { sinkKindOf, urlError, withLoginHint } from './bridge-urls.js';
import { HIDDEN, shownKey, shownTargetUrl } from './redaction.js';
import { pem, text, whole, withFacts } from './values.js';

/** Declares the sources of `auth.login` and `auth.rights`. docs/authentication.md explains their keys. */

const texts = z.union([text, z.array(text).min(1)]);
/** YAML reads `7` and `true` as no strings, but they mean the same here. */
const word = z.union([z.string(), z.number(), z.boolean()]).pipe(z.coerce.string());

/** A client must not be able to choose the server, so no placeholder may stand before the path. */
const url = text.refine(
  value => /^https?:\/\/[^/?#{}]+([/?]|$)/.test(value) && URL.canParse(value),
  'must begin with http:// or https:// and a host without placeholders',
);

const caPem = pem.optional().describe("authorities of the server's certificate, as PEM text");

const serverLimits = (connectionsMax: number, cacheSeconds: number) => ({
  timeoutMs: whole(5_000, 10, 600_000, 'time that the server has for an answer'),
  connectionsMax: whole(connectionsMax, 1, 4_096, 'connections of each thread'),
  queueMax: whole(10_000, 0, 1_000_000, 'requests that may wait for a connection'),
  cacheSeconds: whole(cacheSeconds, 0, 86_400, 'time for which an answer is reused'),
  cacheEntriesMax: whole(100_000, 2, 10_000_000, 'answers that each thread keeps'),
});

const http = (cacheSeconds: number) => ({
  kind: z.literal('http'),
  url,
  method: z
    .string()
    .toUpperCase()
    .pipe(z.enum(['POST', 'GET']))
    .default('POST'),
  headers: z
    .record(
      z.string().regex(/^[\w!#$%&'*+.^`|~-]+$/),
      word.pipe(z.string().regex(/^[ -~]*$/, 'must be printable ASCII')),
    )
    .default({}),
  body: z.record(z.string(), z.json()).default({}),
  responseFormat: z.enum(RESPONSE_FORMATS).default('emqx'),
  caFile: text.optional(),
  caPem,
  ...serverLimits(128, cacheSeconds),
});

const checkedText = (errorOf: (value: string) => string | undefined) =>
  text.superRefine((value, context) => {
    const message = errorOf(value);
    if (message !== undefined) context.addIssue({ code: 'custom', message });
  });

function postgresUrlError(value: string): string | undefined {
  if (
    sinkKindOf(value) !== 'postgres' ||
    !URL.canParse(value) ||
    /^[^/]*\/\/([^/]*@)?[^/@]*,[^/@]*\//.test(value)
  )
    return withLoginHint(
      value,
      'must name one host and a database, as in postgres://shoal@127.0.0.1:5432/iot',
    );
  return /[?&]ssl(cert|key|password)=/.test(value)
    ? 'takes no client certificate; use a password'
    : urlError(value);
}

const postgres = (purpose: QueryPurpose, cacheSeconds: number) => ({
  kind: z.literal('postgres'),
  url: checkedText(postgresUrlError),
  query: checkedText(query => bindQuery(query, purpose).error),
  username: text.optional(),
  password: text.optional(),
  passwordFile: text.optional(),
  caFile: text.optional(),
  caPem,
  serverName: text.optional(),
  ...serverLimits(4, cacheSeconds),
});

const postgresLogin = z
  .strictObject({
    ...postgres('login', 0),
    hash: z.enum(HASH_ALGORITHMS).optional(),
    salt: z.enum(SALT_POSITIONS).optional(),
    iterations: z.number().int().min(1).max(9_999_999).optional(),
  })
  .refine(
    ({ hash = '', iterations }) => hash.startsWith('pbkdf2-') === (iterations !== undefined),
    'needs iterations for a pbkdf2 hash, and for no other',
  );

const ALGORITHM = /^((HS|RS|PS|ES)(256|384|512)|EdDSA|Ed25519)$/;

const jwt = z
  .strictObject({
    kind: z.literal('jwt'),
    from: z.enum(['password', 'username']).default('password'),
    secret: text.optional(),
    secretFile: text.optional(),
    secretEncoding: z.enum(['text', 'base64']).default('text'),
    publicKeyFile: text.optional(),
    publicKeyPem: pem.optional(),
    jwksUrl: url.optional(),
    jwksRefreshSeconds: whole(300, 1, 86_400),
    jwksStaleSeconds: whole(86_400, 0, 31_536_000),
    caFile: text.optional(),
    caPem,
    algorithms: z
      .array(z.string().regex(ALGORITHM, 'must be a signature algorithm such as RS256'))
      .min(1)
      .optional(),
    issuer: texts.optional(),
    audience: texts.optional(),
    claims: z.record(z.string(), word).default({}),
    userClaim: text.optional(),
    tenantClaim: text.optional(),
    aclClaim: text.default('acl'),
    leewaySeconds: whole(0, 0, 3_600),
  })
  .refine(
    ({ secret, secretFile, publicKeyPem, publicKeyFile, jwksUrl }) =>
      [secret, secretFile, publicKeyPem, publicKeyFile, jwksUrl].filter(Boolean).length === 1,
    'needs exactly one of secretFile, publicKeyFile and jwksUrl, or a pasted secret or publicKeyPem instead',
  )
  .refine(
    ({ caFile, caPem, jwksUrl }) => (caFile ?? caPem) === undefined || jwksUrl !== undefined,
    'takes a caFile only for a jwksUrl; the same holds for caPem',
  )
  .refine(
    ({ algorithms = [], secret, secretFile }) =>
      algorithms.every(name => name.startsWith('HS') === ((secret ?? secretFile) !== undefined)),
    'needs HS algorithms for a secret, and others for public keys',
  );

export const SOURCES_MAX = 16;

const chainOf = <Source extends z.ZodType>(source: Source) =>
  withFacts(
    { isSecret: true, redactItem: withoutSourceSecrets, holds: 'items' },
    z.array(source).max(SOURCES_MAX),
  );

export const loginSources = chainOf(
  z.discriminatedUnion('kind', [
    z.strictObject({ kind: z.literal('certificate') }),
    z.strictObject({ kind: z.literal('passwordFile'), file: text }),
    z.strictObject({ kind: z.literal('users') }),
    jwt,
    z.strictObject({ ...http(0), tenantField: text.optional() }),
    postgresLogin,
    z.strictObject({ kind: z.literal('plugin'), module: text }),
  ]),
);

export const rightsSources = chainOf(
  z.discriminatedUnion('kind', [
    z.strictObject({ kind: z.literal('aclFile'), file: text }),
    z.strictObject({ kind: z.literal('rules') }),
    z.strictObject(http(60)),
    z.strictObject(postgres('rights', 60)),
    z.strictObject({
      kind: z.literal('plugin'),
      module: text,
      otherwise: z.enum(['deny', 'next']).default('deny'),
    }),
  ]),
);

/** Describes the faults inside a list of sources without their values, which may be secrets. */
export function sourceErrors(key: string, source: string, { issues }: z.ZodError): string {
  const placeOf = (path: readonly PropertyKey[]) =>
    path.map(step => (typeof step === 'number' ? `[${step}]` : `.${shownKey(String(step))}`)).join('');
  const textOf = ({ path, message, code }: z.core.$ZodIssue) => {
    const unit = path.length === 2 && code === 'invalid_type' ? unitOf(String(path[1])) : 'count';
    return unit === 'count' ? message : `must be ${EXAMPLES[unit]}, within its range`;
  };
  return issues.map(issue => `${key}${placeOf(issue.path)} (from ${source}): ${textOf(issue)}`).join('; ');
}

/** Hides every part of a source's requests that could hold a secret. Only a placeholder by itself is certainly none. */
function withoutSourceSecrets(source: object): object {
  const shown = Object.entries(source).map(([name, value]) => {
    if (name === 'password' || name === 'secret') return [name, HIDDEN];
    if (name === 'headers' || name === 'body') return [name, hidden(value)];
    return [name, name === 'url' || name === 'jwksUrl' ? shownTargetUrl(value) : value];
  });
  return Object.fromEntries(shown);
}

function hidden(fields: object): object {
  const shown = (value: unknown) =>
    typeof value === 'string' && /^\$\{[\w.]+\}$/.test(value) ? value : HIDDEN;
  return Object.fromEntries(Object.entries(fields).map(([name, value]) => [shownKey(name), shown(value)]));
}
