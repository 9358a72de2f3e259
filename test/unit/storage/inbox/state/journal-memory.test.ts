/** Checks what large stored messages allocate and write, and that reused memory never changes a queued message. */
import { expect, it, vi } from 'vitest';
import { BUFFERS } from '../../../../../src/common/base/buffer-pool.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { recordSpan } from '../../../../../src/storage/kv/keys.js';
import { entriesIn } from '../../../../../src/storage/kv/kv.js';
import { RECORD } from '../../../../../src/storage/kv/replicated/records.js';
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
import { message, StoreHarness, TENANT } from '../../../../support/unit/storage/kv/store-harness.js';

const MIB = 2 ** 20;
const ROOMY = { queueMessagesMax: 100_000, queueBytesMax: 100 * MIB };
const textOf = (seq: number, bytes: number) => `${seq}:`.padEnd(bytes, 'x');
const journalBytes = ({ engine }: StoreHarness) =>
  [RECORD.JOURNAL, RECORD.KEPT_ENTRY]
    .flatMap(kind => entriesIn(engine, recordSpan(kind)))
    .reduce((sum, [, value]) => sum + value.length, 0);

function session(store: StoreHarness, clientId: string, tenant = TENANT): number {
  const { attachment } = attach(store, { clientId, tenant });
  subscribe(store, attachment, to(clientId));
  return attachment;
}

/** Passes 3 MiB through a session whose client acknowledges each message when the next one has arrived. */
function stream(store: StoreHarness, clientId: string, bytes: number): void {
  const attachment = session(store, clientId);
  pull(store, attachment, 1, 100_000);
  for (let seq = 1; seq * bytes < 3 * MIB; seq++) {
    insert(store, message(clientId, textOf(seq, bytes)));
    expect(pushed(store).map(one => one.payload === textOf(seq, bytes))).toEqual([true]);
    if (seq > 1) acked(store, attachment, seq - 1);
  }
}

it.for([16_000, 250_000])('messages of %i bytes reuse the memory of acknowledged ones', bytes => {
  const store = new StoreHarness({ inbox: ROOMY });
  BUFFERS.clear();
  const take = vi.spyOn(BUFFERS, 'take');
  for (const clientId of ['a', 'b', 'c']) stream(store, clientId, bytes);
  const buffers = take.mock.results.map(({ value }) => value);
  expect(new Set(buffers).size).toBeLessThan(buffers.length / 2);
});

it.for([100, 100_000])("an unread message of %i bytes outlasts another tenant's traffic", bytes => {
  const store = new StoreHarness({ inbox: ROOMY });
  const attachment = session(store, 'slow', 'other');
  insert(store, message('slow', textOf(0, bytes)), { tenant: 'other' });
  stream(store, 'fast', 16_000);
  pull(store, attachment, 1, 1000);
  expect(pushed(store).map(one => one.payload === textOf(0, bytes))).toEqual([true]);
});

it.for([100, 100_000])('the tails of a backup keep a message of %i bytes that has been read since', bytes => {
  const store = new StoreHarness({ inbox: ROOMY });
  const attachment = session(store, 'slow');
  insert(store, message('slow', textOf(0, bytes)));
  const [entry] = store.ranges.journal.freeze().get(TENANT)!.get('slow')!.appended;
  const before = Buffer.from(entry!);
  acked(store, attachment, 1);
  stream(store, 'fast', 16_000);
  expect(before.equals(entry!)).toBe(true);
});

it('a backlog bypasses the journal only while it grows quickly, and is whole after a crash', () => {
  const store = new StoreHarness({ inbox: ROOMY, journalLimits: { tailBytesMax: 64 * 1024 } });
  detach(store, session(store, 'away'));
  let count = 0;
  const journaledBy = (messages: number) => {
    const before = journalBytes(store);
    for (let left = messages; left > 0; left--)
      store.ask(2, OP.INBOX_INSERT, insertRequest(message('away', textOf(++count, 1000))));
    store.settle();
    return Math.floor((journalBytes(store) - before) / 1000);
  };
  expect([40, 40, 40, 40, 1, 1].map(journaledBy).slice(2)).toEqual([0, 0, 0, 1]);
  const restarted = store.restarted();
  pull(restarted, attach(restarted, { clientId: 'away' }).attachment, 1, 1000);
  expect(pushed(restarted).map(one => one.payload === textOf(one.seq, 1000))).toEqual(
    Array(count).fill(true),
  );
});

it('a long backlog counts each removal once, also if an acknowledgement is repeated', () => {
  const store = new StoreHarness({ inbox: ROOMY });
  const attachment = session(store, 'a');
  const seqs = Array.from({ length: 1100 }, (_, at) => at + 1);
  for (const seq of seqs) store.ask(2, OP.INBOX_INSERT, insertRequest(message('a', textOf(seq, seq % 50))));
  store.settle();
  store.checkpoint();
  insert(store, message('a', 'opens a tail'));
  pull(store, attachment, 1, 2000);
  acked(store, attachment, ...seqs, ...seqs, seqs.length + 1);
  store.settle();
  const { queueMessages, queueBytes } = store.ranges.inbox.memory.attached.get(attachment)!;
  expect([queueMessages, queueBytes]).toEqual([0, 0]);
});
