import { expect, it } from 'vitest';
import { PART_BYTES } from '../../../../src/broker/routes/host-stream.js';
import { OwnSet } from '../../../../src/broker/routes/own-set.js';
import { RangeSender } from '../../../../src/broker/routes/range-sender.js';

it('ends a set in one frame even if its head fills a part', () => {
  let frames = 0;
  const send = () => {
    expect(++frames).toBe(1);
    return true;
  };
  const streams = new Map([[1, { peer: 1, isReceiver: true, getsChanges: true }]]);
  const boundary = { start: new Uint8Array(1), end: new Uint8Array(PART_BYTES) };
  const set = new OwnSet({ keySpaceId: 1, epoch: 1, term: 1, boundary }, go => go());
  new RangeSender({ send, congested: () => false }, streams).remove(set);
  expect(frames).toBe(1);
});
