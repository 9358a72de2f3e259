import { afterEach, describe, expect, it, vi } from 'vitest';
import { addBan, BANS_MAX } from '../../../../src/admin/ops/access/ban-commands.js';
import { ruleRoutes } from '../../../../src/admin/ops/access/routes.js';
import { readState } from '../../../../src/admin/ops/backups/commands.js';
import { BAN, banId } from '../../../../src/broker/records/bans.js';
import { type RecordKind, Records } from '../../../../src/broker/records/records.js';
import { randomFor } from '../../../support/seed.js';
import { call, SILENT } from '../../../support/unit/admin/api/calls.js';
import { ruleSources } from '../../../support/unit/admin/ops/access/sources.js';

const NAME: RecordKind<string> = { name: 'name', read: json => json as string };

afterEach(() => vi.restoreAllMocks());

/** Makes each walk over all records fail. */
function forbidScans({ stored }: Records): void {
  const fail = () => expect.unreachable('all records are scanned');
  Object.assign(stored, { keys: fail, values: fail, entries: fail, forEach: fail, [Symbol.iterator]: fail });
}

describe('among many records', () => {
  it('a list has the right ones in order, and reads no others', () => {
    const random = randomFor('sorted records');
    const draw = () => `${random.pick(['a', 'a-b', 'b'])}/${random.below(2_000)}`;
    const ids = new Set(Array.from({ length: 1_500 }, draw));
    const stored = (id: string) => [`$records/name/${id}`, { text: `"${id}"`, isLocal: false }] as const;
    const records = new Records({ initial: new Map([...ids].map(stored)), save: async () => {} }, SILENT);
    forbidScans(records);
    const set = (id: string, isPresent: boolean) => {
      records.cache(`$records/name/${id}`, isPresent ? `"${id}"` : undefined);
      ids[isPresent ? 'add' : 'delete'](id);
    };
    for (let step = 0; step < 5_000; step++) set(draw(), random.chance(0.8));
    for (const id of ids) if (id.startsWith('a/')) set(id, id.endsWith('77'));
    for (const [prefix, after] of [
      ['', ''],
      ['a/', ''],
      ['b/', 'a/5'],
      ['', 'a-b/5'],
      ['a/', 'b'],
    ]) {
      const expected = [...ids].filter(id => id.startsWith(prefix) && id > after).sort();
      expect([...records.list(NAME, prefix, after)]).toEqual(expected);
    }
    const count = [...ids].filter(id => id.startsWith('b/')).length;
    expect(records.usageByPrefix.get('$records/name/b/').count).toBe(count);
  });

  it("neither a page of a backup nor a tenant's new rules scan them", async () => {
    const records = new Records(undefined, SILENT);
    records.cache('$records/name/a', '1');
    forbidScans(records);
    const page = await readState({} as never, records, { service: 'map', after: '' } as never, {} as never);
    expect(page).toMatchObject({ body: { after: '$records/name/a', last: true } });
    const routes = ruleRoutes(ruleSources(records));
    const caller = { name: 'key', role: 'administrator', tenant: 'acme' };
    const request = { caller, query: { tenant: 'acme' }, body: { rules: [] } };
    expect((await call(routes, 'PUT /api/v1/access-rules/all', request)).status).toBe(200);
  });

  it('a ban parses no others, and only those in force count against the limit', async () => {
    const records = new Records(undefined, SILENT);
    let nowMs = 0;
    const ban = (who: string, more = {}) =>
      ({ kind: 'user', who, tenant: 'a/b', reason: '', by: '', atMs: 0, ...more }) as const;
    const add = async (who: string, more = {}) =>
      (await addBan({ records, env: { clock: { wallMs: () => nowMs } } } as never, ban(who, more))).status;
    for (let at = 1; at < BANS_MAX; at++)
      records.cache(`$records/ban/${banId(ban(`${at}`))}`, JSON.stringify(ban(`${at}`)));
    expect(await add('brief', { untilMs: 10 })).toBe(200);
    const read = vi.spyOn(BAN, 'read');
    expect([await add('surplus'), await add('surplus', { tenant: 'a' })]).toEqual([409, 200]);
    nowMs = 10;
    expect([await add('next'), await add('surplus')]).toEqual([200, 409]);
    expect(records.get(BAN, banId(ban('brief')))).toBeUndefined();
    expect(read.mock.calls.length).toBeLessThan(20);
  });
});
