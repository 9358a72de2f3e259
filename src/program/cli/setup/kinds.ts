import { z } from 'zod';
import { ARCHIVES, archiveSections } from './archive.js';
import { BRIDGES, CHAINS, definitionSections } from './definitions.js';
import { OVERDUE_RULES, overdueSections } from './overdue.js';
import { QUEUES, queueSections } from './queues.js';
import { ACCESS_RULES, ruleSections, UNMATCHED_TOPICS } from './rules.js';
import type { Kind } from './setup.js';
import { TENANTS, tenantName, tenantSections } from './tenants.js';
import { USERS, userSections } from './users.js';

export const setupSchema = z.strictObject({
  /** The export of one tenant says so, because `--prune` would otherwise delete all others. */
  onlyTenant: tenantName.optional(),
  ...tenantSections,
  ...ruleSections,
  ...userSections,
  ...definitionSections,
  ...queueSections,
  ...overdueSections,
  ...archiveSections,
});

export type SetupFile = z.output<typeof setupSchema>;
export type AnyKind = Kind<SetupFile>;

/** Returns the kinds in the order of their changes. Rules come before their users, and users before a chain that requires them. */
export function kindsOf(hasUsers: boolean): AnyKind[] {
  const users = hasUsers ? [USERS] : [];
  return [
    TENANTS,
    ACCESS_RULES,
    UNMATCHED_TOPICS,
    ...users,
    CHAINS,
    BRIDGES,
    QUEUES,
    OVERDUE_RULES,
    ARCHIVES,
  ];
}
