import { overdueRule } from '../../../broker/config/devices.js';
import type { RecordKind } from '../../../broker/records/records.js';
import type { Rule } from '../devices/rules.js';

/** The ids of a tenant's rules begin with that of its empty prefix, and those of no other tenant do. */
export function ruleId({ tenant, prefix }: Rule): string {
  return `${tenant.replace(/[%/]/g, encodeURIComponent)}/${prefix}`;
}

const stored = overdueRule.strip();

/** A rule that was set by the API. */
export type StoredRule = Rule & { readonly exempt?: boolean | undefined };

export const OVERDUE_RULE: RecordKind<StoredRule> = {
  name: 'overdue',
  versionedPart: ({ periodSeconds }) => ({ periodSeconds }),
  read: json => stored.safeParse(json).data,
};
