/** The configuration file and a setup read the same YAML in the same way. */
// biome-ignore-all lint/suspicious/noTemplateCurlyInString: the files contain references
import * as fc from 'fast-check';
import { describe, expect, it, vi } from 'vitest';
import { parse, stringify } from 'yaml';
import { cutSecrets, loadConfig } from '../../../../src/broker/config/config.js';
import { YamlFile, type YamlNode } from '../../../../src/broker/config/yaml-file.js';
import { SetupDocument } from '../../../../src/program/cli/setup/document.js';
import { setupSchema } from '../../../../src/program/cli/setup/kinds.js';
import { cases } from '../../../support/seed.js';
import { fileWith } from '../../../support/unit/broker/auth/chain/rig.js';

const setupOf = (text: string, env = {}) => new SetupDocument('file', text, env).parse(setupSchema);
const configOf = (text: string, env = {}) => loadConfig({ file: fileWith(text), set: [], env });
const bridge = (lines: string, url = 'mqtt://h') =>
  `bridges:\n  up:\n    url: ${url}\n    topics: [{ filter: a }]\n    username: ann\n    ${lines}\n`;
const sink = (lines: string) => bridge(lines, 'http://h');
const source = (fields: string) => `auth:\n  login:\n    - { kind: http, url: 'http://h', ${fields} }\n`;

describe.each([
  ['the configuration file', (text: string) => ({ ...configOf(text), up: configOf(text).bridges.up })],
  ['a setup', (text: string) => ({ ...setupOf(text), up: setupOf(text).bridges?.get('up') })],
])('%s', (_, read) => {
  it.each<[string, object]>([
    [`---\n${bridge('password: a')}---\n`, { password: 'a' }],
    [
      `x-a: &a { password: a, clientId: a }\nx-b: &b { clientId: b, keepAliveSeconds: 7 }\n${bridge('<<: [*a, *b]\n    password: own')}`,
      { password: 'own', clientId: 'a', keepAliveSeconds: 7 },
    ],
    [bridge('password: |\n      a b'), { password: 'a b' }],
    [bridge('password: "a \\r\\n"'), { password: 'a ' }],
    [bridge('password: !literal "${A:-b}\\n"'), { password: '${A:-b}\n' }],
    [bridge('password: 007'), { password: '007' }],
    [bridge("password: 'pa$$WORD{x}$1'"), { password: 'pa$$WORD{x}$1' }],
    [sink('headers: { 007: 1.10, 7: True, a: "b\\n" }'), { headers: { '007': '1.10', 7: 'True', a: 'b' } }],
  ])('reads %j', (text, settings) => expect(read(text).up).toMatchObject(settings));

  it('keeps placeholders, the types of a body, and numbers as they are written', () => {
    const body = "{ user: '${username}', pin: 007, n: 7, on: True, none: null }";
    expect(read(source(`body: ${body}, timeoutMs: 2s`).replace('http,', 'HTTP,')).auth?.login).toMatchObject([
      { timeoutMs: 2000, body: { user: '${username}', pin: '007', n: 7, on: true, none: null } },
    ]);
  });

  it.each([
    ...[
      '${HUSH:-b}',
      '${env:HUSH}',
      '${hush}',
      '${{ secrets.HUSH }}',
      '$(HUSH)',
      '$HUSH',
      '{{ .HUSH }}',
      '%HUSH%',
    ].map(reference => bridge(`password: '${reference}'`)),
    sink("headers: { Authorization: 'Bearer $HUSH' }"),
    bridge('', 'postgres://ann:$HUSH@h/db'),
    source("body: { key: '${HUSH:?}' }"),
    "auth: { login: [{ kind: jwt, secret: '${username}' }] }",
  ])('refuses the unresolved reference in %j', text => {
    expect(() => read(text)).toThrow(/line \d.*looks like a reference.*!literal/);
    expect(() => read(text)).not.toThrow(/hush/i);
  });

  it.each([
    [source('body: { password: ${HUSH} }'), /line 3: A text with braces/],
    ['archive:\n  filters: [a/${HUSH}/#]', /line 2: A text with braces/],
    [bridge('password: {{ HUSH }}'), /line 6: A text with braces/],
    [bridge('password: !HUSH'), /line 6: A tag is unknown/],
    [bridge('password: !!binary HUSH'), /line 6: A tag is unknown/],
    [bridge('password: *HUSH'), /line 6: An alias has no anchor/],
    [bridge('password: @HUSH'), /line 6: .* needs quotes/],
    [bridge('password: "\\HUSH"'), /line 6: A backslash/],
    [bridge('password: a: HUSH'), /line 6: A value contains a colon/],
    [bridge("'username': HUSH"), /line 6: The key appears twice/],
    [bridge('<<: HUSH'), /line 6: The merge key/],
    [bridge('keepAliveSeconds: 10.000'), /write 10000 or 10/],
    [source('timeoutMs: 1.000 s'), /timeoutMs/],
    [source('body: { key: a,HUSH }'), /line 3: A comma ends the value/],
    ['archive:\n  filters: [allow all qos=0,1 a]', /line 2: A comma ends the value/],
    ['```yaml\narchive: {}\n```', /line 1: The line is a code fence/],
    ['archive: {}\n---\nauth: {}', /line 3: A second document/],
    ['archive:\n\tkeepDays: 1', /line 2: The line is indented with a tab/],
    ['archive: &a { tenants: [*a] }', /An alias has no anchor/],
    [
      `x-0: &n0 [a, a]\n${Array.from({ length: 25 }, (_, at) => `x-${at + 1}: &n${at + 1} [*n${at}, *n${at}]`).join('\n')}`,
      /too many values/,
    ],
  ])('says what to change in %j', (text, message) => {
    expect(() => read(text)).toThrow(message);
    expect(() => read(text)).not.toThrow('HUSH');
  });
});

