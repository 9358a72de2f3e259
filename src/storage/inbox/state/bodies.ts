import { assert } from '../../../common/base/assert.js';
import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { digestOf } from '../../../common/base/digest.js';
import {
  bodyBytes,
  bodyId,
  isReference,
  makeReference,
  messageOffset,
  REFERENCE_BYTES,
  referenceIn,
  splitBody,
  withMessage,
} from '../../../common/contract/queue-entry.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { copyOf, recordKey } from '../../kv/keys.js';
import type { SharedValues, ValueEncoder } from '../../kv/kv.js';
import { RECORD } from '../../kv/replicated/records.js';
import { holdsEntry } from '../format/keys.js';

/** The records under `RECORD.BODY`. The last two have a Reference at the end of their keys. */
const PART = {
  /** The value is `Bodies.savedBytes`, as a u53. */
  SAVED: 0,
  /** The value is the number of entries that refer to the body, as a u53. */
  COUNT: 1,
  MESSAGE: 2,
} as const;

/** A snapshot or an export remembers this many bodies that it has sent. After that, it sends them again. */
const SENT_MAX = 65_536; // @tiny 1 4
const KEY = new ByteWriter(64);

/**
 * Keeps the Messages that many queues share, each once for the whole store. A queue entry names such a *body* by a
 * Reference (contract/queue-entry.ts), which follows from the tenant and the bytes. The chunks of a fan-out and all ranges of
 * the store therefore find the same body, and a split or a merge copies nothing.
 *
 * Invariants
 * - A body's count is the number of entries that refer to it in the store's queues, with keys or in the journal, and in
 *   the ranges' pins (body-pins.ts). It changes in the same transaction as they do.
 * - A body is deleted at the end of the transaction that removes its last entry.
 * - The counts are local to the store, and no command depends on them. A command reads only the bodies of its range's entries.
 */
export class Bodies implements SharedValues {
  /** The bytes that the queues would take in addition if each entry held its Message. */
  savedBytes = 0;
  /** The changes of counts in this transaction. The receivers of a message share one entry object, which is the key. */
  private readonly changes = new Map<Uint8Array, { by: number }>();
  private readonly value = new ByteWriter(8);

  /** Stores the body of an entry, unless the store has it. It stays only if this transaction counts a reference. */
  add(entry: Uint8Array, message: Uint8Array, writer: KvWriter): void {
    if (writer.get(keyOf(PART.COUNT, entry)) !== undefined) return;
    writer.put(keyOf(PART.MESSAGE, entry), message);
    this.putNumber(keyOf(PART.COUNT, entry), 0, writer);
    this.count(entry, 0);
  }

  /** Counts an entry that was added (1) or removed (-1). Its bytes must not change before the transaction ends. */
  count(entry: Uint8Array, by: number): void {
    if (!isReference(entry)) return;
    const change = this.changes.get(entry);
    if (change === undefined) this.changes.set(entry, { by });
    else change.by += by;
  }

  finish(writer: KvWriter): void {
    if (this.changes.size === 0) return;
    const byBody = new Map<string, number>();
    for (const [entry, { by }] of this.changes) {
      const id = bodyId(entry);
      byBody.set(id, (byBody.get(id) ?? 0) + by);
    }
    this.changes.clear();
    for (const [id, by] of byBody) this.writeCount(Buffer.from(id, 'latin1'), by, writer);
    if (this.savedBytes === 0) writer.remove(savedKey());
    else this.putNumber(savedKey(), this.savedBytes, writer);
  }

  private writeCount(reference: Uint8Array, by: number, writer: KvWriter): void {
    const before = numberIn(writer.get(keyOf(PART.COUNT, reference)));
    assert(before !== undefined && before + by >= 0, 'a body is stored as long as an entry refers to it');
    const count = before + by;
    const copies = Math.max(count, 1) - Math.max(before, 1);
    this.savedBytes += copies * Math.max(0, bodyBytes(reference) - REFERENCE_BYTES);
    if (count > 0) return this.putNumber(keyOf(PART.COUNT, reference), count, writer);
    writer.remove(keyOf(PART.COUNT, reference));
    writer.remove(keyOf(PART.MESSAGE, reference));
  }

  private putNumber(key: Uint8Array, number: number, writer: KvWriter): void {
    writer.put(key, this.value.reset().u53(number).view());
  }

  reset(reader: KvReader): void {
    this.changes.clear();
    this.savedBytes = numberIn(reader.get(savedKey())) ?? 0;
  }

  // -- Ranges that arrive and leave ----------------------------------------------------------------------------

  encoder(snapshot: KvReader): ValueEncoder {
    const encode = entryEncoder(snapshot);
    return (key, value) => (holdsEntry(key) ? encode(value) : value);
  }

  place(key: Uint8Array, value: Uint8Array, writer: KvWriter): void {
    if (!isReference(value) || !holdsEntry(key)) return writer.put(key, value);
    const [entry, body] = splitBody(value);
    if (body.length > 0) this.add(entry, body, writer);
    this.count(entry, 1);
    writer.put(key, entry);
  }

  removed(key: Uint8Array, value: Uint8Array): void {
    if (isReference(value) && holdsEntry(key)) this.count(copyOf(value), -1);
  }
}

/** Returns the Reference of a Message. Tenants share no bodies, so none can find out what another has stored. */
export function referenceTo(tenant: string, message: Uint8Array): Uint8Array {
  return makeReference(message, digestOf(tenant, message));
}

/** Returns the Message of a stored entry. The bytes are valid until the next read. */
export function messageOf(entry: Uint8Array, reader: KvReader): Uint8Array {
  if (!isReference(entry)) return entry.subarray(messageOffset(entry));
  const message = reader.get(keyOf(PART.MESSAGE, entry));
  assert(message !== undefined, 'a body is stored as long as an entry refers to it');
  return message;
}

/** Returns the number of entries that share the Message of a stored entry. */
export function holdersOf(entry: Uint8Array, reader: KvReader): number {
  return (isReference(entry) && numberIn(reader.get(keyOf(PART.COUNT, entry)))) || 1;
}

/** Returns a stored entry in the form that holds its Message. */
export function expanded(entry: Uint8Array, reader: KvReader): Uint8Array {
  return isReference(entry) ? withMessage(copyOf(entry), messageOf(entry, reader)) : entry;
}

/** Returns a function that appends each body to the first entry that refers to it, for a snapshot or an export. */
export function entryEncoder(reader: KvReader): (entry: Uint8Array) => Uint8Array {
  const sent = new Set<string>();
  return entry => {
    if (!isReference(entry) || sent.has(bodyId(entry))) return entry;
    if (sent.size === SENT_MAX) sent.clear();
    sent.add(bodyId(entry));
    return Buffer.concat([copyOf(entry), messageOf(entry, reader)]);
  };
}

/** Returns true if an entry refers to a body that is not stored, which only damage can cause. */
export function lacksBody(entry: Uint8Array, reader: KvReader): boolean {
  return isReference(entry) && reader.get(keyOf(PART.MESSAGE, entry)) === undefined;
}

function keyOf(part: number, entry: Uint8Array): Uint8Array {
  return recordKey(KEY, RECORD.BODY, part).raw(referenceIn(entry)).view();
}

function savedKey(): Uint8Array {
  return recordKey(KEY, RECORD.BODY, PART.SAVED).view();
}

function numberIn(value: Uint8Array | undefined): number | undefined {
  return value && new ByteReader(value).u53();
}
