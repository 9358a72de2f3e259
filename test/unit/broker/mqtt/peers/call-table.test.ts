import { expect, it } from 'vitest';
import { CallTable } from '../../../../../src/broker/mqtt/peers/call-table.js';

it('keeps calls that are never answered, in their order, while ids wrap around and it grows', () => {
  const table = new CallTable(0xffff_ffff - 5_000);
  const kept = [];
  for (let at = 0; at < 10_000; at++) {
    const entry = { id: table.nextId() };
    table.add(entry);
    if (at % 7 === 0) kept.push(entry);
    else table.delete(entry);
    expect(entry.id).toBeGreaterThan(0);
  }
  expect(table.all()).toEqual(kept);
  expect(kept.map(({ id }) => table.get(id))).toEqual(kept);
  expect([table.size, table.get(kept[0]!.id - 2 ** 20)]).toEqual([kept.length, null]);
});
