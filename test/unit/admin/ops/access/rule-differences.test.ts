/** The comparison of lists, against the verdicts of the real rules. */
import { expect, it } from 'vitest';
import { consequencesOf } from '../../../../../src/admin/control/consequences.js';
import { liftedDenials } from '../../../../../src/admin/ops/access/rule-differences.js';
import { parseRule, ruleLine } from '../../../../../src/broker/auth/chain/rule-lines.js';
import { StoredRules } from '../../../../../src/broker/auth/chain/stored-rules.js';
import { applyAccess, ruleListId } from '../../../../../src/broker/records/access.js';
import { Records } from '../../../../../src/broker/records/records.js';
import { cases, randomFor } from '../../../../support/seed.js';
import { SILENT } from '../../../../support/unit/admin/api/calls.js';
import { $ } from '../../../../support/unit/broker/auth/chain/rig.js';

const SUBJECTS = ['acme', ''].flatMap(tenant =>
  (
    [
      ['all', ''],
      ['user', 'ann'],
      ['client', 'lamp'],
    ] as const
  ).map(([kind, name]) => ({ tenant, kind, name })),
);
const FILTERS = ['#', 'a/#', 'a/+', 'a/ann', 'a/b', `a/${$('username')}`, '+/b', 'eq a/b'];
const REQUESTS = ['ann', 'b', ''].flatMap(user =>
  ['a', 'a/ann', 'a/b', 'c/b'].flatMap(topic =>
    [0, 1].flatMap(qos =>
      [false, true].map(retain => {
        const identity = { tenant: 'acme', user, clientId: 'lamp', attributes: {} };
        return { identity, action: 'publish', topic, qos, retain } as const;
      }),
    ),
  ),
);

it('a change that lifts no denial permits no message that a denial has refused', () => {
  const random = randomFor('lifted denials');
  const rule = () => {
    const words = [
      ['allow', 'deny'],
      ['all', 'publish', 'subscribe'],
      ['', '', 'qos=1'],
      ['', '', 'retain=true'],
      FILTERS,
    ];
    return parseRule(words.map(choices => random.pick(choices)).join(' '))!;
  };
  let harmless = 0;
  for (let round = 0; round < cases(600); round++) {
    const [records, rules] = [new Records(undefined, SILENT), new StoredRules()];
    records.onChange = change => applyAccess({ rules }, [change]);
    const store = (list: (typeof lists)[number]) =>
      records.cache(`$records/rules/${ruleListId(list)}`, JSON.stringify(list));
    const lists = SUBJECTS.map(subject => ({
      ...subject,
      rules: Array.from({ length: random.below(3) }, rule),
      changedAtMs: 0,
    }));
    lists.forEach(store);
    const before = random.pick(lists);
    const after = {
      ...before,
      rules: before.rules.toSpliced(
        random.below(3),
        random.below(2),
        ...(random.chance(0.7) ? [rule()] : []),
      ),
    };
    if (random.chance(0.2)) after.rules.reverse();
    if (
      consequencesOf(liftedDenials(records, [{ tenant: before.tenant, title: '', before, after } as never]))
        .length > 0
    )
      continue;
    harmless++;
    // A final denial of everything stands for the topics that no rule allows, so an exception to it lifts nothing.
    const isFinal = (list: typeof before) =>
      list.rules.length > 0 && ruleLine(list.rules.at(-1)) === 'deny all #';
    for (const list of lists.filter(one => isFinal(one) && isFinal(one === before ? after : one)))
      store({ ...list, rules: list.rules.slice(0, -1) });
    const denied = REQUESTS.filter(request => rules.check(request) === 'deny');
    lists.forEach(store);
    store(after);
    expect(
      denied.filter(request => rules.check(request) !== 'deny'),
      JSON.stringify([lists, after]),
    ).toEqual([]);
  }
  expect(harmless).toBeGreaterThan(cases(600) / 2);
});
