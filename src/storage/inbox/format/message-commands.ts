/**
 * Encodes the commands of a message that takes several log entries, because it has very many receivers
 * (insert/chunked-fanout.ts) or its tenant spans several ranges (insert/delivery.ts). Some readers run for each message,
 * so they reuse their result, which is valid until their next call.
 */
import { type ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { ANSWER, type Answer } from '../../../common/contract/inbox.js';
import type { InsertTarget } from '../../../common/contract/inbox-messages.js';
import type { Boundary } from '../../kv/kv.js';
import { INBOX_COMMAND } from './commands.js';
import type { SessionInstance } from './keys.js';
import type { Progress } from './progress.js';
import { NO_PROGRESS, progressBytes, readMembers, readProgress, writeMembers } from './progress.js';

/** The client ids in [from, to), compared by UTF-16 code units. An empty string leaves that end open. */
export interface Chunk {
  readonly from: string;
  readonly to: string;
}

export const EVERYBODY: Chunk = { from: '', to: '' };

/** Starts an INSERT_CHUNK: text from, text to. The body of INBOX_INSERT follows [its reply]. */
export function writeChunk(writer: ByteWriter, from: string, to: string): ByteWriter {
  return writer.u8(INBOX_COMMAND.INSERT_CHUNK).text(from).text(to);
}

export function readChunk(reader: ByteReader): Chunk {
  return { from: reader.text(), to: reader.text() };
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

function readStamp(reader: ByteReader): Stamp | undefined {
  if (reader.u8() === 0) return undefined;
  return {
    tenant: reader.text(),
    clientId: reader.text(),
    instance: reader.u53(),
    lastAttachment: reader.u53(),
    nowMs: reader.u53(),
  };
}

/**
 * Starts an INSERT_PART, which serves the clients between two keys: blob start, blob end, Stamp, text from, text to. The
 * body of INBOX_INSERT follows with all group members chosen, and for QoS 2 from storage format 7 on a Progress [its reply].
 */
export function writePartHead(
  writer: ByteWriter,
  scope: Boundary,
  stamp: Stamp | undefined,
  chunk: Chunk,
): void {
  writer.u8(INBOX_COMMAND.INSERT_PART).blob(scope.start).blob(scope.end);
  writeStamp(writer, stamp).text(chunk.from).text(chunk.to);
}

const PART = {} as { scope: Boundary; stamp: Stamp | undefined; chunk: Chunk };

export function readPartHead(reader: ByteReader): Readonly<typeof PART> {
  PART.scope = { start: reader.blob(), end: reader.blob() };
  PART.stamp = readStamp(reader);
  PART.chunk = readChunk(reader);
  return PART;
}

export function writePartProgress(writer: ByteWriter, progress: Progress): void {
  writer.raw(progressBytes({ ...progress, members: NO_PROGRESS.members }));
}

export function readPartProgress(reader: ByteReader): Progress {
  return readProgress(reader.raw(reader.remaining));
}

/**
 * BEGIN numbers a QoS 2 message and records its members of shared groups, unless an earlier attempt has done so: u53
 * attachment, u16 packet id, Members [u8 STATUS, Progress unless the mark is complete].
 */
export function writeBegin(
  writer: ByteWriter,
  attachment: number,
  packetId: number,
  members: readonly InsertTarget[],
): void {
  writeMembers(writer.u8(INBOX_COMMAND.BEGIN).u53(attachment).u16(packetId), members);
}

const BEGIN = { attachment: 0, packetId: 0, members: NO_PROGRESS.members };

export function readBegin(reader: ByteReader): Readonly<typeof BEGIN> {
  BEGIN.attachment = reader.u53();
  BEGIN.packetId = reader.u16();
  BEGIN.members = readMembers(reader);
  return BEGIN;
}

export interface BeginWill {
  readonly tenant: string;
  readonly deduplicationId: number;
  readonly nowMs: number;
  readonly members: readonly InsertTarget[];
}

/**
 * BEGIN_WILL records a will's members of shared groups in the first range of its tenant, unless an earlier attempt has
 * done so: tenant, u53 deduplication id, u53 nowMs, Members [u8 STATUS, Progress].
 */
export function writeBeginWill(
  writer: ByteWriter,
  { tenant, deduplicationId, nowMs, members }: BeginWill,
): void {
  writeMembers(writer.u8(INBOX_COMMAND.BEGIN_WILL).text(tenant).u53(deduplicationId).u53(nowMs), members);
}

export function readBeginWill(reader: ByteReader): BeginWill {
  return {
    tenant: reader.text(),
    deduplicationId: reader.u53(),
    nowMs: reader.u53(),
    members: readMembers(reader),
  };
}

/**
 * MARK completes a QoS 2 mark: Stamp, u16 packet id, u8 isReceived, u8 ANSWER unless it is NONE [u8 STATUS]. Older releases
 * also cleared marks with it.
 */
export function writeMark(writer: ByteWriter, stamp: Stamp, packetId: number, answer: Answer): void {
  writeStamp(writer.u8(INBOX_COMMAND.MARK), stamp).u16(packetId).u8(1);
  if (answer !== ANSWER.NONE) writer.u8(answer);
}

const MARK = {} as { stamp: Stamp; packetId: number; isReceived: boolean; answer: Answer };

export function readMark(reader: ByteReader): Readonly<typeof MARK> {
  MARK.stamp = readStamp(reader)!;
  MARK.packetId = reader.u16();
  MARK.isReceived = reader.u8() === 1;
  MARK.answer = reader.remaining > 0 ? (reader.u8() as Answer) : ANSWER.NONE;
  return MARK;
}

/** RELEASE_PART removes the note of a QoS 2 message: Stamp, u16 packet id, from storage format 7 on u53 number [u8 STATUS]. */
export function releaseCommand(stamp: Stamp, packetId: number, number: number): Uint8Array {
  const writer = writeStamp(new ByteWriter(96).u8(INBOX_COMMAND.RELEASE_PART), stamp);
  return writer.u16(packetId).u53(number).view();
}

const RELEASE = {} as { stamp: Stamp; packetId: number; number: number | undefined };

export function readRelease(reader: ByteReader): Readonly<typeof RELEASE> {
  RELEASE.stamp = readStamp(reader)!;
  RELEASE.packetId = reader.u16();
  RELEASE.number = reader.remaining > 0 ? reader.u53() : undefined;
  return RELEASE;
}

/** An entry of state/publisher-dedup.ts. Its name is its key without the range's prefix. */
export interface PublisherEntry {
  readonly name: Uint8Array;
  readonly value: Uint8Array;
}

/** FORGET deletes publisher entries unless their values have changed: any number of (blob name, blob value). */
export function forgetCommand(entries: readonly PublisherEntry[]): Uint8Array {
  const command = new ByteWriter(256).u8(INBOX_COMMAND.FORGET);
  for (const { name, value } of entries) command.blob(name).blob(value);
  return command.view();
}

export function readForget(reader: ByteReader): PublisherEntry[] {
  const entries: PublisherEntry[] = [];
  while (reader.remaining > 0) entries.push({ name: reader.blob(), value: reader.blob() });
  return entries;
}
