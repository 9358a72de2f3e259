// biome-ignore-all lint/suspicious/noTemplateCurlyInString: the placeholders of access rules
import { expect, it } from 'vitest';
import {
  commonDenialOf,
  deniesReadingBelow,
  type TopicUse,
} from '../../../../../src/broker/auth/chain/common-denials.js';
import { parseRule } from '../../../../../src/broker/auth/chain/rule-lines.js';
import type { TopicRule } from '../../../../../src/common/plugin/plugin.js';

const allow = (topic: string): TopicRule => ({ permission: 'allow', action: 'all', topic });
const deny = (topic: string, more = {}): TopicRule => ({ permission: 'deny', action: 'all', topic, ...more });
const OWN_ONLY = [allow('devices/${username}/#'), allow('fw/${tenant}-${clientid}'), deny('#')];

it.each<[TopicRule[], string, boolean, Partial<TopicUse>?]>([
  [OWN_ONLY, 'devices/any/down', false],
  [OWN_ONLY, 'devices/+/down', false],
  [OWN_ONLY, 'devices/#', true],
  [OWN_ONLY, 'fw/acme-1', false],
  [OWN_ONLY, 'fw/globex-1', true],
  [OWN_ONLY, 'fw/+', true],
  [OWN_ONLY, '$delayed/5/devices/any/down', false],
  [OWN_ONLY, '$delayed/5/other', true],
  [[deny('devices/${username}/key')], 'devices/any/key', false],
  [[deny('billing/${tenant}')], 'billing/acme', true],
  [[deny('billing/${tenant}')], 'billing/other', false],
  [[deny('eq a/b')], 'a/#', true],
  [[deny('a', { qos: [2] })], 'a', false],
  [[deny('a', { qos: [2] })], 'a', true, { qos: 2 }],
  [[deny('a', { retain: true })], 'a', false],
  [[deny('a', { retain: true })], 'a', true, { retain: true }],
  [[deny('a', { action: 'subscribe' })], 'a', false],
])('denies a tenant only what none of its clients could do: case %#', (rules, topic, isDenied, more) => {
  expect(commonDenialOf(rules, 'acme', { action: 'publish', topic, ...more }) !== undefined).toBe(isDenied);
});

it.each([
  [['deny subscribe secret/#'], 'secret', true],
  [['deny subscribe secret/#'], 'secret/a', true],
  [['deny subscribe secret/+'], 'secret', false],
  [['deny subscribe qos=1 secret/#'], 'secret', false],
  [['deny publish secret/#'], 'secret', false],
  [['allow subscribe secret/a/b', 'deny subscribe secret/#'], 'secret', false],
  [['allow subscribe secret/a/b', 'deny subscribe secret/#'], 'secret/c', true],
  [[`allow subscribe secret/\${username}`, 'deny subscribe secret/#'], 'secret', false],
])('%j denies everything below %s: %s', (lines, parent, isDenied) => {
  const rules = lines.map(line => parseRule(line)!);
  expect(deniesReadingBelow(rules, 'acme', parent)).toBe(isDenied);
});
