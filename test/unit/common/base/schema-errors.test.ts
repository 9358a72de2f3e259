import { expect, it } from 'vitest';
import { z } from 'zod';
import { PLAIN_ERRORS } from '../../../../src/common/base/schema-errors.js';

it.each<[string, z.ZodType, unknown, string]>([
  ['bytesMax', z.int().min(2 ** 24), 5, 'must be at least 16 MiB'],
  ['periodSeconds', z.int().max(86_400), 1e6, 'must be at most 1 d'],
  ['count', z.int(), 1.5, 'must be a whole number'],
  ['name', z.string(), undefined, 'is missing'],
  ['name', z.string().min(1), '', 'must not be empty'],
  ['filters', z.array(z.string()).max(2), ['a', 'b', 'c'], 'must have at most 2 items'],
  ['role', z.enum(['a', 'b', 'c']), 'secret', 'must be a, b or c'],
  ['issuer', z.union([z.string(), z.array(z.string())]), 7, 'must be a text or a list'],
  ['mode', z.string().regex(/^\d+$/), 'secret', 'does not have the required form'],
  ['source', z.strictObject({}), { 'password:secret': 1 }, 'has no key "password:(not shown)"'],
  [
    'source',
    z.discriminatedUnion('kind', [
      z.object({ kind: z.literal('jwt') }),
      z.object({ kind: z.literal('http') }),
    ]),
    { kind: 'secret' },
    'must be jwt or http',
  ],
])('describes fault %# of %s in plain words, without the value', (key, schema, value, message) => {
  const { error } = z.object({ [key]: schema }).safeParse({ [key]: value }, PLAIN_ERRORS);
  expect(error!.issues.map(issue => issue.message)).toEqual([message]);
});
