import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { parseRule, ruleLine, typoWarning } from '../../../../../src/broker/auth/chain/rule-lines.js';

it.each([
  ['deny publish retain=true cmd/#', { retain: true, topic: 'cmd/#' }],
  [' deny  publish qos=0,2 retain=false a b\r', { qos: [0, 2], retain: false, topic: 'a b' }],
  ['deny publish "lamp "', { topic: 'lamp ' }],
  ['deny publish "lamp"', { topic: '"lamp"' }],
  ['deny publish qos=1/lamp', { topic: 'qos=1/lamp' }],
])('reads %j', (line, rule) => {
  expect(parseRule(line)).toEqual({ permission: 'deny', action: 'publish', ...rule });
});

it('reads every stored rule back from its line unchanged', async () => {
  const unit = fc.constantFrom('qos=1 ', 'retain=true ', ' ', '\r', '\n', '"', '" "', '\\', 'a/#');
  const topic = fc.string({ unit, minLength: 1, maxLength: 4 });
  const fields = { topic, qos: fc.constant([0, 1]), retain: fc.boolean() };
  await fc.assert(
    fc.property(fc.record(fields, { requiredKeys: ['topic'] }), drawn => {
      const rule = { permission: 'allow', action: 'all', ...drawn } as const;
      expect(
        ruleLine(rule)
          .split(/[\r\n]/)
          .map(parseRule),
      ).toEqual([rule]);
    }),
  );
});

const warningOf = (topic: string) => typoWarning({ permission: 'deny', action: 'all', topic });

it.each([
  [
    'conditions',
    ['retain=true cmd/#', 'cmd/door retain=true', 'retian=true a', 'qos = 1 a', 'retain a', 'qos=1'],
  ],
  ['placeholder', ['a/%u/b', 'a/%c', 'a/{username}', 'a/$clientid', 'a/${clientid/b', 'a/<client_id>']],
  ['wildcards', ['cmd/*', '*', 'cmd/>']],
  ['each topic', ['cmd/door, cmd/gate', 'a/b,c/d', 'cmd/door cmd/gate']],
  ['invisible', ['cmd/door\r', 'cmd/door ', 'cmd/\u200bdoor', 'eq a\r']],
  ['Remove the quotes', ['"a/b"', "'a/b'"]],
])('gives advice with "%s"', (words, topics) => {
  for (const topic of topics) expect(warningOf(topic), topic).toContain(words);
});

it('does not warn of ordinary topics', () => {
  const topics = [
    'zigbee2mqtt/Living room/set',
    `a/\${username}/#`,
    'site=4/line=2',
    'caf%C3%A9',
    '$SYS/#',
    'retain/a',
    'eq a/*',
  ];
  expect(topics.filter(warningOf)).toEqual([]);
});
