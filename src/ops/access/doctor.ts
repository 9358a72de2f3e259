import type { Config } from '../../config/config.js';
import { authSettingsOf } from '../../config/listeners.js';
import { configuredSources } from '../../config/stored-chains.js';
import { type Finding, note } from '../../control/finding.js';
import { RULE_LIST, USER } from '../../records/access.js';
import { prefixOf, type Records } from '../../records/records.js';

/** The links of the chains that consult stored records, each with the key that takes it. */
const LINKS = { users: { key: 'login', kind: USER }, rules: { key: 'rights', kind: RULE_LIST } } as const;
export type StoredLink = keyof typeof LINKS;

/**
 * Returns a finding if this node serves clients, and none of its listeners has the link. It is only a note, because
 * another node or a later configuration may use the records.
 */
export function unusedLink(config: Config, link: StoredLink): Finding | undefined {
  const { key } = LINKS[link];
  const listeners = config.services.mqtt.enabled ? [...authSettingsOf(config).byListener.values()] : [];
  if (listeners.length === 0 || listeners.some(auth => auth[key].some(({ kind }) => kind === link)))
    return undefined;
  const command = ` "shoalmq chains set ${key} ${link}" does that for all nodes.`;
  return note(
    `The stored ${link} have no effect on node ${config.node.name}, because none of its listeners consults them.`,
    `Add the link { kind: ${link} } to auth.${key}.${config.admin.definitions && configuredSources(config, key).length === 0 ? command : ''}`,
  );
}

/** Returns the findings about the stored users and rules that exist, and that no listener consults. */
export function accessFindings(config: Config, records: Pick<Records, 'keys'>): Finding[] {
  return (['users', 'rules'] as const).flatMap(link => {
    const [finding, prefix] = [unusedLink(config, link), prefixOf(LINKS[link].kind as typeof USER)];
    return finding !== undefined && !records.keys(prefix).next().done ? [finding] : [];
  });
}
