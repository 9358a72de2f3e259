/** Checks that the journal writes a large message once, and keeps its entry for exactly as long as a replay needs it. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { OP } from '../../../../../src/common/contract/contract.js';
import { KEPT_ENTRIES } from '../../../../../src/storage/inbox/state/kept-entries.js';
import { entriesIn } from '../../../../../src/storage/kv/kv.js';
import { GatewayCluster } from '../../../../support/unit/storage/inbox/gateway-cluster.js';
import {
  acked,
  attach,
  detach,
  insert,
  insertRequest,
  pull,
  pushed,
  subscribe,
  to,
} from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { FullEngine } from '../../../../support/unit/storage/kv/full-engine.js';
import { message, StoreHarness } from '../../../../support/unit/storage/kv/store-harness.js';

const MIB = 2 ** 20;
const BYTES = 32_000;
const LIMIT_BYTES = 4 * MIB;
const textOf = (seq: number, bytes = BYTES) => ''.padEnd(bytes, `${seq} `);
const keptBytes = ({ engine }: StoreHarness) =>
  entriesIn(engine, KEPT_ENTRIES).reduce((sum, [, value]) => sum + value.length, 0);

function newStore(engine = new FullEngine()): StoreHarness {
  const inbox = { queueMessagesMax: 100_000, queueBytesMax: 100 * MIB };
  return new StoreHarness({ engine, inbox, journalLimits: { recordsBytes: LIMIT_BYTES } });
}

function session(store: StoreHarness, clientId: string): number {
  const { attachment } = attach(store, { clientId });
  subscribe(store, attachment, to(clientId));
  return attachment;
}

/** Returns a function that gives the size of the values that the store has written since this call. */
function countWrites({ engine }: StoreHarness): () => number {
  const put = vi.spyOn(engine as FullEngine, 'put');
  onTestFinished(() => put.mockRestore());
  return () => put.mock.calls.reduce((sum, [, value]) => sum + value.length, 0);
}

/** Passes messages through a session whose client is 20 behind, and returns the most that the kept entries have taken. */
function stream(store: StoreHarness, attachment: number, count: number): number {
  let mostBytes = 0;
  for (let seq = 1; seq <= count; seq++) {
    insert(store, message('fast', textOf(seq)));
    if (seq > 20) acked(store, attachment, seq - 20);
    if (seq % 16 === 0) mostBytes = Math.max(mostBytes, keptBytes(store));
  }
  store.pass(100);
  return mostBytes;
}

/** Returns the sequence numbers of a queue after a crash, and NaN for each message that has other bytes. */
function recovered(store: StoreHarness, clientId: string, bytes = BYTES): number[] {
  const restarted = store.restarted();
  pull(restarted, attach(restarted, { clientId }).attachment, 1, 100_000);
  return pushed(restarted).map(({ seq, payload }) => (payload === textOf(seq, bytes) ? seq : Number.NaN));
}

const numbers = (first: number, count: number) => Array.from({ length: count }, (_, at) => first + at);

it.for([
  [17, 1],
  [16, 2],
])('each replica of a range of version %i writes a large message %i times', ([version, times]) => {
  const cluster = new GatewayCluster(1, version);
  cluster.connect('ann', 't');
  const voters = cluster.stores.slice(0, 3);
  const counters = voters.map(countWrites);
  for (let seq = 1; seq <= 12; seq++) {
    cluster.publish('t', textOf(seq));
    if (seq % 3 === 0) cluster.pass(100);
  }
  expect(counters.map(count => Math.floor(count() / (12 * BYTES)))).toEqual([times, times, times]);
  expect(voters.map(store => keptBytes(store) > 0)).toEqual(Array(3).fill(version === 17));
});

it('a client that keeps up causes no checkpoint, and the entries of its other messages are deleted', () => {
  const store = newStore();
  const written = countWrites(store);
  expect(stream(store, session(store, 'fast'), 400)).toBeLessThan(LIMIT_BYTES);
  expect(store.ranges.journal.checkpoints).toBe(0);
  expect(written()).toBeLessThan(1.05 * 400 * BYTES);
  expect(recovered(store, 'fast')).toEqual(numbers(381, 20));
});

