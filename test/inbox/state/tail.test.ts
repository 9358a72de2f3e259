import { expect, it } from 'vitest';
import { Tail } from '../../../src/inbox/state/tail.js';

const BYTES_MAX = 100_000;
const ENTRY = new Uint8Array(100);

/** Returns the size at which a tail is full, if its queue had `backlog` messages with keys and loses `read` of them. */
function fullAt(backlog: number, read: number): number {
  const counters = { nextSeq: backlog + 1, queueMessages: backlog, queueBytes: backlog * ENTRY.length };
  const tail = new Tail(1, { tenant: 't', clientId: 'c', instance: 1, isByClient: true, ...counters });
  tail.append(ENTRY);
  for (let seq = 1; seq <= read; seq++) tail.remove(seq, ENTRY.length);
  while (tail.hasCapacity(BYTES_MAX)) tail.append(ENTRY);
  return Math.round(tail.bytes / BYTES_MAX);
}

it('a tail outgrows its limit only while its client reads a moderate backlog', () => {
  expect({ unread: fullAt(0, 0), read: fullAt(0, 1), keyed: fullAt(10, 1), long: fullAt(5000, 1) }).toEqual({
    unread: 1,
    read: 4,
    keyed: 4,
    long: 1,
  });
});

it('a client that stays a moderate backlog behind gets all its messages from the tail again after a checkpoint', () => {
  const backlog = 1900;
  const counters = { nextSeq: backlog + 1, queueMessages: backlog, queueBytes: backlog * ENTRY.length };
  const tail = new Tail(1, { tenant: 't', clientId: 'c', instance: 1, isByClient: true, ...counters });
  let seq = 1;
  for (; seq <= 2 * backlog && tail.hasCapacity(BYTES_MAX); seq++) {
    tail.append(ENTRY);
    tail.remove(seq, ENTRY.length);
  }
  expect(seq).toBeGreaterThan(2 * backlog);
});
