import type { RuleSources, UserSources } from '../../../../../../src/admin/ops/access/settings.js';
import type { Records } from '../../../../../../src/broker/records/records.js';

/** Returns the sources of a node whose chain names the stored rules. */
export function ruleSources(records: Records, changes: Partial<RuleSources> = {}): RuleSources & UserSources {
  return {
    records,
    env: { clock: { wallMs: () => 0, monotonicMs: () => 0 } },
    unusedSource: () => undefined,
    forecast: async () => [],
    clients: { list: async () => ({ items: [], missing: [] }) },
    usesRulesByDefault: () => false,
    ...changes,
  };
}
