import { expect, it } from 'vitest';
import { copyCounters, Tail } from '../../../../../src/storage/inbox/state/tail.js';

const LIMITS = { tailBytesMax: 100_000, readQueueBytesMax: 400_000 };
const ENTRY = new Uint8Array(100);

/** Opens the tail of a queue that has `backlog` messages with keys. */
function open(backlog: number, isAttached: boolean) {
  const counters = { nextSeq: backlog + 1, queueMessages: backlog, queueBytes: backlog * ENTRY.length };
  const owner = { tenant: 't', clientId: 'c', instance: 1, isByClient: true, isAttached, ...counters };
  const tail = new Tail(1, owner);
  const hasCapacity = () => {
    copyCounters(tail, owner);
    return tail.hasCapacity(owner, LIMITS);
  };
  return { tail, hasCapacity };
}

it.for([
  [0, false, 1],
  [0, true, 4],
  [10, true, 4],
  [5000, true, 1],
])('a tail outgrows its limit only for a moderate backlog (%i) of a connected client (%s)', row => {
  const { tail, hasCapacity } = open(row[0], row[1]);
  while (hasCapacity()) tail.append(ENTRY);
  expect(Math.round(tail.bytes / LIMITS.tailBytesMax)).toBe(row[2]);
});

it('a client that stays a moderate backlog behind gets all its messages from the tail again after a checkpoint', () => {
  const backlog = 1900;
  const { tail, hasCapacity } = open(backlog, true);
  let seq = 1;
  for (; seq <= 2 * backlog && hasCapacity(); seq++) {
    tail.append(ENTRY);
    tail.remove(seq, ENTRY.length);
  }
  expect(seq).toBeGreaterThan(2 * backlog);
});
