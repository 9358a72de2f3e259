/** Makes the queues of a salvaged database readable, although any of its records may be missing. */
import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { lacksBody } from '../../inbox/state/bodies.js';
import { JournalRecord, type LineVisitor } from '../../inbox/state/journal-record.js';
import { holdsEntry, InboxKeys, nameOf } from '../../inbox/state/keys.js';
import { Session } from '../../inbox/state/session.js';
import { copyCounters, type Tail } from '../../inbox/state/tail.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { copyOf, RECORD_RANGE_AT, readOrdered53, recordSpan, SERVICE } from '../../kv/keys.js';
import { wholeService } from '../../kv/kv.js';
import { RECORD } from '../../kv/replicated/records.js';

/** Writes the queue journal to its keys, and deletes the entries whose bodies are lost. Returns the keys of those. */
export function repairQueues(writer: KvWriter): Uint8Array[] {
  for (const tail of tailsIn(writer)) writeTail(tail, writer);
  const lost: Uint8Array[] = [];
  const { start, end } = wholeService(SERVICE.SESSIONS);
  writer.scan(start, end, (key, entry) => {
    if (holdsEntry(key) && lacksBody(entry, writer)) lost.push(copyOf(key));
    return true;
  });
  for (const key of lost) writer.remove(key);
  return lost;
}

/**
 * Replays the journal. After a missing record, the sequence numbers of the open tails are uncertain. Their messages are
 * then all kept, and their QoS 2 receipts dropped, so a message may come twice, but no wrong one is removed.
 */
function tailsIn(reader: KvReader): Iterable<Tail> {
  const open = new Map<number, Tail>();
  const certain = new Map<number, Tail>();
  const visitor: LineVisitor = {
    open: tail => {
      open.set(tail.id, tail);
      certain.set(tail.id, tail);
    },
    append: (id, value) => open.get(id)?.append(value),
    remove: (id, seq, bytes) => certain.get(id)?.remove(seq, bytes),
    removeFirst: (id, count) => certain.get(id)?.removeFirst(count),
    addReceipt: (id, receipt) => certain.get(id)?.addReceipt(receipt),
    removeReceipt: (id, receipt) => certain.get(id)?.removeReceipt(receipt),
    close: id => open.delete(id),
  };
  const record = new JournalRecord();
  const { start, end } = recordSpan(RECORD.JOURNAL);
  let next = 0;
  reader.scan(start, end, (key, value) => {
    const number = readOrdered53(key, RECORD_RANGE_AT);
    if (number !== next) {
      for (const { receipts } of certain.values()) receipts.length = 0;
      certain.clear();
    }
    next = number + 1;
    record.replay(value, visitor);
    return true;
  });
  // A session has several tails if the end of one is lost, and the newest counts.
  return new Map([...open.values()].map(tail => [nameOf(tail.tenant, tail.clientId), tail])).values();
}

function writeTail(tail: Tail, writer: KvWriter): void {
  const keys = new InboxKeys();
  const stored = writer.get(keys.session(tail));
  const session = stored && new Session(tail.tenant, tail.clientId).read(new ByteReader(stored));
  if (session?.instance !== tail.instance) return;
  tail.writeKeys(keys, writer);
  if (session.nextSeq > tail.nextSeq) return;
  copyCounters(tail, session);
  const record = new ByteWriter(128);
  session.write(record);
  writer.put(keys.session(tail), record.view());
}
