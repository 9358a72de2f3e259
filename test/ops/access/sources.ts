import type { RuleSources } from '../../../src/ops/access/routes.js';
import type { Records } from '../../../src/records/records.js';

/** Returns the sources of a node whose chain names the stored rules. */
export function ruleSources(records: Records, changes: Partial<RuleSources> = {}): RuleSources {
  return {
    records,
    env: { clock: { wallMs: () => 0, monotonicMs: () => 0 } },
    unusedSource: () => undefined,
    forecastLockOuts: async () => ({ isAffected: false }),
    usesRulesByDefault: () => false,
    ...changes,
  };
}
