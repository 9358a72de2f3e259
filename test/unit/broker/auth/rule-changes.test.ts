import { expect, it } from 'vitest';
import { RuleChanges } from '../../../../src/broker/auth/rule-changes.js';
import { noteRuleChanges } from '../../../../src/broker/records/access.js';

const HOUR_MS = 3_600_000;

it.each([
  ['a list of the tenant', 'rules/acme/all/', 23, ['acme']],
  ['an older list, as after a restart', 'rules/acme/all/', 25, []],
  ['a deleted list', 'rules/acme/user/ann', undefined, ['acme']],
  ['a list for all tenants', 'rules//all/', 1, ['acme', 'other']],
  ['the denial of unmatched topics', 'unmatched/acme', 1, ['acme']],
  ['the end of that denial', 'unmatched/acme', undefined, []],
  ['the chain of rights', 'chain/rights', 1, ['acme', 'other']],
  ['a user', 'user/acme/ann', 1, []],
])('%s counts as a change for a day', (_, key, ageHours, tenants) => {
  let nowMs = 1000 * HOUR_MS;
  const changes = new RuleChanges({ wallMs: () => nowMs });
  const recent = () => ['acme', 'other'].filter(tenant => changes.isRecent(tenant));
  const text = ageHours && JSON.stringify({ changedAtMs: nowMs - ageHours * HOUR_MS });
  noteRuleChanges(changes, [[`$records/${key}`, text || undefined]]);
  expect(recent()).toEqual(tenants);
  nowMs += 24 * HOUR_MS;
  expect(recent()).toEqual([]);
});