it.for([20, BYTES])('an unread message of %i bytes holds back only a bounded amount of entries', bytes => {
  const store = newStore();
  session(store, 'slow');
  insert(store, message('slow', textOf(1, bytes)));
  const written = countWrites(store);
  expect(stream(store, session(store, 'fast'), 400)).toBeLessThan(1.1 * LIMIT_BYTES);
  expect(store.ranges.journal.checkpoints).toBe(1);
  expect(written()).toBeLessThan(1.1 * 400 * BYTES);
  expect(recovered(store, 'slow', bytes)).toEqual([1]);
});

it('an unread message keeps its entry while later ones come and go', () => {
  const store = newStore();
  const slow = session(store, 'slow');
  const fast = session(store, 'fast');
  for (let seq = 1; seq <= 150; seq++) {
    insert(store, message('fast', textOf(seq)));
    acked(store, fast, seq);
    if (seq % 10 !== 0) continue;
    insert(store, message('slow', textOf(seq / 10)));
    if (seq > 30) acked(store, slow, seq / 10 - 3);
  }
  store.pass(100);
  expect(store.ranges.journal.checkpoints).toBe(0);
  expect(recovered(store, 'slow')).toEqual([13, 14, 15]);
});

it('a standalone store copies only those messages of an entry that go into the journal', () => {
  const store = newStore();
  detach(store, session(store, 'away'));
  session(store, 'here');
  const turn = (first: number) => {
    for (const seq of numbers(first, 12)) {
      store.ask(2, OP.INBOX_INSERT, insertRequest(message('away', textOf(seq))));
      store.ask(2, OP.INBOX_INSERT, insertRequest(message('here', textOf(seq, 100))));
    }
    store.settle();
  };
  for (const first of [1, 13, 25]) turn(first);
  const written = countWrites(store);
  turn(37);
  expect(written()).toBeLessThan(1.1 * 12 * BYTES);
  expect(recovered(store, 'here', 100)).toEqual(numbers(1, 48));
});

it('a later entry never takes the number of a deleted one', () => {
  const store = newStore();
  const attachment = session(store, 'fast');
  insert(store, message('fast', textOf(1, 700_000)));
  acked(store, attachment, 1);
  store.ask(2, OP.INBOX_INSERT, insertRequest(message('fast', textOf(2, 700_000))));
  acked(store, attachment, 2);
  store.pass(100);
  expect([keptBytes(store), store.ranges.journal.isEmpty]).toEqual([0, false]);
  const restarted = store.restarted();
  insert(restarted, message('fast', textOf(3)));
  expect(recovered(restarted, 'fast')).toEqual([3]);
});

it('a failed transaction leaves no entry, and neither does a checkpoint', () => {
  const engine = new FullEngine();
  const store = newStore(engine);
  session(store, 'fast');
  insert(store, message('fast', textOf(1)));
  engine.full = true;
  store.ask(2, OP.INBOX_INSERT, insertRequest(message('fast', textOf(2))));
  store.turn();
  engine.full = false;
  store.pass(2000);
  expect(entriesIn(engine, KEPT_ENTRIES)).toHaveLength(2);
  store.pass(10_000);
  expect([keptBytes(store), store.ranges.journal.isEmpty]).toEqual([0, true]);
  expect(recovered(store, 'fast')).toEqual([1, 2]);
});

it('a store does not open without the entry of a queued message', () => {
  const store = newStore();
  session(store, 'fast');
  insert(store, message('fast', textOf(1)));
  const [[key]] = entriesIn(store.engine, KEPT_ENTRIES);
  store.engine.writeUnflushed(writer => writer.remove(key));
  expect(() => store.restarted()).toThrow(expect.objectContaining({ code: 'SHOAL_STORAGE_CORRUPT' }));
});
