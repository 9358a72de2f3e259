import { expect, it } from 'vitest';
import { OwnStatus } from '../../../../../src/storage/kv/balance/own-status.js';
import { between, IDLE } from '../../../../support/unit/storage/kv/balance/model.js';

it("a replica's status names the time at which its sessions last grew by a tenth, and ignores swings", () => {
  const descriptor = { id: 1, epoch: 1, boundary: between('s', 't'), members: [] };
  const replica = { rangeId: 1, id: 1, descriptor, raft: { term: 1 } };
  let sessions = 0;
  const own = new OwnStatus({ loadOf: () => ({ ...IDLE, sessions }) });
  const times = [1000, 1050, 1101, 1200, 500, 1200, 1212].map((count, nowMs) => {
    sessions = count;
    return own.of([replica], nowMs)[0].grewAtMs;
  });
  expect(times).toEqual([undefined, undefined, 2, 2, 2, 2, 6]);
});
