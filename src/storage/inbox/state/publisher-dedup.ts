import { ByteReader, ByteWriter, NO_BYTES } from '../../../common/base/bytes.js';
import { STATUS } from '../../../common/contract/contract.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { compareKeys, kindAt, localKey, prefixEnd, SERVICE, tenantOf } from '../../kv/keys.js';
import {
  type Boundary,
  contains,
  entriesIn,
  intersection,
  isEmpty,
  overlap,
  type RangeSplit,
} from '../../kv/kv.js';
import { type DeliveredSet, hasNoReceivers, join } from '../format/delivered-set.js';
import type { Client, SessionInstance } from '../format/keys.js';
import type { PublisherEntry, Stamp } from '../format/message-commands.js';
import { readForget, readRelease } from '../format/message-commands.js';
import { foldNotes, NO_PROGRESS, type Note, progressBytes, readProgress } from '../format/progress.js';
import {
  knownSinceMsOf,
  lastAttachmentOf,
  publisherValue,
  readName,
  writeNoteName,
  writePublisherName,
} from '../format/values.js';
import type { RangeMeta } from './range-meta.js';
import { SessionRecord } from './session-record.js';
import type { Sessions } from './sessions.js';

const KIND_PUBLISHER = 0x70;
/**
 * A publisher's latest connection is remembered for this long. A node stops proposing a command after ten seconds,
 * unless its process is paused.
 */
const KNOWN_MS = 3_600_000;
export const SWEPT_MAX = 512;

export interface SweptNote extends PublisherEntry, SessionInstance {
  readonly packetId: number;
  readonly number: number;
}

/**
 * Deduplicates and orders the messages of persistent publishers whose tenant spans several ranges. A node may die when
 * only some ranges have a message, and the client then sends the message again through another node.
 *
 * Entries follow the prefix `L s range 0x70`, and the rest of the key is the entry's name.
 * - A publisher's entry has its latest connection (format/values.ts). Commands from earlier connections are refused.
 * - The note of a QoS 2 message has its number, and the clients in this range's keys that have it (format/progress.ts).
 */
export class PublisherDedup {
  private readonly sessions: Sessions;
  private readonly meta: RangeMeta;
  private readonly span: Boundary;
  private readonly key = new ByteWriter(128);
  private readonly value = new ByteWriter(128);
  private mayHaveAny = false;
  private nextSwept: Uint8Array;

  constructor(sessions: Sessions, meta: RangeMeta) {
    this.sessions = sessions;
    this.meta = meta;
    this.span = spanOf(meta.rangeId);
    this.nextSwept = this.span.start;
  }

  reset(reader: KvReader): void {
    this.mayHaveAny = !isEmpty(reader, this.span);
  }

  private keyOf(publisher: Client): Uint8Array {
    return writePublisherName(this.key.reset().raw(this.span.start), publisher).view();
  }

  private noteKey(publisher: SessionInstance, packetId: number): Uint8Array {
    return writeNoteName(this.key.reset().raw(this.span.start), publisher, packetId).view();
  }

  // -- Commands ------------------------------------------------------------------------------------------------

  /** Records the publisher's connection, or returns false if the range knows a later connection of the same client. */
  admits(stamp: Stamp, writer: KvWriter): boolean {
    const { tenant, clientId, lastAttachment, nowMs } = stamp;
    const session = this.meta.holds(stamp) ? this.sessions.load(tenant, clientId, writer) : undefined;
    const key = this.keyOf(stamp);
    const known = lastAttachmentOf(writer.get(key));
    if (Math.max(known, session?.lastAttachment ?? 0) > lastAttachment) return false;
    if (known < lastAttachment) writer.put(key, publisherValue(this.value, lastAttachment, nowMs));
    this.mayHaveAny = true;
    return true;
  }

