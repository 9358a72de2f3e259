import { describe, expect, it } from 'vitest';
import { amountIn, shownAmount } from '../../../../src/admin/dashboard/values/amounts.js';
import { CAPTIONS } from '../../../../src/admin/dashboard/values/definition-labels.js';
import { fieldText, settingsOf } from '../../../../src/admin/dashboard/values/definitions.js';
import { placeErrors } from '../../../../src/admin/dashboard/values/field-errors.js';
import { allFields } from '../../../../src/admin/ops/definitions/fields.js';
import { checkBridge, checkChain } from '../../../../src/admin/ops/definitions/stored.js';

const { bridge, login, rights } = allFields();
const FIELDS = [bridge, login, rights].flatMap(byKind => Object.values(byKind).flat());

it('each key of a definition has a label, without which its form would lack it', () => {
  const unlabelled = FIELDS.map(({ key }) => key).filter(key => !(key in CAPTIONS));
  expect(new Set(unlabelled)).toEqual(new Set(['topics', 'paused']));
});

describe('the text of a field', () => {
  it('is read back as the amount that it shows', () => {
    for (const field of FIELDS.filter(({ type }) => type === 'integer'))
      for (const value of [field.min, field.max, Number(field.default ?? field.min)])
        expect(amountIn(field.key, shownAmount(field.key, value), field)).toBe(value);
  });

  it.each([
    ['packetBytesMax', '256kB', 256_000],
    ['sessionExpirySeconds', '30d', 2_592_000],
    ['reconnectMinMs', '1.5 s', 1_500],
    ['url', 'mqtt://a,ws://b/?c=1,2 mqtt://d', ['mqtt://a', 'ws://b/?c=1,2', 'mqtt://d']],
    ['audience', 'a,b , c,', ['a', 'b', 'c']],
    ['claims', 'a:1\r\n\r\n https://b/c: x: y \r\n', { a: '1', 'https://b/c': 'x: y' }],
  ])('%s takes %j', (key, text, value) =>
    expect(settingsOf([...bridge.mqtt, ...login.jwt], { [key]: text })).toEqual({ [key]: value }),
  );

  it.each([
    ['packetBytesMax', '1,5 MB', 'without a comma'],
    ['packetBytesMax', '1,500 kB', 'without a comma'],
    ['packetBytesMax', '30d', 'takes a size'],
    ['packetBytesMax', '1', 'at least 128 B'],
    ['inflightMax', '1.000', 'whole number'],
    ['reconnectMaxMs', '60', 'add a unit'],
    ['reconnectMaxMs', '2 h', 'at most 1 h'],
  ])('%s refuses %j', (key, text, reason) =>
    expect(() => settingsOf(bridge.mqtt, { [key]: text })).toThrow(reason),
  );

  it('keeps the numbers and the structure of a body to which a line is added', () => {
    const body = { version: 2, user: { name: 'ann' }, text: '3' };
    const text = `${fieldText({ key: 'body' }, body)}\nmore: 4`;
    expect(settingsOf(login.http, { body: text }, { body })).toEqual({ body: { ...body, more: '4' } });
  });

  it('leaves a stored certificate with CRLF as it is, because a change would drop the password', () => {
    const stored = { caPem: 'a\r\nb\r\n' };
    expect(fieldText({ key: 'caPem' }, stored.caPem)).toBe('a\nb\n');
    expect(settingsOf(bridge.mqtt, { caPem: 'a\nb\n' }, stored)).toEqual(stored);
  });
});

describe("a node's refusal", () => {
  const names = [...FIELDS.map(({ key }) => key), 'filter', 'localPrefix']
    .filter(key => key !== 'topics')
    .flatMap(key => (/filter|Prefix/.test(key) ? `4.${key}` : [key, `4.${key}`]));
  const fieldsOf = (message: string) => {
    const { byField, rest } = placeErrors(message, names, [9, 4]);
    return [...Object.keys(byField), rest].filter(Boolean);
  };

  it.each([
    [{ table: 'a.b.c', caPem: 'x' }, ['caPem', 'table']],
    [{ url: 'postgres://u@db' }, ['url']],
    [{ url: 'postgres://db/iot' }, ['username']],
    [{ certPem: '-----BEGIN ' }, ['certPem']],
    [{ sparkplug: 'rows' }, ['storeQos0']],
    [{ topics: [{ filter: 'a' }, { filter: 'a/#/b' }] }, ['4.filter']],
  ])('of a bridge with %j stands at %j', (changed, fields) => {
    const settings = { url: 'postgres://u@db/iot', topics: [{ filter: 'spBv1.0/#' }], ...changed };
    expect(fieldsOf(checkBridge('one', settings))).toEqual(fields);
  });

  it.each([
    [{ kind: 'http', url: 'ftp://a' }, ['4.url']],
    [{ kind: 'jwt', jwksUrl: 'https://a', algorithms: ['none'] }, ['4.algorithms']],
    [{ kind: 'jwt' }, ['4.jwksUrl']],
  ])('of a second source %j stands at %j', (link, fields) =>
    expect(fieldsOf(checkChain('login', { links: [{ kind: 'users' }, link] }).problem)).toEqual(fields),
  );

  it('stays whole if it names no field', () => {
    const { problem } = checkChain('login', { links: [] });
    expect(fieldsOf(problem)).toEqual([problem]);
  });
});