it.each([
  ['password: a #1', 'is followed by #'],
  ['password: &My secret', 'begins with &'],
  ['password: a # of the cloud', undefined],
  ["password: 'a' #1", undefined],
  ['password: &own a\n    clientId: *own', undefined],
])('both files warn if YAML may have cut the secret in %j', (lines, words) => {
  const write = vi.spyOn(process.stderr, 'write').mockReturnValue(true);
  setupOf(bridge(lines));
  const printed = write.mock.calls.map(([text]) => text);
  write.mockRestore();
  for (const warnings of [printed, cutSecrets(fileWith(bridge(lines)))])
    expect(warnings).toEqual(words === undefined ? [] : [expect.stringContaining(words)]);
});

it('the configuration file refuses the references of a setup, and its variables lose their line end', () => {
  expect(() => configOf(bridge("password: '${A}'"))).toThrow('which this file does not replace');
  expect(configOf(bridge(''), { SHOALMQ_BRIDGES__UP__PASSWORD: 'a\r\n' }).bridges.up!.password).toBe('a');
});

describe('a setup', () => {
  const passwordOf = (written: string, value: string) =>
    setupOf(`users: [{ name: a, password: ${written} }]`, { A: value }).users![0]!.password;

  it('takes a variable without its line end, whatever it looks like', () => {
    expect(passwordOf("'${A}-${A}'", '$B\r\n')).toBe('$B-$B');
    expect(passwordOf("'$${A}'", 'b')).toBe('${A}');
    expect(passwordOf("!literal '${A}'", 'b')).toBe('${A}');
    expect(() => passwordOf("'${A}'", '\n')).toThrow('not set or empty');
  });

  it('tells names apart as they are written', () => {
    const { tenants } = setupOf("tenants: { 007: {}, 7: {}, 1.1: {}, 1.10: {}, '<<': {} }");
    expect([...tenants!.keys()]).toEqual(['007', '7', '1.1', '1.10', '<<']);
    expect(() => setupOf("tenants: { a: {}, '${A}': {} }", { A: 'a' })).toThrow('tenants.a appears twice');
  });

  it('names what it has found in place of a value', () => {
    expect(() => passwordOf('null', '')).toThrow('the text null needs quotes');
    expect(() => passwordOf('&abc', '')).toThrow('begins with & needs quotes');
    expect(() => setupOf('tenants: [acme]')).toThrow('tenants must be a mapping');
  });
});

describe('a long list or mapping, which is read in parts', () => {
  const plain = (node: YamlNode): unknown =>
    node.kind === 'scalar'
      ? node.value
      : node.kind === 'list'
        ? node.items.map(plain)
        : Object.fromEntries(node.pairs.map(({ key, value }) => [key, plain(value)]));

  it('has the values that the library reads at once', async () => {
    const entries = [
      'a',
      '{ a: [1] }',
      '\n    a: 1\n    # c\n    b: [2]',
      '|\n    a\n\n    b',
      '*a',
      '&a b # c\n\n# d',
      '\n    - a',
    ];
    const written = fc.tuple(
      fc.array(fc.constantFrom(...entries), { minLength: 1 }),
      fc.integer({ min: 250, max: 530 }),
      fc.boolean(),
    );
    await fc.assert(
      fc.property(written, ([pattern, count, isList]) => {
        const lines = Array.from(
          { length: count },
          (_, at) => `  ${isList ? '-' : `k${at}:`} ${pattern[at % pattern.length]}`,
        );
        const text = `first: &a 1\nlong: &long\n${lines.join('\n')}\nlast: *long\n`;
        const file = new YamlFile(text);
        expect([file.faults, plain(file.root!)]).toEqual([[], parse(text, { maxAliasCount: -1 })]);
      }),
      { numRuns: cases(15) },
    );
  });

  it('keeps the lines of its faults', () => {
    const users = stringify({
      users: Array.from({ length: 600 }, (_, at) => ({ name: `u${at}`, password: 'a' })),
    });
    expect(() => setupOf(users.replace('name: u300', 'nam: u'))).toThrow('line 602: users[300].nam is');
    expect(() => setupOf(users.replace('u300', '@u'))).toThrow('line 602: A text');
    const tenants = Array.from({ length: 600 }, (_, at) => `  t${at % 599}: {}\n`).join('');
    expect(() => setupOf(`tenants:\n${tenants}`)).toThrow('line 601: The key appears twice');
  });
});
