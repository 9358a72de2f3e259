import { ByteReader, ByteWriter, NO_BYTES } from '../../base/bytes.js';
import { STATUS } from '../../contract/contract.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { compareKeys, localKey, prefixEnd, SERVICE } from '../../kv/keys.js';
import {
  type Boundary,
  contains,
  entriesIn,
  intersection,
  isEmpty,
  overlap,
  type RangeSplit,
} from '../../kv/kv.js';
import {
  bytesOf,
  type DeliveredSet,
  hasNoReceivers,
  join,
  NO_RECEIVERS,
  readDeliveredSet,
} from './delivered-set.js';
import type { Client } from './keys.js';
import type { RangeMeta } from './range-meta.js';
import type { Sessions } from './sessions.js';

/** Identifies one session of a client, as distinct from the client's earlier and later sessions. */
export interface SessionInstance extends Client {
  readonly instance: number;
}

/**
 * Identifies a publisher's connection to ranges that do not hold its session. It is encoded as u8 1 and the fields, or
 * as u8 0 if there is none.
 */
export interface Stamp extends SessionInstance {
  readonly lastAttachment: number;
  readonly nowMs: number;
}

export function writeStamp(writer: ByteWriter, stamp: Stamp | undefined): ByteWriter {
  if (stamp === undefined) return writer.u8(0);
  const { tenant, clientId, instance, lastAttachment, nowMs } = stamp;
  return writer.u8(1).text(tenant).text(clientId).u53(instance).u53(lastAttachment).u53(nowMs);
}

export function readStamp(reader: ByteReader): Stamp | undefined {
  if (reader.u8() === 0) return undefined;
  return {
    tenant: reader.text(),
    clientId: reader.text(),
    instance: reader.u53(),
    lastAttachment: reader.u53(),
    nowMs: reader.u53(),
  };
}

const KIND_PUBLISHER = 0x70;
/**
 * A publisher's latest connection is remembered for this long. A node stops proposing a command after ten seconds,
 * unless its process is paused.
 */
const KNOWN_MS = 3_600_000;
const SWEPT_MAX = 512;

