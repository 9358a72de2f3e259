import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import {
  certificateCommands,
  DEVICE_RULE,
  isHost,
  TLS_LINES,
  topicsCheck,
} from '../../../../src/admin/dashboard/values/first-steps.js';
import { findingsText } from '../../../../src/admin/dashboard/values/format.js';
import { defaultPath, jsonLines, numbersIn } from '../../../../src/admin/dashboard/values/json.js';
import { LatestRows } from '../../../../src/admin/dashboard/values/latest-rows.js';
import {
  LEVELS_MAX,
  LiveTree,
  VALUES_PER_TOPIC_MAX,
} from '../../../../src/admin/dashboard/values/live-tree.js';
import { parseRules } from '../../../../src/admin/dashboard/values/rules.js';
import { timeForAddress, timeForField } from '../../../../src/admin/dashboard/values/times.js';
import { amountText, parseAmount } from '../../../../src/common/base/units.js';
import { blocks } from '../../../support/markdown.js';

const joined = (text: string, isCut = false) =>
  jsonLines(text, isCut)
    ?.map(line => `${line.key ? `${line.key}:` : ''}${line.text}${line.hasComma ? ',' : ''}`)
    .join('');

describe('the layout of JSON', () => {
  it('keeps every character but the spaces', async () => {
    await fc.assert(
      fc.property(fc.jsonValue(), value => joined(JSON.stringify(value, null, 1)) === JSON.stringify(value)),
    );
    expect(joined('{"2":1.0,"1":9007199254740993,"1":1e3}')).toBe('{"2":1.0,"1":9007199254740993,"1":1e3}');
  });

  it('finds no wrong number in the beginning of a payload', () => {
    const text = '{"a": [12.5, -3e-7, {"b c": "41"}], "on": true, "d": 1234}';
    const all = numbersIn(text);
    expect(Object.fromEntries(all)).toEqual({
      '.a[0]': 12.5,
      '.a[1]': -3e-7,
      '.a[2]["b c"]': 41,
      '.on': 1,
      '.d': 1234,
    });
    for (let length = 1; length < text.length; length++) {
      expect(
        text.replace(/([,:]) /g, '$1').startsWith(joined(text.slice(0, length), true)!),
        `${length}`,
      ).toBe(true);
      for (const [path, value] of numbersIn(text.slice(0, length), true)) expect(value).toBe(all.get(path));
    }
  });

  it('reads the numbers of common firmware like the archive', () => {
    expect(Object.fromEntries(numbersIn('\ufeff{"a":nan,"b":"ON","c":2}\0'))).toEqual({ '.b': 1, '.c': 2 });
  });

  it.each(['', '{"a" 1}', '[1,]', '[1] x', '{', ']', '1,2'])('takes %j for text', text => {
    expect(jsonLines(text)).toBeUndefined();
  });
});

it.each([
  [['.end_device_ids.dev_eui', '.uplink_message.f_port', '.uplink_message.f_cnt', '.humid'], '.humid'],
  [['.deviceInfo.devEui', '.devAddr', '.constant', '.fCnt', '.object.temperature'], '.object.temperature'],
  [['.tid', '.tst', '.lat'], '.lat'],
  [['.ts', '.constant'], '.constant'],
  [['.id'], '.id'],
])('a chart of %j begins with %s', (paths, path) => {
  expect(defaultPath(paths, one => one !== '.constant')).toBe(path);
});

describe('amounts with units', () => {
  it('reads back what it writes', async () => {
    const amount = fc
      .tuple(fc.nat(2_000), fc.constantFrom(1, 60, 1e3, 1e6, 2 ** 20, 86_400))
      .map(([one, factor]) => one * factor);
    const unit = fc.constantFrom('count', 'bytes', 'seconds');
    await fc.assert(
      fc.property(amount, unit, (value, one) => parseAmount(amountText(value, one), one) === value),
    );
  });

  it.each([
    ['10MB', 1e7],
    ['1.5 kib', 1_536],
    ['1,200', 1_200],
    ['1,5 MB', undefined],
    ['1.000', undefined],
    ['2 h', undefined],
    ['0.0001 kB', undefined],
  ])('reads the size %j as %j', (text, value) => {
    expect(parseAmount(text, 'bytes')).toBe(value);
  });
});

