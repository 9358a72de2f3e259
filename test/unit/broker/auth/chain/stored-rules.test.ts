import { expect, it } from 'vitest';
import { StoredRules, type Subject } from '../../../../../src/broker/auth/chain/stored-rules.js';

const ALLOW = [{ permission: 'allow', action: 'all', topic: 't' }] as const;
const DENY = [{ ...ALLOW[0], permission: 'deny' }] as const;
const client = (tenant: string, clientId: string, user: string) => ({
  tenant,
  clientId,
  user,
  attributes: {},
});
const CLIENTS = [
  client('a', 'c1', 'ann'),
  client('a', 'c2', 'bob'),
  client('b', 'c1', 'ann'),
  client('default', 'c3', 'a/ann'),
];
const verdictOf = (rules: StoredRules, identity = CLIENTS[0]) =>
  rules.check({ identity, action: 'publish', topic: 't', qos: 0, retain: false });

it.each<[Subject['kind'], string, string | undefined, number[]]>([
  ['client', 'new', undefined, []],
  ['client', 'c1', undefined, [0]],
  ['user', 'bob', undefined, [1]],
  ['user', 'ann', 'default', [0, 3]],
  ['all', '', undefined, [0, 1]],
])('the rules of %s "%s" change only for their own clients', (kind, name, wholeNameTenant, affected) => {
  const rules = new StoredRules();
  rules.set({ tenant: 'a', kind: 'client', name: 'other' }, ALLOW);
  for (const list of [DENY, undefined]) {
    const since = rules.version;
    rules.set({ tenant: 'a', kind, name }, list, list && wholeNameTenant);
    expect([...CLIENTS.keys()].filter(at => rules.changedFor(CLIENTS[at], since))).toEqual(affected);
    expect([...CLIENTS.keys()].filter(at => verdictOf(rules, CLIENTS[at]) === 'deny')).toEqual(
      list ? affected : [],
    );
  }
});

it('a deletion takes effect even if very many others follow it', () => {
  const rules = new StoredRules();
  const set = (name: string, list?: typeof ALLOW) => rules.set({ tenant: 'a', kind: 'client', name }, list);
  set('other', ALLOW);
  set('c1', ALLOW);
  expect(verdictOf(rules)).toBe('allow');
  const since = rules.version;
  set('c1');
  for (let at = 0; at < 5_000; at++) for (const list of [ALLOW, undefined]) set(`gone-${at}`, list);
  expect([rules.changedFor(CLIENTS[0], since), verdictOf(rules)]).toEqual([true, 'pass']);
  expect(rules.changedFor(CLIENTS[0], rules.version - 1)).toBe(false);
});
