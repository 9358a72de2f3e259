import { z } from 'zod';
import { type Data, model, version, warnings } from '../../base/data.js';
import { amountText } from '../../base/units.js';
import { quote } from '../../clients/words.js';
import {
  hasPeriodOrIsExempt,
  NO_WILDCARDS,
  OVERDUE_RULES_MAX,
  overdueRuleKeys,
  PERIOD_OR_EXEMPT,
  TENANT_OVERDUE_RULES_MAX,
} from '../../config/devices.js';
import { ok, type Refusal, refusal } from '../../control/response.js';
import { NO_CONTENT, route } from '../../control/route.js';
import { DEFAULT_TENANT } from '../../plugin/plugin.js';
import { RecordsError } from '../../records/records.js';
import { versionOf } from '../../records/versions.js';
import type { Rule } from '../devices/rules.js';
import type { OverdueRules } from './feature.js';
import { OVERDUE_RULE, ruleId } from './record.js';

const ruleRow = model('OverdueRule', {
  tenant: z.string(),
  prefix: z.string(),
  periodSeconds: z.int().optional().describe('The longest time that a device may go without publishing.'),
  exempt: z.boolean(),
  source: z.enum(['file', 'api']),
  overdue: z.int().describe('The devices that were reported as overdue, and have not returned.'),
  version,
});

export type RuleRow = Data<typeof ruleRow>;

function rowsOf(rules: OverdueRules): RuleRow[] {
  return Array.from(rules.counts(), ([{ tenant, prefix, periodSeconds, source }, overdue]) => ({
    tenant,
    prefix,
    periodSeconds,
    exempt: periodSeconds === undefined,
    source,
    overdue,
    version: versionOf(OVERDUE_RULE, source === 'api' ? { tenant, prefix, periodSeconds } : undefined),
  }));
}

function rowOf(rules: OverdueRules, { tenant, prefix }: Rule): RuleRow | undefined {
  return rowsOf(rules).find(row => row.tenant === tenant && row.prefix === prefix);
}

function inFile(): Refusal {
  return refusal(409, 'the configuration file has this rule; change devices.rules there, and reload');
}

function assertRoom({ stored }: OverdueRules, tenant: string): void {
  const own = [...stored.values()].filter(rule => rule.tenant === tenant);
  if (stored.size < OVERDUE_RULES_MAX && own.length < TENANT_OVERDUE_RULES_MAX) return;
  throw new RecordsError(
    'invalid',
    `a tenant has at most ${TENANT_OVERDUE_RULES_MAX} rules, and a cluster ${OVERDUE_RULES_MAX}; delete some first`,
  );
}

/** Says why a rule may not report its devices. */
function warningsOf({ devices }: OverdueRules, { prefix, periodSeconds = 0 }: Rule): string[] {
  const rule = prefix === '' ? 'The rule for all devices' : `The rule for ${quote(prefix)}`;
  const keepSeconds = devices.records.options.keepMs / 1000;
  return [
    prefix.includes('*') &&
      `${rule} takes its * literally. Replace it with a rule for the text before the *.`,
    periodSeconds > 0 &&
      periodSeconds >= keepSeconds &&
      `${rule} cannot report a disconnected device, because its history is deleted after ${keepSeconds / 86_400} days. Raise devices.keepDays above ${amountText(periodSeconds, 'seconds')}.`,
  ].filter(warning => warning !== false);
}

function listed(texts: readonly string[]): readonly string[] | undefined {
  return texts.length > 0 ? texts : undefined;
}

/** A client id may contain the wildcards of MQTT and SQL, so a prefix may end with one if a known id begins with it. */
async function hasWildcard({ devices }: OverdueRules, { tenant, prefix }: Rule): Promise<boolean> {
  if (prefix.includes('*')) return true;
  return /[#+%]$/.test(prefix) && !(await (await devices.survey()).knowsPrefix(tenant, prefix));
}

const CHANGING = { role: 'administrator', isVersioned: true } as const;

export function overdueRoutes(rules: OverdueRules) {
  const common = { path: '/api/v1/overdue-rules', scope: 'tenant' } as const;
  return [
    route({
      ...common,
      method: 'GET',
      summary: 'List the rules that say when a device is overdue',
      role: 'viewer',
      response: z.object({ items: z.array(ruleRow), warnings }),
      handle({ tenant }) {
        const items = rowsOf(rules).filter(row => (tenant ?? row.tenant) === row.tenant);
        return ok({ items, warnings: listed(items.flatMap(rule => warningsOf(rules, rule))) });
      },
    }),
    route({
      ...common,
      method: 'PUT',
      summary: 'Set the period of the devices with a prefix, or exempt them',
      ...CHANGING,
      body: z.strictObject(overdueRuleKeys),
      response: z.object({ ...ruleRow.shape, warnings }),
      query: z.object({ dryRun: z.stringbool().default(false).describe('Only check the rule.') }),
      async handle({ body, query, tenant = DEFAULT_TENANT, ifMatch }) {
        const rule = { ...body, tenant };
        if (!hasPeriodOrIsExempt(rule)) return refusal(400, `the rule ${PERIOD_OR_EXEMPT}`);
        if (rowOf(rules, rule)?.source === 'file') return inFile();
        if (rowOf(rules, rule) === undefined && (await hasWildcard(rules, rule)))
          return refusal(400, `prefix: ${NO_WILDCARDS}`);
        if (!query.dryRun)
          await rules.records.update(
            OVERDUE_RULE,
            ruleId(rule),
            present => {
              if (present === undefined) assertRoom(rules, tenant);
              return rule;
            },
            ifMatch,
          );
        const overdue = rowOf(rules, rule)?.overdue ?? 0;
        return ok({
          ...rule,
          exempt: rule.exempt === true,
          source: 'api',
          overdue,
          version: versionOf(OVERDUE_RULE, rule),
          warnings: listed(warningsOf(rules, rule)),
        } as const);
      },
    }),
    route({
      ...common,
      method: 'DELETE',
      summary: 'Delete the rule for a prefix',
      ...CHANGING,
      query: z.object({ prefix: overdueRuleKeys.prefix }),
      async handle({ query: { prefix }, tenant = DEFAULT_TENANT, ifMatch }) {
        const previous = await rules.records.update(
          OVERDUE_RULE,
          ruleId({ tenant, prefix }),
          () => undefined,
          ifMatch,
        );
        if (previous !== undefined) return NO_CONTENT;
        if (rowOf(rules, { tenant, prefix })?.source === 'file') return inFile();
        return refusal(404, `tenant ${quote(tenant)} has no rule for the prefix ${quote(prefix)}`);
      },
    }),
  ];
}
