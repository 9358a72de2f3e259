import type { Config } from '../../config/config.js';
import { authSettingsOf } from '../../config/listeners.js';
import { configuredSources } from '../../config/stored-chains.js';
import { type Finding, note } from '../../control/finding.js';
import { RULE_LIST, USER } from '../../records/access.js';
import { prefixOf, type Records } from '../../records/records.js';

/** The sources of the chains that consult stored records, each with the key that takes it. */
const SOURCES = { users: { key: 'login', kind: USER }, rules: { key: 'rights', kind: RULE_LIST } } as const;
export type StoredSource = keyof typeof SOURCES;

/**
 * Returns a finding if this node serves clients, and none of its listeners has the source. It is only a note, because
 * another node or a later configuration may use the records.
 */
export function unusedSource(config: Config, source: StoredSource): Finding | undefined {
  const { key } = SOURCES[source];
  const listeners = config.services.mqtt.enabled ? [...authSettingsOf(config).byListener.values()] : [];
  if (listeners.length === 0 || listeners.some(auth => auth[key].some(({ kind }) => kind === source)))
    return undefined;
  const command = ` "shoalmq chains set ${key} ${source}" does that for all nodes.`;
  return note(
    `The stored ${source} have no effect on node ${config.node.name}, because none of its listeners consults them.`,
    `Add the source { kind: ${source} } to auth.${key}.${config.admin.definitions && configuredSources(config, key).length === 0 ? command : ''}`,
  );
}

/** Returns the findings about the stored users and rules that exist, and that no listener consults. */
export function accessFindings(config: Config, records: Pick<Records, 'keys'>): Finding[] {
  return (['users', 'rules'] as const).flatMap(source => {
    const [finding, prefix] = [unusedSource(config, source), prefixOf(SOURCES[source].kind as typeof USER)];
    return finding !== undefined && !records.keys(prefix).next().done ? [finding] : [];
  });
}
