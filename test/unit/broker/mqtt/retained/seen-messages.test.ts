import { expect, it } from 'vitest';
import { SeenMessages } from '../../../../../src/broker/mqtt/retained/seen-messages.js';
import { Will } from '../../../../../src/broker/mqtt/session/will.js';

const messageOf = (payload: string) =>
  new Will({ topic: 't', payload: Buffer.from(payload), forwardedProperties: Buffer.alloc(0) }).toPublication(
    5,
  );

it.each([
  ['live before', 0, { liveCount: 1 }, false],
  ['live after', 0, { liveCount: 0 }, 'tie'],
  ['queued before', 7, { firstSeq: 8 }, false],
  ['queued after', 7, { firstSeq: 7 }, 'tie'],
  ['queued at an unknown time beside', 7, { firstSeq: Number.POSITIVE_INFINITY }, 'tie'],
])('a message of the same millisecond that was %s the subscription', (_, seq, start, result) => {
  const seen = new SeenMessages(2 ** 20);
  seen.note(messageOf('received'), null, seq);
  expect(seen.supersedes(messageOf('found'), { ...start, subscription: {} })).toBe(result);
});

it('skips a message that was received live, although an older one of its millisecond has followed from the queue', () => {
  const seen = new SeenMessages(2 ** 20);
  seen.note(messageOf('found'), [13]);
  seen.note(messageOf('older'), [6], 7);
  const start = { liveCount: 0, firstSeq: 8, subscription: { ids: [13] } };
  expect(seen.supersedes(messageOf('found'), start)).toBe(true);
});

it.each([
  [7, true],
  [8, false],
])(
  'a message that was retained by a later attempt than its queued copy, from %i on',
  (firstSeq, isSkipped) => {
    const seen = new SeenMessages(2 ** 20);
    seen.note(messageOf('resent'), null, 7);
    const found = messageOf('resent');
    found.publishedAtMs += 20;
    expect(seen.supersedes(found, { liveCount: 0, firstSeq, subscription: {} })).toBe(isSkipped);
  },
);

it('does not look up again a message that its subscription has received live before another of that millisecond', () => {
  const seen = new SeenMessages(2 ** 20);
  seen.note(messageOf('found'), [13]);
  seen.note(messageOf('concurrent'), [13], 8);
  const start = { liveCount: 0, firstSeq: 8, subscription: { ids: [13] } };
  expect(seen.supersedes(messageOf('found'), start)).toBe(true);
});
