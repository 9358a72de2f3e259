import { expect, it, vi } from 'vitest';
import { SeenMessages } from '../../../../../src/broker/mqtt/retained/seen-messages.js';
import { Will } from '../../../../../src/broker/mqtt/session/will.js';
import { MemoryAccount } from '../../../../../src/broker/mqtt/thread/memory-ledger.js';
import { STATUS } from '../../../../../src/common/contract/contract.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

const messageOf = (payload: string, forwardedProperties = Buffer.alloc(0)) =>
  new Will({ topic: 't', payload: Buffer.from(payload), forwardedProperties }).toPublication(5);

const newNotes = () => new SeenMessages(2 ** 20, new MemoryAccount(0), 'default');

it.each([
  ['live before', 0, { liveCount: 1 }, false],
  ['live after', 0, { liveCount: 0 }, 'tie'],
  ['queued before', 7, { firstSeq: 8 }, false],
  ['queued after', 7, { firstSeq: 7 }, 'tie'],
  ['queued at an unknown time beside', 7, { firstSeq: Number.POSITIVE_INFINITY }, 'tie'],
])('a message of the same millisecond that was %s the subscription', (_, seq, start, result) => {
  const seen = newNotes();
  seen.note(messageOf('received'), null, seq);
  expect(seen.supersedes(messageOf('found'), { ...start, subscription: {} })).toBe(result);
});

it('tells two messages of one millisecond apart that differ only in their properties', () => {
  const seen = newNotes();
  const withFormat = (indicator: number) => messageOf('same', Buffer.of(1, indicator));
  seen.note(withFormat(0), null);
  const start = { liveCount: 0, subscription: {} };
  expect([0, 1].map(indicator => seen.supersedes(withFormat(indicator), start))).toEqual([true, 'tie']);
});

it('skips a message that was received live, although an older one of its millisecond has followed from the queue', () => {
  const seen = newNotes();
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
    const seen = newNotes();
    seen.note(messageOf('resent'), null, 7);
    const found = messageOf('resent');
    found.publishedAtMs += 20;
    expect(seen.supersedes(found, { liveCount: 0, firstSeq, subscription: {} })).toBe(isSkipped);
  },
);

it('does not look up again a message that its subscription has received live before another of that millisecond', () => {
  const seen = newNotes();
  seen.note(messageOf('found'), [13]);
  seen.note(messageOf('concurrent'), [13], 8);
  const start = { liveCount: 0, firstSeq: 8, subscription: { ids: [13] } };
  expect(seen.supersedes(messageOf('found'), start)).toBe(true);
});

it.each([0, 1, 2] as const)(
  'lets each message of QoS %i arrive once, if more topics change than the buffer has notes',
  qos => {
    const broker = new Broker({ isInCluster: true, limits: { connectionBufferBytesMax: 16 * 1024 } });
    const [publisher, viewer] = [broker.connect(), broker.connect()];
    const { missed } = broker.shards[0]!.io.ledger.accounts;
    const lookUp = vi.spyOn(broker.store.retain, 'handle').mockReturnValueOnce();
    viewer.subscribe('t/#', { qos });
    const texts = Array.from({ length: 200 }, (_, at) => `${at}`);
    for (const text of texts) publisher.publish(`t/${text}`, text, { qos, retain: true });
    expect(missed.bytes).toBeGreaterThan(0);
    const [peer, , callId] = lookUp.mock.calls[0]!;
    broker.store.retain.reply(peer, callId, STATUS.NO_QUORUM);
    const received = viewer.receive();
    broker.advance(3000);
    expect([[...received, ...viewer.receive()], missed.bytes]).toEqual([texts, 0]);
    broker.close();
  },
);
