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
import { bytesOf, type DeliveredSet, isNobody, join, NOBODY, readDeliveredSet } from './delivered-set.js';
import type { Client } from './keys.js';
import type { RangeMeta } from './range-meta.js';
import type { Sessions } from './sessions.js';

/** A session, by name. */
export interface Incarnation extends Client {
  readonly instance: number;
}

/** A connection with a session, for ranges that do not have that: u8 1, then these; or u8 0 for none. */
export interface Stamp extends Incarnation {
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
/** A node proposes nothing for longer than ten seconds, unless it stands still. */
const KNOWN_MS = 3_600_000;
const SWEPT_MAX = 512;

/**
 * What a range knows of persistent sessions that publish to a tenant of which it has only a part. A node may die when some
 * ranges have a message, and its client sends it again by another.
 *
 * Entries, behind `L s range 0x70`; the rest of the key is their name:
 *   text tenant, text client id             → u53 lastAttachment, u53 nowMs: what former connections still send is refused
 *   the same, u53 instance, u16 packet id   → the DeliveredSet of a QoS 2 message that is not released, among this range's keys
 */
export class Publishers {
  private readonly sessions: Sessions;
  private readonly own: RangeMeta;
  private readonly span: Boundary;
  private readonly key = new ByteWriter(128);
  private readonly value = new ByteWriter(128);
  private mayHaveAny = false;
  private nextSwept: Uint8Array;

  constructor(sessions: Sessions, own: RangeMeta) {
    this.sessions = sessions;
    this.own = own;
    this.span = spanOf(own.rangeId);
    this.nextSwept = this.span.start;
  }

  reset(reader: KvReader): void {
    this.mayHaveAny = !isEmpty(reader, this.span);
  }

  private keyOf({ tenant, clientId }: Client): ByteWriter {
    return this.key.reset().raw(this.span.start).text(tenant).text(clientId);
  }

  private reachKey(incarnation: Incarnation, packetId: number): Uint8Array {
    return this.keyOf(incarnation).u53(incarnation.instance).u16(packetId).view();
  }

  // -- Commands ------------------------------------------------------------------------------------------------

  /** False if a later connection of the client is known here. */
  admits(stamp: Stamp, writer: KvWriter): boolean {
    const { tenant, clientId, lastAttachment, nowMs } = stamp;
    const session = this.own.holds(stamp) ? this.sessions.load(tenant, clientId, writer) : undefined;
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

  reachOf(incarnation: Incarnation, packetId: number, reader: KvReader): DeliveredSet {
    return this.mayHaveAny ? readDeliveredSet(reader.get(this.reachKey(incarnation, packetId))) : NOBODY;
  }

  /** The message has come to these as well. */
  reach(incarnation: Incarnation, packetId: number, more: DeliveredSet, writer: KvWriter): void {
    this.widen(this.reachKey(incarnation, packetId), more, writer);
  }

  private widen(key: Uint8Array, more: DeliveredSet, writer: KvWriter): void {
    this.putReach(key, join(readDeliveredSet(writer.get(key)), more), writer);
  }

  private putReach(key: Uint8Array, reach: DeliveredSet, writer: KvWriter): void {
    if (isNobody(reach)) writer.remove(key);
    else writer.put(key, bytesOf(reach));
  }

  release(incarnation: Incarnation, packetId: number, writer: KvWriter): void {
    if (this.mayHaveAny) writer.remove(this.reachKey(incarnation, packetId));
  }

  releasePart(input: ByteReader, writer: KvWriter, output: ByteWriter): void {
    const stamp = readStamp(input)!;
    const isAdmitted = this.admits(stamp, writer);
    if (isAdmitted) this.release(stamp, input.u16(), writer);
    output.u8(isAdmitted ? STATUS.OK : STATUS.GONE);
  }

  // -- What is needed no more ----------------------------------------------------------------------------------

  /** Looks at the next few entries, and writes the body of a FORGET. */
  sweep(
    reader: KvReader,
    nowMs: number,
    isOver: (incarnation: Incarnation) => boolean,
    command: ByteWriter,
  ): void {
    if (!this.mayHaveAny) return;
    const { start, end } = this.span;
    const entries = entriesIn(reader, { start: this.nextSwept, end }, SWEPT_MAX);
    this.nextSwept = entries[SWEPT_MAX - 1]?.[0] ?? start;
    for (const [key, value] of entries) {
      const incarnation = readName(key, start.length);
      const isOld =
        incarnation.instance === 0 ? new ByteReader(value, 8).u53() + KNOWN_MS < nowMs : isOver(incarnation);
      if (isOld) command.blob(key, start.length).blob(value);
    }
  }

  forget(input: ByteReader, writer: KvWriter): void {
    while (input.remaining > 0) {
      const key = Buffer.concat([this.span.start, input.blob()]);
      if (compareKeys(input.blob(), writer.get(key) ?? NO_BYTES) === 0) writer.remove(key);
    }
  }

  // -- Divisions and merges ------------------------------------------------------------------------------------

  divide({ lower, upper, child }: RangeSplit, writer: KvWriter): void {
    this.narrow(this.span, lower, writer);
    this.narrow(spanOf(child), upper, writer);
  }

  /** A copy beyond `boundary` might miss its release, and would swallow the next message with that packet id after a merge. */
  private narrow(entries: Boundary, boundary: Boundary, writer: KvWriter): void {
    for (const [key, value] of entriesIn(writer, entries)) {
      const { tenant, instance } = readName(key, entries.start.length);
      if (instance === 0) continue;
      const reach = readDeliveredSet(value);
      const spans = reach.spans
        .filter(span => overlap(span, boundary))
        .map(span => intersection(span, boundary));
      const named = reach.named.filter(clientId =>
        contains(boundary, this.sessions.keys.client(tenant, clientId)),
      );
      this.putReach(key, { spans, named }, writer);
    }
  }

  absorb(absorbed: number, writer: KvWriter): void {
    const from = spanOf(absorbed);
    for (const [former, value] of entriesIn(writer, from)) {
      const key = Buffer.concat([this.span.start, former.subarray(from.start.length)]);
      if (readName(former, from.start.length).instance !== 0)
        this.widen(key, readDeliveredSet(value), writer);
      else if (lastOf(value) > lastOf(writer.get(key))) writer.put(key, value);
    }
  }
}

/** What a range has of the messages of a session. */
export function reachesIn(range: number, { tenant, clientId, instance }: Incarnation, reader: KvReader) {
  const start = new ByteWriter(128).raw(spanOf(range).start).text(tenant).text(clientId).u53(instance).view();
  return entriesIn(reader, { start, end: prefixEnd(start) }).map(([key, value]) => ({
    packetId: new ByteReader(key, start.length).u16(),
    reach: readDeliveredSet(value),
  }));
}

function spanOf(range: number): Boundary {
  const start = localKey(new ByteWriter(32), SERVICE.SESSIONS, range, KIND_PUBLISHER).view();
  return { start, end: prefixEnd(start) };
}

/** The instance is 0 unless it is that of a DeliveredSet. */
function readName(key: Uint8Array, at: number): Incarnation {
  const name = new ByteReader(key, at);
  return { tenant: name.text(), clientId: name.text(), instance: name.remaining > 0 ? name.u53() : 0 };
}

function lastOf(value: Uint8Array | undefined): number {
  return value === undefined ? 0 : new ByteReader(value).u53();
}
