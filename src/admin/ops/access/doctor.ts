import type { Config } from '../../../broker/config/config.js';
import { authSettingsOf, listenersUsing } from '../../../broker/config/listeners.js';
import { configuredSources } from '../../../broker/config/stored-chains.js';
import { deniesUnmatched, RULE_LIST, UNMATCHED_DENIAL, USER } from '../../../broker/records/access.js';
import { prefixOf, type Records } from '../../../broker/records/records.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { clean, type Finding, list, note } from '../../control/finding.js';
import { listsWith } from './rule-differences.js';

/** The sources of the chains that consult stored records, each with the key that takes it. */
const SOURCES = { users: { key: 'login', kind: USER }, rules: { key: 'rights', kind: RULE_LIST } } as const;
export type StoredSource = keyof typeof SOURCES;

/** Returns whether a listener has no source of rights, so that the stored rules decide. */
export function usesRulesByDefault(config: Config): boolean {
  return config.services.mqtt.enabled && listenersUsing(config, ['rights']).length > 0;
}

/**
 * Returns a finding if this node serves clients, and none of its listeners has the source. It is only a note, because
 * another node or a later configuration may use the records.
 */
export function unusedSource(config: Config, source: StoredSource): Finding | undefined {
  const { key } = SOURCES[source];
  const listeners = config.services.mqtt.enabled ? [...authSettingsOf(config).byListener.values()] : [];
  if (listeners.length === 0 || listeners.some(auth => auth[key].some(({ kind }) => kind === source)))
    return undefined;
  if (source === 'rules' && usesRulesByDefault(config)) return undefined;
  if (source === 'rules' && listeners.some(({ rightsSection }) => rightsSection === 'auth'))
    return note(
      `Only the denials of the stored rules apply on node ${config.node.name}, because other sources decide what is allowed.`,
      'Add the source { kind: rules } to the chain of rights.',
    );
  const isOpen = source === 'users' && configuredSources(config, key).length === 0;
  return note(
    `The stored ${source} have no effect on node ${config.node.name}, because none of its listeners consults them.`,
    isOpen
      ? 'Start each node with auth.requireLogins: true.'
      : `Add the source { kind: ${source} } to auth.${key}.`,
  );
}

/** Returns the command, in quotes, that decides on the unmatched topics of a tenant or of `ALL_TENANTS`. */
export function unmatchedCommand(permission: 'allow' | 'deny', scope: string): string {
  const option =
    scope === ALL_TENANTS ? ' --all-tenants' : scope === DEFAULT_TENANT ? '' : ` --tenant ${clean(scope)}`;
  return `"shoalmq acl unmatched ${permission}${option}"`;
}

/** Describes tenants that have allow rules, and allow the other topics too. */
export function unrestrictedTenants(tenants: readonly string[]): Finding {
  const names = tenants.map(name => (name === ALL_TENANTS ? 'all tenants' : name));
  return note(
    `The allow rules of these tenants restrict nobody, because the topics that no rule matches are allowed too: ${clean(list(names))}.`,
    `Check the rules with "shoalmq acl list". To deny all other topics, run ${unmatchedCommand('deny', tenants[0] ?? DEFAULT_TENANT)}.`,
  );
}

export function accessFindings(config: Config, records: Records): Finding[] {
  if (!usesRulesByDefault(config)) return unusedRecords(config, records);
  const open = tenantsWithAllowRules(records, one => !deniesUnmatched(records, one));
  const allows = (idPrefix: string) => !listsWith(records, 'allow', idPrefix).next().done;
  const marks = prefixOf(UNMATCHED_DENIAL);
  const closed = (
    allows(`${ALL_TENANTS}/`) ? [] : Array.from(records.keys(marks), key => key.slice(marks.length))
  ).filter(tenant => !allows(tenant && `${tenant}/`));
  const what = `No client can publish or subscribe, because no rule allows anything, in: ${clean(list(closed.map(one => one || 'all tenants')))}.`;
  return [
    ...unusedRecords(config, records),
    ...(open.length > 0 ? [unrestrictedTenants(open)] : []),
    ...(closed.length > 0
      ? [note(what, `Add an allow rule, or run ${unmatchedCommand('allow', closed[0]!)}.`)]
      : []),
  ];
}

export function tenantsWithAllowRules(records: Records, isWanted: (tenant: string) => boolean): string[] {
  return [...records.usageByPrefix.keys()].flatMap(prefix => {
    const tenant = prefix.slice(prefixOf(RULE_LIST).length, -1);
    const isConcerned = prefix.startsWith(prefixOf(RULE_LIST)) && isWanted(tenant);
    return isConcerned && !listsWith(records, 'allow', `${tenant}/`).next().done ? tenant : [];
  });
}

/** Returns the findings about the stored users and rules that exist, and that no listener consults. */
function unusedRecords(config: Config, records: Records): Finding[] {
  return (['users', 'rules'] as const).flatMap(source => {
    const [finding, prefix] = [unusedSource(config, source), prefixOf(SOURCES[source].kind as typeof USER)];
    return finding !== undefined && !records.keys(prefix).next().done ? [finding] : [];
  });
}
