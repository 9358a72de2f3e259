import type { Clock } from '../../../common/base/env.js';
import type { Scope } from '../../../common/base/scope.js';
import { type AuthDecision, type Identity, pass, type TopicRule } from '../../../common/plugin/plugin.js';
import { type SourceAuthenticator, showsNothing, wrongLogin } from '../chain/login-chain.js';
import type { RightsRequest, RightsSource } from '../chain/rights-chain.js';
import type { PostgresLoginSettings, PostgresSettings } from '../chain/settings.js';
import { bindQuery, type QueryPurpose } from '../chain/sql-template.js';
import type { Values } from '../chain/template.js';
import { ClientRules, ruleText } from '../chain/topic-rules.js';
import { type QueuedRequest, WAITER } from '../semaphore.js';
import { PasswordVerifier, type VerifierOptions } from './password-verifier.js';
import { PostgresClient } from './postgres-client.js';
import { type FoundUser, type Rows, rulesOf, userOf } from './postgres-rows.js';
import { failureOf } from './server-failures.js';
import { readAuthorities, readPassword } from './server-files.js';
import { type SourceServer, serverLogin, serverRights } from './server-sources.js';

/** The sources that read users and rules from PostgreSQL. A client's password never reaches the database. */

/** A cached result counts as one entry for each piece of this length that it has as JSON. */
const ENTRY_LENGTH = 512;

export async function openPostgresLogin(
  settings: PostgresLoginSettings,
  options: VerifierOptions,
  clock: Clock,
  scope: Scope,
): Promise<SourceAuthenticator> {
  const server = await openServer('login', settings, scope, result => userOf(result, settings));
  const verifier = new PasswordVerifier(options, clock);
  const wrongPassword = wrongLogin('the password is wrong');
  /**
   * Without `admit` the hash is a decoy. The hash stands for the login, because a query may find its row by
   * any value.
   */
  const verify = (
    { password, [WAITER]: waiter }: QueuedRequest,
    hash: string,
    admit?: () => AuthDecision,
  ) => {
    if (password === undefined) return wrongLogin('the client sends no password');
    const attempt = { login: hash, password, hash, isDecoy: admit === undefined, waiter };
    return verifier.verify(attempt, isRight => (isRight && admit ? admit() : wrongPassword));
  };
  let decoyHash: string | undefined;
  const byTrueName = { ...server, request: (values: Values) => findUser(server, values) };
  const source = serverLogin(byTrueName, settings, clock, (user, admit, request) => {
    if ('refusal' in user) return user.refusal;
    decoyHash ??= user.hash;
    return verify(request, user.hash, admit);
  });
  const isByName = server.placeholders.every(name => name === 'username');
  return {
    ...source,
    authenticate: request =>
      isByName && showsNothing(request) ? pass('the client is anonymous') : source.authenticate(request),
    async verifyDecoy(request) {
      if (decoyHash !== undefined) await verify(request, decoyHash);
    },
  };
}

/**
 * A comparison of `char(n)` ignores trailing blanks, with which a user could escape its ban and its rules. If
 * the name without its outer blanks finds the same row, that name is therefore the user.
 */
async function findUser(server: SourceServer<FoundUser>, values: Values): Promise<FoundUser> {
  const found = await server.request(values);
  const isNamedByClient =
    'hash' in found && !found.fields.username && server.placeholders.includes('username');
  const username = values('username').trim();
  if (!isNamedByClient || username === values('username')) return found;
  const trimmed = await server.request(name => (name === 'username' ? username : values(name)));
  const isSame = 'hash' in trimmed && trimmed.hash === found.hash;
  return isSame ? { ...trimmed, fields: { ...trimmed.fields, username } } : found;
}

export async function openPostgresRights(
  settings: PostgresSettings,
  clock: Clock,
  scope: Scope,
): Promise<RightsSource> {
  const server = await openServer('rights', settings, scope, result => ({
    rules: rulesOf(result),
    byClient: new WeakMap<Identity, ClientRules>(),
  }));
  const denials = new WeakMap<RightsRequest, TopicRule>();
  const source = serverRights(server, settings, clock, ({ rules, byClient }, request) => {
    const { identity } = request;
    let own = byClient.get(identity);
    if (own === undefined) byClient.set(identity, (own = new ClientRules(rules, identity)));
    const rule = own.find(request);
    if (rule?.permission === 'deny') denials.set(request, rule);
    return rule?.permission ?? 'pass';
  });
  return {
    ...source,
    explain(request) {
      const rule = denials.get(request);
      return rule && ruleText(rule);
    },
  };
}

async function openServer<Response>(
  purpose: QueryPurpose,
  settings: PostgresSettings,
  scope: Scope,
  read: (result: Rows) => Response,
): Promise<SourceServer<Response>> {
  const { text, placeholders } = bindQuery(settings.query, purpose);
  const options = {
    name: purpose,
    key: `auth.${purpose}[]`,
    url: new URL(settings.url),
    settings,
    password: (await readPassword(settings.passwordFile)) ?? settings.password,
    tls: { ca: await readAuthorities(settings) },
    loginRemedy: 'Give the source a password.',
  };
  const client = scope.own(new PostgresClient(options, settings));
  return {
    placeholders,
    request: async values => read(await client.query(text, placeholders.map(values))),
    async probe() {
      try {
        const fields = await client.columnsOf(text, placeholders.length);
        if (fields !== undefined) read({ fields, rows: [] });
        return undefined;
      } catch (error) {
        return failureOf(error as Error);
      }
    },
    weightOf: response => Math.ceil(JSON.stringify(response).length / ENTRY_LENGTH),
  };
}
