import { createHash } from 'node:crypto';
import type { QueryResult } from 'pg';
import { type AuthDecision, pass, type TopicRule, UnavailableError } from '../../../common/plugin/plugin.js';
import type { Claims } from '../chain/claims.js';
import { wrongLogin } from '../chain/login-chain.js';
import { readRules } from '../chain/topic-rules.js';
import type { Scheme } from '../foreign-hashes.js';
import { secretOfRow } from '../table-secrets.js';
import { ServerError } from './server-failures.js';

/** Reads users and rules from the results of queries, in the forms of EMQX and mosquitto-go-auth. */

export type Rows = Pick<QueryResult, 'fields' | 'rows'>;

/** The id of the type `char(n)`, whose values PostgreSQL pads with blanks. */
const PADDED_TYPE = 1042;

export type FoundUser = { readonly fields: Claims } & (
  | { readonly hash: string }
  | { readonly refusal: AuthDecision }
);

/** @throws UnavailableError if the query lacks a column. */
export function userOf(result: Rows, scheme: Scheme): FoundUser {
  requireColumns(result, ['password_hash']);
  const rows = withoutPadding(result);
  const refused = (refusal: AuthDecision) => ({ refusal, fields: {} });
  if (rows.length === 0) return refused(pass('there is no such user'));
  if (rows.length > 1) return refused(wrongLogin(`the query returns ${rows.length} rows instead of one`));
  const { password_hash: stored, salt, expire_at: expiry = null, ...fields } = rows[0];
  const row = {
    secret: String(stored ?? ''),
    salt: Buffer.isBuffer(salt) ? salt : Buffer.from(String(salt ?? '')),
  };
  const secret = secretOfRow(row, scheme, 'the key ');
  if (secret.kind === 'fault') return refused(wrongLogin(`password_hash cannot be used: ${secret.why}`));
  if (expiry !== null && expiry !== Number.POSITIVE_INFINITY)
    fields.expire_at = expiry instanceof Date ? expiry.getTime() / 1_000 : expiry;
  return { hash: secret.kind === 'hash' ? secret.text : hashOf(secret.text), fields };
}

/** A plain password becomes a hash, so that no cache holds it and the comparison takes constant time. */
function hashOf(password: string): string {
  return `$sha256$prefix$$${createHash('sha256').update(password).digest('hex')}`;
}

/** @throws UnavailableError if a row is no rule. It is not skipped, because it may be meant to deny. */
export function rulesOf(result: Rows): TopicRule[] {
  const hasOnlyTopics = result.fields.length === 1;
  requireColumns(result, hasOnlyTopics ? ['topic'] : ['permission', 'action', 'topic']);
  const rules = readRules(withoutPadding(result).map(hasOnlyTopics ? goAuthRule : emqxRule));
  if (typeof rules === 'string') throw new UnavailableError(`the rows cannot be used: ${rules}`);
  return rules;
}

function withoutPadding({ fields, rows }: Rows): Rows['rows'] {
  // A row has the last of several columns with one name.
  for (const [name, type] of new Map(fields.map(field => [field.name, field.dataTypeID])))
    if (type === PADDED_TYPE) for (const row of rows) row[name] &&= row[name].replace(/(?<! ) +$/, '');
  return rows;
}

function emqxRule({ permission, action, topic, qos, retain }: Claims): object {
  return { permission, action, topic, qos, retain };
}

function goAuthRule({ topic }: Claims): object {
  const filter = String(topic ?? '').replace(/%[uc]/g, mark =>
    mark === '%u' ? `\${username}` : `\${clientid}`,
  );
  return { permission: 'allow', action: 'all', topic: filter };
}

function requireColumns({ fields }: Rows, columns: readonly string[]): void {
  const missing = columns.find(column => !fields.some(({ name }) => name === column));
  if (missing !== undefined)
    throw new ServerError(
      'outage',
      `the query returns no column ${missing}; select it, or rename one with AS`,
    );
}
