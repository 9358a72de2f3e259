import { z } from 'zod';
import {
  hasPeriodOrIsExempt,
  NO_WILDCARDS,
  OVERDUE_RULES_MAX,
  overdueRuleKeys,
  PERIOD_OR_EXEMPT,
  TENANT_OVERDUE_RULES_MAX,
} from '../../../broker/config/devices.js';
import { RecordsError } from '../../../broker/records/records.js';
import { versionOf } from '../../../broker/records/versions.js';
import { type Data, model, version, warnings } from '../../../common/base/data.js';
import { amountText } from '../../../common/base/units.js';
import { quote } from '../../../common/clients/words.js';
import { DEFAULT_TENANT } from '../../../common/plugin/plugin.js';
import { ok } from '../../control/response.js';
import { route } from '../../control/route.js';
import { ofTenant, type Setting, wish } from '../../control/setting.js';
import { settingRoute } from '../../control/setting-route.js';
import type { Rule } from '../devices/rules.js';
import { VIEWING } from '../route-kinds.js';
import type { DeclaredRule, OverdueRules } from './feature.js';
import { OVERDUE_RULE, ruleId, type StoredRule } from './record.js';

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

function rowOf({ tenant, prefix, periodSeconds, source }: DeclaredRule, overdue = 0): RuleRow {
  const version = versionOf(OVERDUE_RULE, source === 'api' ? { tenant, prefix, periodSeconds } : undefined);
  return { tenant, prefix, periodSeconds, exempt: periodSeconds === undefined, source, overdue, version };
}

function rowsOf(rules: OverdueRules): RuleRow[] {
  return Array.from(rules.counts(), ([rule, overdue]) => rowOf(rule, overdue));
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

/** A client id may contain the wildcards of MQTT and SQL, so a prefix may end with one if a known id begins with it. */
async function hasWildcard({ devices }: OverdueRules, { tenant, prefix }: Rule): Promise<boolean> {
  if (prefix.includes('*')) return true;
  return /[#+%]$/.test(prefix) && !(await (await devices.survey()).knowsPrefix(tenant, prefix));
}

const value = z.strictObject(overdueRuleKeys).omit({ prefix: true });

/** The name of a rule is its prefix. */
function overdueSetting(rules: OverdueRules): Setting<StoredRule, z.output<typeof value>> {
  return {
    records: rules.records,
    record: OVERDUE_RULE,
    noun: 'rules',
    schema: value,
    limits: { countMax: OVERDUE_RULES_MAX, tenantCountMax: TENANT_OVERDUE_RULES_MAX },
    idOf: ({ tenant, name }) => ruleId({ tenant, prefix: name }),
    keyOf: ({ tenant, prefix }) => ({ tenant, name: prefix }),
    titleOf: ({ tenant, name }) => `overdue rule for the prefix ${quote(name)}${ofTenant(tenant)}`,
    exported: ({ periodSeconds }) => (periodSeconds === undefined ? { exempt: true } : { periodSeconds }),
    configured: () => key =>
      rules.isInFile(key.tenant, key.name)
        ? 'the configuration file has this rule; change devices.rules there, and reload'
        : undefined,
    async resolve(period, { tenant, name: prefix, before, warnings }) {
      const rule = { ...period, prefix, tenant };
      if (!hasPeriodOrIsExempt(rule)) throw new RecordsError('invalid', `the rule ${PERIOD_OR_EXEMPT}`);
      if (before === undefined && (await hasWildcard(rules, rule)))
        throw new RecordsError('invalid', `prefix: ${NO_WILDCARDS}`);
      warnings.push(...warningsOf(rules, rule));
      return rule;
    },
  };
}

export function overdueRoutes(rules: OverdueRules) {
  const setting = overdueSetting(rules);
  const common = { path: '/api/v1/overdue-rules', scope: 'tenant' } as const;
  return [
    route({
      ...common,
      ...VIEWING,
      summary: 'List the rules that say when a device is overdue',
      response: z.object({ items: z.array(ruleRow), warnings }),
      handle({ tenant }) {
        const items = rowsOf(rules).filter(row => (tenant ?? row.tenant) === row.tenant);
        const all = items.flatMap(rule => warningsOf(rules, rule));
        return ok({ items, warnings: all.length > 0 ? all : undefined });
      },
    }),
    settingRoute({
      ...common,
      setting,
      method: 'PUT',
      summary: 'Set the period of the devices with a prefix, or exempt them',
      body: z.strictObject(overdueRuleKeys),
      response: ruleRow,
      wishes: ({ body: { prefix, ...period }, tenant = DEFAULT_TENANT }) =>
        wish(setting, { tenant, name: prefix }, () => period),
      respond: ({ after }) =>
        rowOf(
          { ...after!, source: 'api' },
          rowsOf(rules).find(row => ruleId(row) === ruleId(after!))?.overdue,
        ),
    }),
    settingRoute({
      ...common,
      setting,
      method: 'DELETE',
      summary: 'Delete the rule for a prefix',
      query: z.object({ prefix: overdueRuleKeys.prefix }),
      missing: 'this tenant has no rule for this prefix',
      wishes: ({ query, tenant = DEFAULT_TENANT }) => wish(setting, { tenant, name: query.prefix }),
    }),
  ];
}