/**
 * Deduplicates and orders the messages of persistent publishers whose tenant spans several ranges. A node may die when
 * only some ranges have a message, and the client then sends the message again through another node.
 *
 * Entries follow the prefix `L s range 0x70`, and the rest of the key is the entry's name.
 * - text tenant, text client id → u53 lastAttachment, u53 nowMs. Commands from earlier connections are refused.
 * - text tenant, text client id, u53 instance, u16 packet id → the DeliveredSet of an unreleased QoS 2 message, limited
 *   to this range's keys.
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

  private keyOf({ tenant, clientId }: Client): ByteWriter {
    return this.key.reset().raw(this.span.start).text(tenant).text(clientId);
  }

  private deliveredKey(publisher: SessionInstance, packetId: number): Uint8Array {
    return this.keyOf(publisher).u53(publisher.instance).u16(packetId).view();
  }

  // -- Commands ------------------------------------------------------------------------------------------------

  /** Records the publisher's connection, or returns false if the range knows a later connection of the same client. */
  admits(stamp: Stamp, writer: KvWriter): boolean {
    const { tenant, clientId, lastAttachment, nowMs } = stamp;
    const session = this.meta.holds(stamp) ? this.sessions.load(tenant, clientId, writer) : undefined;
    const key = this.keyOf(stamp).view();
    const known = lastOf(writer.get(key));
    if (Math.max(known, session?.lastAttachment ?? 0) > lastAttachment) return false;
    if (known < lastAttachment) writer.put(key, this.value.reset().u53(lastAttachment).u53(nowMs).view());
    this.mayHaveAny = true;
    return true;
  }

  knowsLater(stamp: Stamp, reader: KvReader): boolean {
    return lastOf(reader.get(this.keyOf(stamp).view())) > stamp.lastAttachment;
  }

  deliveredOf(publisher: SessionInstance, packetId: number, reader: KvReader): DeliveredSet {
    return this.mayHaveAny
      ? readDeliveredSet(reader.get(this.deliveredKey(publisher, packetId)))
      : NO_RECEIVERS;
  }

  /** Adds clients to the delivered set of a QoS 2 message. */
  addDelivered(publisher: SessionInstance, packetId: number, more: DeliveredSet, writer: KvWriter): void {
    this.widen(this.deliveredKey(publisher, packetId), more, writer);
  }

  private widen(key: Uint8Array, more: DeliveredSet, writer: KvWriter): void {
    this.putDelivered(key, join(readDeliveredSet(writer.get(key)), more), writer);
  }

  private putDelivered(key: Uint8Array, delivered: DeliveredSet, writer: KvWriter): void {
    if (hasNoReceivers(delivered)) writer.remove(key);
    else writer.put(key, bytesOf(delivered));
  }

  release(publisher: SessionInstance, packetId: number, writer: KvWriter): void {
    if (this.mayHaveAny) writer.remove(this.deliveredKey(publisher, packetId));
  }

  releasePart(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const stamp = readStamp(input)!;
    const isAdmitted = this.admits(stamp, writer);
    if (isAdmitted) this.release(stamp, input.u16(), writer);
    output.u8(isAdmitted ? STATUS.OK : STATUS.GONE);
  }

  // -- Garbage collection --------------------------------------------------------------------------------------

  /** Checks the next few publisher entries, and writes the obsolete ones into the body of a FORGET command. */
  sweep(
    reader: KvReader,
    nowMs: number,
    hasEnded: (publisher: SessionInstance) => boolean,
    command: ByteWriter,
  ): void {
    if (!this.mayHaveAny) return;
    const { start, end } = this.span;
    const entries = entriesIn(reader, { start: this.nextSwept, end }, SWEPT_MAX);
    this.nextSwept = entries[SWEPT_MAX - 1]?.[0] ?? start;
    for (const [key, value] of entries) {
      const publisher = readName(key, start.length);
      const isOld =
        publisher.instance === 0 ? new ByteReader(value, 8).u53() + KNOWN_MS < nowMs : hasEnded(publisher);
      if (isOld) command.blob(key, start.length).blob(value);
    }
  }

  forget(input: ByteReader, writer: KvWriter): void {
    while (input.remaining > 0) {
      const key = Buffer.concat([this.span.start, input.blob()]);
      if (compareKeys(input.blob(), writer.get(key) ?? NO_BYTES) === 0) writer.remove(key);
    }
  }

  // -- Splits and merges ---------------------------------------------------------------------------------------

  split({ lower, upper, child }: RangeSplit, writer: KvWriter): void {
    this.narrow(this.span, lower, writer);
    this.narrow(spanOf(child), upper, writer);
  }

  /**
   * Limits each delivered set to `boundary` after a split. A part outside the boundary could miss its release, and
   * would then suppress the next message with the same packet id after a merge.
   */
  private narrow(entries: Boundary, boundary: Boundary, writer: KvWriter): void {
    for (const [key, value] of entriesIn(writer, entries)) {
      const { tenant, instance } = readName(key, entries.start.length);
      if (instance === 0) continue;
      const delivered = readDeliveredSet(value);
      const spans = delivered.spans
        .filter(span => overlap(span, boundary))
        .map(span => intersection(span, boundary));
      const named = delivered.named.filter(clientId =>
        contains(boundary, this.sessions.keys.client(tenant, clientId)),
      );
      this.putDelivered(key, { spans, named }, writer);
    }
  }

  absorb(absorbed: number, writer: KvWriter): void {
    const from = spanOf(absorbed);
    for (const [absorbedKey, value] of entriesIn(writer, from)) {
      const key = Buffer.concat([this.span.start, absorbedKey.subarray(from.start.length)]);
      if (readName(absorbedKey, from.start.length).instance !== 0)
        this.widen(key, readDeliveredSet(value), writer);
      else if (lastOf(value) > lastOf(writer.get(key))) writer.put(key, value);
    }
  }
}

/** Returns the delivered sets that a range holds for a session's unreleased QoS 2 messages. */
export function deliveredSetsIn(
  range: number,
  { tenant, clientId, instance }: SessionInstance,
  reader: KvReader,
) {
  const start = new ByteWriter(128).raw(spanOf(range).start).text(tenant).text(clientId).u53(instance).view();
  return entriesIn(reader, { start, end: prefixEnd(start) }).map(([key, value]) => ({
    packetId: new ByteReader(key, start.length).u16(),
    delivered: readDeliveredSet(value),
  }));
}

function spanOf(range: number): Boundary {
  const start = localKey(new ByteWriter(32), SERVICE.SESSIONS, range, KIND_PUBLISHER).view();
  return { start, end: prefixEnd(start) };
}

/** Parses the name of a publisher entry. The instance is 0 unless the entry holds a DeliveredSet. */
function readName(key: Uint8Array, at: number): SessionInstance {
  const name = new ByteReader(key, at);
  return { tenant: name.text(), clientId: name.text(), instance: name.remaining > 0 ? name.u53() : 0 };
}

function lastOf(value: Uint8Array | undefined): number {
  return value === undefined ? 0 : new ByteReader(value).u53();
}
