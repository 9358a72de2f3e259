import { describe, expect, it } from 'vitest';
import { ruleRoutes } from '../../../../src/admin/ops/access/routes.js';
import { banId } from '../../../../src/broker/records/bans.js';
import { RECORDS_BYTES_MAX, RECORDS_MAX } from '../../../../src/broker/records/budgets.js';
import { Records } from '../../../../src/broker/records/records.js';
import { call, SILENT } from '../../../support/unit/admin/api/calls.js';
import { ruleSources } from '../../../support/unit/admin/ops/access/sources.js';

const MIB = 2 ** 20;

/** Returns records that hold `count` MiB under keys that begin with `prefix`. Each letter of the text has two bytes. */
function filled(prefix: string, count: number): Records {
  const record = { text: 'ü'.repeat(MIB / 2), isLocal: true };
  const initial = new Map(Array.from({ length: count }, (_, at) => [`${prefix}${at}`, record]));
  return new Records({ initial, save: async () => undefined }, SILENT);
}

const banKey = (tenant?: string) => `ban/${banId({ kind: 'user', who: 'u', tenant })}`;

it.each([
  ['user/acme/', ['user/other/u', 'rules/other/all/']],
  [banKey('acme'), [banKey('other')]],
])(
  'tenants that fill %s leave room for a suspension, a key and a ban of the operator',
  { tags: 'long' },
  async (full, refused) => {
    const record = { text: '1', isLocal: true };
    const initial = new Map(
      Array.from({ length: RECORDS_MAX }, (_, at) => [`$records/${full}${at}`, record]),
    );
    const records = new Records({ initial, save: async () => undefined }, SILENT);
    const failed: string[] = [];
    for (const id of ['user/other/u', 'rules/other/all/', banKey('other'), banKey(), 'tenant/acme', 'key/k'])
      await records.updateText(`$records/${id}`, () => '1').catch(() => failed.push(id));
    expect(failed).toEqual(refused);
  },
);

describe('the size of records', () => {
  it('is limited for all together, and a record can still shrink or go', async () => {
    const records = filled('$records/x/', RECORDS_BYTES_MAX / MIB);
    const write = (id: string, text?: string) => records.updateText(`$records/x/${id}`, () => text);
    await expect(write('new', '1')).rejects.toMatchObject({ kind: 'full' });
    await write('0', '1');
    await write('new', '1');
    records.cache('$records/x/0', 'x'.repeat(MIB));
    await expect(write('new', '12')).rejects.toMatchObject({ kind: 'full' });
    await write('1');
    await write('new', '12');
  });

  it('is limited for records that are written together', async () => {
    const records = filled('$records/x/', RECORDS_BYTES_MAX / MIB - 1);
    const write = (_: unknown, at: number) =>
      records.updateText(`$records/y/${at}`, () => 'x'.repeat(60_000));
    const results = await Promise.allSettled(Array.from({ length: 20 }, write));
    expect(results.filter(({ status }) => status === 'fulfilled')).toHaveLength(17);
  });

  it("is limited for a tenant's own keys, but not for other tenants and for the operator", async () => {
    const records = filled('$records/rules/acme/user/', 8);
    const routes = ruleRoutes(ruleSources(records));
    const put = async (name: string, tenant?: string) => {
      const caller = { name: 'key', role: 'administrator', tenant };
      const request = { caller, params: { name }, query: { tenant: tenant ?? 'acme' }, body: { rules: [] } };
      return (await call(routes, 'PUT /api/v1/access-rules/users/:name', request)).status;
    };
    expect([await put('new', 'acme'), await put('new', 'acme2'), await put('new')]).toEqual([409, 200, 200]);
    expect([await put('0', 'acme'), await put('newer', 'acme')]).toEqual([200, 200]);
  });
});
