import { expect, it, vi } from 'vitest';
import { Publication } from '../../../../../src/broker/mqtt/message/publication.js';
import { HeldMessages } from '../../../../../src/broker/mqtt/retained/held-messages.js';
import { Message } from '../../../../../src/common/contract/message.js';

const publication = Publication.of(Object.assign(new Message(), { topic: Buffer.from('a/x') }));

function startOf(number: number, filter: string, firstSeq: number) {
  const request = { number, holdsLive: true, isDone: false, step: { isOrdered: true } };
  return { request, subscription: { filter, parts: null }, firstSeq };
}

// The retained messages of the later SUBSCRIBE do not wait, so they would pass these older messages of their topic.
it('queued messages do not wait behind a live message for a SUBSCRIBE that they precede', () => {
  const sendOvertaken = vi.fn();
  const held = new HeldMessages({
    storedQueue: { handover: null, sendOvertaken, pump() {} },
    connection: { policy: { limits: { connectionBufferBytesMax: 2 ** 20 } } },
    io: { pressure: { mayReadAhead: true }, heldMemory: { hold: (copy: Publication) => copy } },
    tenant: { name: 'default' },
  });
  const [first, later] = [startOf(1, 'a/+', 1), startOf(2, 'a/#', 3)];
  for (const start of [first, later]) held.expect(start);
  expect(held.take(publication, later.subscription, 0)).toBe(true);
  for (const seq of [1, 2, 3])
    expect(held.takeStored({ seq, entry: { head: { qos: 1 } } }, publication)).toBe('held');
  first.request.holdsLive = false;
  held.sendDue();
  expect(sendOvertaken).toHaveBeenCalledTimes(2);
});