  /**
   * Refuses the later commands of a connection that loses its session without a DETACH, because its gateway may still
   * have messages of it. While the tenant lies in one range, its next connection leaves no stamp, so the halves of a
   * later split would not know that connection otherwise.
   */
  fence(session: SessionRecord, nowMs: number, writer: KvWriter): void {
    if (this.meta.earlyRules) return;
    writer.put(this.keyOf(session), publisherValue(this.value, session.lastAttachment + 1, nowMs));
    this.mayHaveAny = true;
  }

  noteOf(publisher: SessionInstance, packetId: number, reader: KvReader): Note {
    return this.mayHaveAny ? readProgress(reader.get(this.noteKey(publisher, packetId))) : NO_PROGRESS;
  }

  /** Adds clients to the note of a QoS 2 message, or replaces the note of an earlier message with its packet id. */
  addNote(publisher: SessionInstance, packetId: number, more: Note, writer: KvWriter): void {
    this.widen(this.noteKey(publisher, packetId), more, writer);
  }

  private widen(key: Uint8Array, more: Note, writer: KvWriter): void {
    const { number, delivered } = readProgress(writer.get(key));
    if (more.number > number) this.putNote(key, more.number, more.delivered, writer);
    else if (more.number === number) this.putNote(key, number, join(delivered, more.delivered), writer);
  }

  private putNote(key: Uint8Array, number: number, delivered: DeliveredSet, writer: KvWriter): void {
    if (hasNoReceivers(delivered)) writer.remove(key);
    else writer.put(key, progressBytes({ ...NO_PROGRESS, number, delivered }));
  }

  release(publisher: SessionInstance, packetId: number, writer: KvWriter): void {
    if (this.mayHaveAny) writer.remove(this.noteKey(publisher, packetId));
  }

  /** Applies RELEASE_PART. With a number it may come at any time, so it leaves the note of a later message alone. */
  releasePart(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const { stamp, packetId, number } = readRelease(input);
    const isAdmitted = this.admits(stamp, writer);
    const isDue = number === undefined ? isAdmitted : this.noteOf(stamp, packetId, writer).number <= number;
    if (isDue) this.release(stamp, packetId, writer);
    output.u8(isAdmitted ? STATUS.OK : STATUS.GONE);
  }

  // -- Garbage collection --------------------------------------------------------------------------------------

  /**
   * Reads the next few publisher entries. Returns the stamps that have expired, and the notes, which only their
   * publisher's range can declare obsolete.
   */
  sweep(reader: KvReader, nowMs: number): { expired: PublisherEntry[]; notes: SweptNote[] } {
    const { start, end } = this.span;
    const entries = this.mayHaveAny ? entriesIn(reader, { start: this.nextSwept, end }, SWEPT_MAX) : [];
    this.nextSwept = entries[SWEPT_MAX - 1]?.[0] ?? start;
    const expired: PublisherEntry[] = [];
    const notes: SweptNote[] = [];
    for (const [key, value] of entries) {
      const entry = { name: key.subarray(start.length), value };
      const publisher = readName(key, start.length);
      if (publisher.instance !== 0)
        notes.push({ ...entry, ...publisher, number: readProgress(value).number });
      else if (knownSinceMsOf(value) + KNOWN_MS < nowMs) expired.push(entry);
    }
    return { expired, notes };
  }

  forget(input: ByteReader, writer: KvWriter): void {
    for (const { name, value } of readForget(input)) {
      const key = Buffer.concat([this.span.start, name]);
      if (compareKeys(value, writer.get(key) ?? NO_BYTES) === 0) writer.remove(key);
    }
  }

  // -- Splits and merges ---------------------------------------------------------------------------------------

  split({ lower, upper, child }: RangeSplit, writer: KvWriter): void {
    const isInTenant = kindAt(upper.start) > 0 && kindAt(upper.start) < upper.start.length;
    if (isInTenant && !this.meta.earlyRules) this.fold(tenantOf(upper.start), spanOf(child), writer);
    this.narrow(this.span, lower, writer);
    this.narrow(spanOf(child), upper, writer);
  }

