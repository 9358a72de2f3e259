import { expect, it, vi } from 'vitest';
import { Publication } from '../../../../../src/broker/mqtt/message/publication.js';
import { Holds } from '../../../../../src/broker/mqtt/retained/holds.js';
import { Message } from '../../../../../src/common/contract/message.js';

const publication = Publication.of(Object.assign(new Message(), { topic: Buffer.from('a/x') }));

function startOf(number: number, filter: string, firstSeq: number) {
  const request = { number, holdsLive: true, isDone: false, step: { isOrdered: true } };
  return { request, subscription: { filter, parts: null }, firstSeq };
}

// The retained messages of the later SUBSCRIBE do not wait, so they would pass these older messages of their topic.
it('queued messages do not wait behind a live message for a SUBSCRIBE that they precede', () => {
  const putBackHeld = vi.fn();
  const holds = new Holds({
    storedQueue: { handover: null, putBackHeld },
    queue: { pump() {} },
    connection: { policy: { limits: { connectionBufferBytesMax: 2 ** 20 } } },
    io: { pressure: { mayReadAhead: true }, heldMemory: { admits: () => true } },
    tenant: { name: 'default' },
  });
  const [first, later] = [startOf(1, 'a/+', 1), startOf(2, 'a/#', 3)];
  for (const start of [first, later]) holds.expect(start);
  expect(holds.take(publication, later.subscription, 0)).toBe(true);
  for (const seq of [1, 2, 3])
    expect(holds.takeStored({ seq, entry: { head: { qos: 1 } } }, publication)).toBe('held');
  first.request.holdsLive = false;
  holds.sendDue();
  expect(putBackHeld).toHaveBeenCalledTimes(2);
});

it('the line continues when a hold ends for QoS 0 just before another hold begins', () => {
  const line = { pump: vi.fn() };
  const holds = new Holds({
    queue: { pump() {}, hasSpareCapacity: () => true },
    connection: { line, policy: { limits: { connectionBufferBytesMax: 2 ** 20 } } },
    io: { pressure: { mayReadAhead: true }, heldMemory: { admits: () => true } },
    tenant: { name: 'default' },
  });
  const [first, later] = [startOf(1, 'a/+', 1), startOf(2, 'a/#', 3)];
  for (const start of [first, later]) holds.expect(start);
  expect(holds.take(publication, first.subscription, 0)).toBe(true);
  for (const { request } of [first, later]) request.step.isOrdered = false;
  expect(holds.take(publication, later.subscription, 1)).toBe(true);
  holds.sendDue();
  expect(line.pump).toHaveBeenCalledOnce();
});
