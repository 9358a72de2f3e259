import type { Subject } from '../../broker/auth/chain/stored-rules.js';
import type { DynamicSecurity } from '../../broker/config/mosquitto-dynsec.js';
import { RULE_LIST, ruleListId, USER, userId } from '../../broker/records/access.js';
import { FileJournal } from '../../broker/records/io/journal.js';
import { Records, RecordsError } from '../../broker/records/records.js';
import type { Log } from '../../common/base/env.js';
import { ShoalError } from '../../common/base/errors.js';
import { Scope } from '../../common/base/scope.js';
import { DEFAULT_TENANT, type TopicRule } from '../../common/plugin/plugin.js';
import { DataDir } from '../../storage/kv/io/data-dir.js';

/**
 * Stores the users and rules of mosquitto's dynamic security plugin in the data directory of a stopped node. Returns the
 * users and rules that the directory has besides them.
 */
export async function importDynamicSecurity(
  found: DynamicSecurity,
  dataDir: string,
  log: Log,
): Promise<string[]> {
  const scope = new Scope();
  try {
    scope.own(await DataDir.open(dataDir, log));
    return await store(found, new Records(scope.own(await FileJournal.open(dataDir)), log));
  } catch (cause) {
    if (!(cause instanceof RecordsError)) throw cause;
    throw new ShoalError('SHOAL_AUTH_FILE', cause.message, {
      cause,
      remedy: 'Correct that, and import again.',
    });
  } finally {
    await scope.close();
  }
}

async function store(
  { users, anonymousRules, leftOut }: DynamicSecurity,
  records: Records,
): Promise<string[]> {
  const tenant = DEFAULT_TENANT;
  const changedAtMs = Date.now();
  const setRules = (subject: Subject, rules: readonly TopicRule[]) =>
    records.update(RULE_LIST, ruleListId(subject), () =>
      rules.length > 0 ? { ...subject, rules, changedAtMs } : undefined,
    );
  const stored = new Set(Array.from(records.list(USER, `${tenant}/`), ({ name }) => name));
  for (const name of leftOut.filter(one => stored.has(one)))
    await records.update(USER, userId({ tenant, name }), () => undefined);
  // A user's rules come first, so that an import that fails half-way admits nobody without them.
  for (const { name, hash, rules } of users) {
    await setRules({ tenant, kind: 'user', name }, rules);
    await records.update(USER, userId({ tenant, name }), () => ({ tenant, name, hash, changedAtMs }));
  }
  await setRules({ tenant, kind: 'all', name: '' }, anonymousRules);
  const imported = new Set(users.map(({ name }) => name));
  const others = [...records.list(USER)].filter(user => user.tenant !== tenant || !imported.has(user.name));
  const byClientId = [...records.list(RULE_LIST, `${tenant}/client/`)];
  return [
    ...others.map(user => `the user ${userId(user)}`),
    ...byClientId.map(({ name }) => `rules for the client id ${name}`),
  ];
}
