import { beforeEach, describe, expect, it } from 'vitest';
import { Classes, ClassTable } from '../../../../src/broker/routes/classes.js';
import { ByteReader } from '../../../../src/common/base/bytes.js';
import { readTableChanges } from '../../../../src/common/contract/route-table.js';
import { FilterTable } from '../../../../src/common/topic/filter-table.js';
import { KEYS, TENANT } from '../../../support/unit/broker/routes/route-calls.js';

let table: ClassTable;
let classes: Classes<string>;
beforeEach(() => {
  table = new ClassTable(KEYS, 4);
  classes = new Classes(table, (_, receiver) => receiver);
});

const signature = (topic: string, tenant = TENANT) => table.signatureOf(tenant, topic);

describe('classes', () => {
  it('are equal for the filters of a tenant with equal ordinary receivers', () => {
    classes.setOrdinary(TENANT, 'a', [], ['x', 'y']);
    classes.setOrdinary(TENANT, 'b/+', [], ['y', 'x', 'y']);
    classes.setOrdinary(TENANT, 'c', [], ['x']);
    classes.setOrdinary('other', 'c', [], ['x']);
    expect([signature('a'), signature('b/1'), signature('c'), signature('c', 'other')]).toEqual([
      [1],
      [1],
      [2],
      [3],
    ]);
    expect(classes.receiversOf(TENANT, [1, 3])).toEqual(['x', 'y']);
  });

  it('are replaced at each change of a shared group', () => {
    classes.setGroups(TENANT, 'a', () => ['g']);
    classes.setGroups(TENANT, 'a', () => ['g']);
    expect(signature('a')).toEqual([2]);
    expect(classes.receiversOf(TENANT, [2, 2])).toEqual(['g']);
    classes.setGroups(TENANT, 'a', null);
    expect(table.filters.isEmpty).toBe(true);
  });

  it('get a number again only after the mqtt threads have forgotten all answers that may have it', () => {
    const copy = new FilterTable(KEYS);
    const renew = () => {
      classes.setGroups(TENANT, 'a', () => ['g']);
      const forgets = readTableChanges(new ByteReader(table.changes.writer.copy()), copy);
      table.changes.writer.reset();
      return `${signature('a')}${forgets ? ' after forgetting' : ''}`;
    };
    renew();
    renew();
    classes.setOrdinary(TENANT, 'kept', [], ['x']);
    expect([renew(), renew()]).toEqual(['4', '1 after forgetting']);
    classes.setOrdinary(TENANT, 'kept', ['x'], []);
    expect([renew(), renew()]).toEqual(['2', '1 after forgetting']);
  });
});