  /**
   * Moves unnumbered notes into their publishers' marks when a tenant is first split. From version 7 on a
   * PUBREL reaches only the publisher's range, so such a note in another range would suppress the next message.
   */
  private fold(tenant: string, copies: Boundary, writer: KvWriter): void {
    const { keys, journal } = this.sessions;
    if (this.meta.partOf(keys.ofTenant(tenant)) !== undefined) return;
    for (const [key, value] of entriesIn(writer, this.span)) {
      const name = { ...readName(key, this.span.start.length), isByClient: true };
      const note = name.tenant === tenant && name.instance !== 0 ? readProgress(value) : undefined;
      if (note?.number !== 0) continue;
      writer.remove(key);
      writer.remove(Buffer.concat([copies.start, key.subarray(this.span.start.length)]));
      const record = writer.get(keys.session(name));
      const session = record && new SessionRecord(tenant, name.clientId).read(new ByteReader(record));
      if (session?.instance !== name.instance) continue;
      const stored = journal.getReceipt(session, name.packetId, writer);
      if (stored?.length === 0) continue;
      const mark = readProgress(stored);
      const delivered = foldNotes(mark, [note])!;
      writer.put(keys.received(session, name.packetId), progressBytes({ ...mark, delivered }));
    }
  }

  /**
   * Limits each delivered set to `boundary` after a split. A part outside the boundary could miss its release, and
   * would then suppress the next message with the same packet id after a merge.
   */
  private narrow(entries: Boundary, boundary: Boundary, writer: KvWriter): void {
    for (const [key, value] of entriesIn(writer, entries)) {
      const { tenant, instance } = readName(key, entries.start.length);
      if (instance === 0) continue;
      const { number, delivered } = readProgress(value);
      const spans = delivered.spans
        .filter(span => overlap(span, boundary))
        .map(span => intersection(span, boundary));
      const named = delivered.named.filter(clientId =>
        contains(boundary, this.sessions.keys.client(tenant, clientId)),
      );
      this.putNote(key, number, { ...delivered, spans, named }, writer);
    }
  }

  absorb(absorbed: number, writer: KvWriter): void {
    const from = spanOf(absorbed);
    for (const [absorbedKey, value] of entriesIn(writer, from)) {
      const key = Buffer.concat([this.span.start, absorbedKey.subarray(from.start.length)]);
      if (readName(absorbedKey, from.start.length).instance !== 0)
        this.widen(key, readProgress(value), writer);
      else if (lastAttachmentOf(value) > lastAttachmentOf(writer.get(key))) writer.put(key, value);
    }
  }
}

/** A stored note, whose name is its key without the range's prefix. */
export type NoteEntry = readonly [name: Uint8Array, value: Uint8Array];

/**
 * Reads a range's notes on the QoS 2 messages of one tenant, or of all, from the name `from` on. `next` is the name at
 * which to continue if `entriesMax` entries were not enough.
 */
export function notesIn(
  range: number,
  reader: KvReader,
  tenant?: string,
  from: Uint8Array = NO_BYTES,
  entriesMax = Number.POSITIVE_INFINITY,
): { readonly notes: NoteEntry[]; readonly next: Uint8Array | undefined } {
  const { start } = spanOf(range);
  const prefix = tenant === undefined ? start : new ByteWriter(128).raw(start).text(tenant).view();
  const span = { start: from.length === 0 ? prefix : Buffer.concat([start, from]), end: prefixEnd(prefix) };
  const all = entriesIn(reader, span, entriesMax + 1).map(
    ([key, value]): NoteEntry => [key.subarray(start.length), value],
  );
  const next = all.length > entriesMax ? all.pop()![0] : undefined;
  return { notes: all.filter(([name]) => readName(name, 0).instance !== 0), next };
}

export function readNote([name, value]: NoteEntry) {
  return { ...readName(name, 0), ...readProgress(value) };
}

function spanOf(range: number): Boundary {
  const start = localKey(new ByteWriter(32), SERVICE.SESSIONS, range, KIND_PUBLISHER).view();
  return { start, end: prefixEnd(start) };
}