describe('the tree of live topics', () => {
  it('is bounded, and still follows the topic on display', () => {
    const tree = new LiveTree<number>();
    tree.watched = 'a/b';
    for (let at = 0; at <= LEVELS_MAX; at++) tree.add(String(at), at);
    for (let at = 0; at <= VALUES_PER_TOPIC_MAX; at++) tree.add('a/b', at);
    expect([tree.isFull, tree.root.topics]).toEqual([true, LEVELS_MAX + 1]);
    expect(tree.find('a/b')!.values).toEqual(Array.from({ length: VALUES_PER_TOPIC_MAX }, (_, at) => at + 1));
  });
});

it('a live list keeps its latest rows', () => {
  const rows = new LatestRows<{ text: string }>(3);
  for (const text of 'abcde') rows.add({ text });
  expect([rows.total, rows.newestFirst.map(({ text }) => text).join('')]).toEqual([5, 'edc']);
});

it.each([undefined, '12h', 'now', 'soon'])('the time %s is the same in a field and in the address', text => {
  expect([timeForAddress(text), timeForField(text)]).toEqual([text, text]);
});

it('a date keeps its moment on its way through a field and the address', () => {
  const dateMs = Date.UTC(2027, 0, 3, 22);
  expect(timeForAddress('2027-01-03 23:00+01:00')).toBe('2027-01-03T22:00:00Z');
  expect(timeForField(String(dateMs))).toMatch(/^2027-01-0\d \d\d:\d\d$/);
  for (const address of ['2027-01-03T22:00:00Z', '2027-01-03T22:00:07Z', '2027-01-03T22:00:00.250Z'])
    expect(timeForAddress(timeForField(address))).toBe(address);
});

it('the heading of the findings counts each of them', () => {
  expect([findingsText(1, 2), findingsText(2, 0), findingsText(0, 1)]).toEqual([
    '1 problem, 2 notes',
    '2 problems',
    '1 note',
  ]);
});

it('the first steps take only a host name or an IPv4 address', () => {
  const valid = ['192.168.1.255', '10.0.0.1', 'localhost', '4pi.example-1.com'];
  const invalid = ['192.168.1.300', '192.168.1', '1.2.3.4.5', '1.2.3.4.', '192.168.01.1', 'a..b', 'a;b', ''];
  expect([...valid, ...invalid].filter(isHost)).toEqual(valid);
});

it.each([
  [true, [['', 'all', '', [DEVICE_RULE]]]],
  [true, [['acme', 'user', 'ann', ['allow all ann/#']]]],
  [false, []],
  [false, [['', 'all', '', ['deny all #', DEVICE_RULE]]]],
  [false, [['', 'all', '', ['allow subscribe news']]]],
  [false, [['other', 'all', '', [DEVICE_RULE]]]],
  [false, [['acme', 'user', 'backend', ['allow all #']]]],
] as const)('it is %s that the user acme/ann has topics of its own with the rules %j', (isDone, all) => {
  const lists = all.map(([tenant, kind, name, lines]) => ({
    tenant,
    kind,
    name,
    rules: parseRules(lines.join('\n')),
  }));
  const nodes = [{ listeners: [{ details: { rights: [] } }] }];
  expect(topicsCheck(nodes as never, [''], lists as never, [{ tenant: 'acme', name: 'ann' }]).isDone).toBe(
    isDone,
  );
});

it("the first steps show the manual's commands, which long/listeners/renewals.test.ts runs", () => {
  expect(blocks('docs/tutorial.md', 'yaml')).toEqual([`${TLS_LINES}\n`]);
  expect(blocks('docs/tutorial.md')).toContain(`${certificateCommands('192.168.1.20')}\n`);
});
