import { isDeepStrictEqual } from 'node:util';
import { expect, it } from 'vitest';
import { decisiveSettings } from '../../../../../src/broker/auth/chain/decisive-settings.js';

const POSTGRES = { kind: 'postgres', url: 'postgres://me:old@db/iot', query: 'a' };
const HTTP = { kind: 'http', url: 'https://me:old@id/auth', headers: { Authorization: 'old' } };

it.each([
  [{ url: 'postgres://me:new@db/iot?connect_timeout=5' }, true, POSTGRES],
  [{ url: 'postgres://db/iot', username: 'me', password: 'new', caPem: 'new' }, true, POSTGRES],
  [{ url: 'https://me:new@id/auth', headers: { Authorization: 'new' } }, true, HTTP],
  [{ url: 'postgres://me:old@db/other' }, false, POSTGRES],
  [{ url: 'postgres://me:old@db/iot?options=-csearch_path=b' }, false, POSTGRES],
  [{ query: 'b' }, false, POSTGRES],
  [{ url: 'https://me:old@id/auth?realm=b' }, false, HTTP],
  [{ headers: { 'X-Keycloak-Realm': 'b' } }, false, HTTP],
  [{ secret: 'new' }, false, { kind: 'jwt', secret: 'old' }],
])('a source keeps its clients through %j: %s', (change, isSame, source) => {
  const [before, after] = [source, { ...source, ...change }].map(one => decisiveSettings(one as never));
  expect(isDeepStrictEqual(before, after)).toBe(isSame);
});
