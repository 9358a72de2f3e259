import { expect, it } from 'vitest';
import { ResponseCache } from '../../../../../src/broker/auth/chain/response-cache.js';
import { bindQuery } from '../../../../../src/broker/auth/chain/sql-template.js';
import { $, configWith } from '../../../../support/unit/broker/auth/chain/rig.js';

const USER = $('username');

it.each([
  [`select ${USER}, ${USER}::int; -- it's ${USER}`, `select $1, $2::int; -- it's ${USER}`],
  [
    `select 'it''s;$1', e'\\'', "a'b", a$1 /* ' */ = ${USER}`,
    `select 'it''s;$1', e'\\'', "a'b", a$1 /* ' */ = $1`,
  ],
  [`select $a$'$1$a$, $$;$$, 'dev/${USER}', ${USER}`, `select $a$'$1$a$, $$;$$, 'dev/${USER}', $1`],
])('binds the placeholders outside the comments and quotes of %s', (query, text) => {
  expect(bindQuery(query, 'rights')).toMatchObject({ text, error: undefined });
});

it.each([
  [{ query: `select '${USER}'` }, 'remove the quotes'],
  [{ query: 'select $1' }, 'write a placeholder'],
  [{ query: `select ${$('password')}` }, 'has the placeholder "password"'],
  [{ query: 'select 1; select 2' }, 'one statement'],
  [{ url: 'http://shoal:hunter2@127.0.0.1/iot' }, 'one host and a database'],
  [{ url: 'postgres://shoal:hunter2@a,b/iot' }, 'one host and a database'],
  [{ url: 'postgres://127.0.0.1/iot?password=hunter2' }, 'use the key password'],
  [{ hash: 'pbkdf2-sha256' }, 'needs iterations'],
])('the configuration refuses %j without showing a secret', (keys, error) => {
  const link = {
    kind: 'postgres',
    url: 'postgres://127.0.0.1/iot',
    password: 'hunter2',
    query: 'select 1',
    ...keys,
  };
  const load = () => configWith({ login: [link] });
  expect(load).toThrow(error);
  expect(load).not.toThrow('hunter2');
});

it('the cache counts a large result as several entries', async () => {
  const cache = new ResponseCache<number>({ monotonicMs: () => 0, wallMs: () => 0 }, 60, 100, {
    weightOf: weight => weight,
  });
  const get = (weight: number) => cache.get(`${weight}`, async () => weight);
  const weights = [40, 41, 42, 60];
  for (const weight of weights) await get(weight);
  expect(weights.filter(weight => get(weight) === weight)).toEqual([41, 42]);
});
