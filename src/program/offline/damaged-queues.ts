/** Makes the queues of a salvaged database readable, although any of its records may be missing. */

import { ByteReader, ByteWriter, NO_BYTES } from '../../common/base/bytes.js';
import { DATA, holdsEntry, InboxKeys, nameOf } from '../../storage/inbox/format/keys.js';
import { lacksBody } from '../../storage/inbox/state/bodies.js';
import { JournalRecord, type LineVisitor, MISSING } from '../../storage/inbox/state/journal-record.js';
import { KEPT_ENTRIES } from '../../storage/inbox/state/kept-entries.js';
import { SessionRecord } from '../../storage/inbox/state/session-record.js';
import { copyCounters, Tail } from '../../storage/inbox/state/tail.js';
import type { EntryVisitor, KvReader, KvWriter } from '../../storage/kv/engine/engine.js';
import type { Damage } from '../../storage/kv/io/lmdb-check.js';
import { copyOf, RECORD_RANGE_AT, readOrdered53, recordSpan, SERVICE } from '../../storage/kv/keys.js';
import { entriesIn, wholeService } from '../../storage/kv/kv.js';
import { RECORD } from '../../storage/kv/replicated/records.js';

/**
 * Writes the queue journal to its keys, and deletes the entries whose bodies are lost. `failed` has the records of the
 * journal that fail their checksums, and `lost` is told of each further loss.
 */
export function repairQueues(
  writer: KvWriter,
  failed: readonly Damage[],
  lost: (damage: Damage) => void,
  onRead?: (bytes: number) => void,
): void {
  const openings = failed.flatMap(({ value }) => confirmedOpenings(value ?? NO_BYTES, writer));
  for (const tail of tailsIn(writer, new Map(openings.map(tail => [tail.id, tail])), lost))
    writeTail(tail, writer, lost);
  for (const span of [recordSpan(RECORD.JOURNAL), KEPT_ENTRIES])
    for (const [key] of entriesIn(writer, span)) writer.remove(key);
  const incomplete: Uint8Array[] = [];
  const { start, end } = wholeService(SERVICE.SESSIONS);
  let bytes = 0;
  writer.scan(start, end, (key, entry) => {
    bytes += key.length + entry.length;
    onRead?.(bytes);
    if (holdsEntry(key) && lacksBody(entry, writer)) incomplete.push(copyOf(key));
    return true;
  });
  for (const key of incomplete) {
    writer.remove(key);
    lost({ what: 'a shared message is missing', key });
  }
}

/**
 * Returns the tails that a damaged record opens, because the intact records behind it name them only by their ids. Nothing
 * else in the record is believed: the ids must be consecutive, and the session and its counters come from its own record.
 */
function confirmedOpenings(record: Uint8Array, reader: KvReader): Tail[] {
  const tails: Tail[] = [];
  const skip = (): void => undefined;
  const open = (tail: Tail): void => void tails.push(tail);
  try {
    new JournalRecord().replay(record, {
      open,
      append: skip,
      remove: skip,
      removeFirst: skip,
      addReceipt: skip,
      removeReceipt: skip,
      close: skip,
    });
  } catch {
    // The lines before the damage have been read.
  }
  if (tails.some(({ id }, at) => id !== tails[0]!.id + at)) return [];
  return tails.flatMap(tail => {
    const session = sessionOf(tail, reader);
    return session === undefined ? [] : [new Tail(tail.id, session)];
  });
}

/** Returns the stored session to which a tail belongs, unless it has ended or is lost. */
function sessionOf(tail: Tail, reader: KvReader): SessionRecord | undefined {
  const stored = reader.get(new InboxKeys().session(tail));
  const session = stored && new SessionRecord(tail.tenant, tail.clientId).read(new ByteReader(stored));
  return session?.instance === tail.instance ? session : undefined;
}

/**
 * Replays the journal. After a missing record, the sequence numbers of the open tails are uncertain. Their messages are
 * then all kept, and their QoS 2 receipts dropped, so a message may come twice, but no wrong one is removed.
 */
function tailsIn(
  reader: KvReader,
  recovered: ReadonlyMap<number, Tail>,
  lost: (damage: Damage) => void,
): Iterable<Tail> {
  /** The number of messages in each tail whose session is unknown. */
  const orphans = new Map<number, number>();
  const open = new Map<number, Tail>();
  const certain = new Map<number, Tail>();
  const visitor: LineVisitor = {
    open: tail => {
      open.set(tail.id, tail);
      certain.set(tail.id, tail);
    },
    append: (id, value) => {
      const tail = open.get(id) ?? recovered.get(id);
      if (tail === undefined) orphans.set(id, (orphans.get(id) ?? 0) + 1);
      else open.set(id, tail);
      tail?.append(value);
    },
    remove: (id, seq, bytes) => certain.get(id)?.remove(seq, bytes),
    removeFirst: (id, count) => certain.get(id)?.removeFirst(count),
    addReceipt: (id, receipt) => certain.get(id)?.addReceipt(receipt),
    removeReceipt: (id, receipt) => certain.get(id)?.removeReceipt(receipt),
    close: id => {
      open.delete(id);
      orphans.delete(id);
    },
  };
  const record = new JournalRecord();
  const { start, end } = recordSpan(RECORD.JOURNAL);
  let next = 0;
  const replay: EntryVisitor = (key, value) => {
    const number = readOrdered53(key, RECORD_RANGE_AT);
    if (number !== next) {
      for (const { receipts } of certain.values()) receipts?.clear();
      certain.clear();
    }
    next = number + 1;
    record.replay(value, visitor);
    return true;
  };
  record.kept.replay(reader, () => reader.scan(start, end, replay));
  const messages = [...orphans.values()].reduce((sum, count) => sum + count, 0);
  if (messages > 0)
    lost({
      what: `the journal no longer names the sessions of ${orphans.size} of its queues, so ${messages} of its messages are lost`,
    });
  // A session has several tails if the end of one is lost, and the newest counts.
  return new Map([...open.values()].map(tail => [nameOf(tail.tenant, tail.clientId), tail])).values();
}

function writeTail(tail: Tail, writer: KvWriter, lost: (damage: Damage) => void): void {
  const keys = new InboxKeys();
  const session = sessionOf(tail, writer);
  if (session === undefined) return;
  const { firstSeq } = tail;
  for (const [at, entry] of tail.entries().entries()) {
    if (entry?.buffer !== MISSING) continue;
    tail.remove(firstSeq + at, entry.length);
    lost({
      what: 'a part of the queue journal is missing',
      key: copyOf(keys.seq(tail, DATA.QUEUED, firstSeq + at)),
    });
  }
  tail.writeKeys(keys, writer);
  if (session.nextSeq > tail.nextSeq) return;
  copyCounters(tail, session);
  const record = new ByteWriter(128);
  session.write(record);
  writer.put(keys.session(tail), record.view());
}
