import { expect, it, vi } from 'vitest';
import {
  AdmissionTables,
  admissionTablesMemory,
  TenantAdmissions,
} from '../../../../src/broker/tenants/admissions.js';
import { AMOUNT } from '../../../../src/broker/tenants/tenants.js';
import { hashText } from '../../../../src/common/base/hash.js';
import { hashKeys } from '../../../../src/common/topic/hash.js';

const { CONNECTIONS, PERSISTENT_SESSIONS, SUBSCRIPTIONS } = AMOUNT;
const KEYS = hashKeys(7);

function node(threads: number) {
  const memory = admissionTablesMemory(threads);
  const tables = Array.from({ length: threads }, (_, thread) => new AdmissionTables(memory, thread, KEYS));
  return { memory, tables, acme: tables.map(one => new TenantAdmissions(one, 'acme')) };
}

it.each([1, 3])(
  'recent admissions on %i threads count once, whether or not the store has reported them',
  threads => {
    const { acme } = node(threads);
    const totals = (nowMs: number) =>
      [10, 12, 13, 20].map(reported => acme[0]!.total(PERSISTENT_SESSIONS, reported, nowMs));
    // The second admission comes after the report of the first, and the third in the next period.
    for (const [at, nowMs] of [100, 900, 1100].entries())
      acme[at % threads]!.addStored(PERSISTENT_SESSIONS, 10 + at, nowMs);
    expect(totals(1500)).toEqual([13, 13, 13, 20]);
    expect(acme[0]!.total(SUBSCRIPTIONS, 0, 1500)).toBe(0);
    expect(totals(3000)).toEqual([10, 12, 13, 20]);
  },
);

it('the connections of a restarted thread count no more', () => {
  const { memory, acme } = node(2);
  acme[0]!.setHeld(CONNECTIONS, 1);
  acme[1]!.setHeld(CONNECTIONS, 2);
  expect(acme[0]!.total(CONNECTIONS, 4, 0)).toBe(7);
  new TenantAdmissions(new AdmissionTables(memory, 1, KEYS), 'acme');
  expect(acme[0]!.total(CONNECTIONS, 4, 0)).toBe(5);
});

it('thousands of tenants keep their own counts while others are released and replaced', () => {
  const { tables } = node(2);
  const open = (thread: number, name: string, held: number) => {
    const admissions = new TenantAdmissions(tables[thread]!, name);
    admissions.setHeld(CONNECTIONS, held);
    return admissions;
  };
  const numbers = Array.from({ length: 5000 }, (_, at) => at);
  const first = numbers.map(at => open(0, `t${at}`, at + 1));
  for (const at of numbers) if (at % 2 === 0) first[at]!.release();
  for (const at of numbers) open(0, `later${at}`, 1_000_000);
  const seen = numbers.map(at => open(1, `t${at}`, 0).total(CONNECTIONS, 0, 0));
  expect(seen).toEqual(numbers.map(at => (at % 2 === 0 ? 0 : at + 1)));
});

it('a total leaves out an entry that goes to another tenant while it is read', () => {
  const { tables, acme } = node(2);
  const placeOf = (tenant: string) => hashText(tenant, KEYS[0]!) & 0xffff;
  let other = 0;
  while (placeOf(`t${other}`) !== placeOf('acme')) other++;
  const find = tables[0]!.find.bind(tables[0]);
  vi.spyOn(tables[0]!, 'find').mockImplementationOnce((...entry) => {
    const at = find(...entry);
    acme[1]!.release();
    new TenantAdmissions(tables[1]!, `t${other}`).setHeld(CONNECTIONS, 100);
    return at;
  });
  acme[0]!.setHeld(CONNECTIONS, 1);
  expect(acme[0]!.total(CONNECTIONS, 0, 0)).toBe(1);
});
