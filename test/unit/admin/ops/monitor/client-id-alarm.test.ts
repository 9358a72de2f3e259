import { expect, it } from 'vitest';
import { ClientIdRefusals } from '../../../../../src/admin/ops/monitor/client-id-alarm.js';

it('the alarm for client ids needs three refusals within ten minutes', () => {
  const refusals = new ClientIdRefusals();
  const isRaised = (total: number, minute: number) => refusals.update(total, minute * 60_000) !== undefined;
  expect([isRaised(1, 0), isRaised(2, 6), isRaised(3, 12)]).toEqual([false, false, false]);
  expect([isRaised(4, 13), isRaised(4, 15), isRaised(4, 16)]).toEqual([true, true, false]);
  expect([isRaised(1000, 30), isRaised(1000, 40)]).toEqual([true, false]);
});
