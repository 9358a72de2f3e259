import { z } from 'zod';
import { optionalWhole, text, whole, withFacts } from './values.js';

/** Declares the keys inside `devices`. The API takes those of a rule too. docs/devices.md explains them. */

/** The limit applies to the file and to the stored rules separately. Each rule is a series of a gauge. */
export const OVERDUE_RULES_MAX = 1_000;
/** One tenant cannot use up the capacity of the others. */
export const TENANT_OVERDUE_RULES_MAX = 500;

export const overdueRuleKeys = {
  prefix: z
    .string()
    .max(256)
    .refine(prefix => !/[\0\p{Surrogate}]/u.test(prefix), 'must be valid UTF-8 without U+0000')
    .default('')
    .describe('The beginning of the client ids. An empty prefix matches all devices of the tenant.'),
  periodSeconds: optionalWhole(5, 365 * 86_400, 'The longest time that a device may go without publishing.'),
  exempt: z.boolean().optional().describe('True if the devices are never overdue.'),
};

export const PERIOD_OR_EXEMPT = 'needs either periodSeconds or exempt: true';

export function hasPeriodOrIsExempt(rule: z.infer<z.ZodObject<typeof overdueRuleKeys>>): boolean {
  return (rule.periodSeconds === undefined) === (rule.exempt === true);
}

/** Stored rules of earlier releases may have a `*`, so only new rules and those of the file are checked for one. */
export const NO_WILDCARDS = 'has no wildcards; write only the beginning of the client ids, such as meter-';

export const overdueRule = z
  .strictObject({ tenant: text.max(255).default('default'), ...overdueRuleKeys })
  .refine(hasPeriodOrIsExempt, PERIOD_OR_EXEMPT);

const rules = z
  .array(
    overdueRule.refine(({ prefix }) => !prefix.includes('*'), { path: ['prefix'], message: NO_WILDCARDS }),
  )
  .max(OVERDUE_RULES_MAX)
  .refine(
    all => new Set(all.map(({ tenant, prefix }) => `${tenant}\0${prefix}`)).size === all.length,
    'has two rules with the same tenant and prefix',
  );

export const devices = z.strictObject({
  keepDays: whole(
    14,
    0,
    3_650,
    'number of days for which the connection history of each device is kept, including its addresses; 0 keeps no history, and deletes its file',
  ),
  bytesMax: optionalWhole(
    2 ** 18,
    2 ** 30,
    "memory for the connection history of devices; by default 1/128 of the node's memory, and at most 64 MiB",
  ),
  rules: withFacts({ isLive: true, holds: 'items' }, rules)
    .default([])
    .describe(
      'rules that say when a device is overdue. Each has a prefix of client ids, optionally a tenant, and either periodSeconds, the longest time without a PUBLISH, or exempt: true',
    ),
});
