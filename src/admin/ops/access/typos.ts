/** Reports the stored rules whose topics look mistyped. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { typoWarning } from '../../../broker/auth/chain/rule-lines.js';
import { RULE_LIST, type RuleList } from '../../../broker/records/access.js';
import { prefixOf, type Records, readRecord, type StoredRecord } from '../../../broker/records/records.js';
import { ALL_TENANTS } from '../../../common/plugin/login-name.js';
import { clean, type Finding, list, NAMES_MAX, note } from '../../control/finding.js';

const RULES_PER_TURN = 2_000;

/** The subject of each list that has a mistyped denial, or else null. A status reads only the lists that have changed. */
const reviewed = new WeakMap<StoredRecord, string | null>();

export function typoWarnings(lists: readonly RuleList[]): string[] {
  const all = lists.flatMap(one =>
    one.rules.flatMap(rule => typoWarning(rule) ?? []).map(text => `For ${subjectText(one)}: ${text}`),
  );
  return all.length > NAMES_MAX ? [...all.slice(0, NAMES_MAX), 'Further rules look mistyped too.'] : all;
}

/** Only denials make a finding, because a mistyped permission already shows itself by refusals. */
export async function typoFindings(records: Pick<Records, 'keys' | 'stored'>): Promise<Finding[]> {
  const subjects: string[] = [];
  let rulesRead = 0;
  for (const record of Array.from(records.keys(prefixOf(RULE_LIST)), key => records.stored.get(key)!)) {
    if (!reviewed.has(record)) {
      const one = readRecord(RULE_LIST, record.text);
      const isMistyped = one?.rules.some(rule => rule.permission === 'deny' && typoWarning(rule));
      reviewed.set(record, isMistyped ? subjectText(one!) : null);
      rulesRead += one?.rules.length || 1;
    }
    const subject = reviewed.get(record);
    if (subject) subjects.push(subject);
    if (rulesRead < RULES_PER_TURN) continue;
    rulesRead = 0;
    await nextTurn();
  }
  if (subjects.length === 0) return [];
  return [
    note(
      `A denying rule looks mistyped, and may deny nothing, for ${list(subjects)}.`,
      'The page Users of the dashboard and "shoalmq acl list" say what to correct.',
    ),
  ];
}

function subjectText({ tenant, kind, name }: RuleList): string {
  const scope = tenant === ALL_TENANTS ? 'all tenants' : `the tenant ${tenant}`;
  return clean(`${kind === 'all' ? 'all clients' : `the ${kind} ${name}`} of ${scope}`);
}
