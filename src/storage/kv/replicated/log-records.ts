import { assert } from '../../../common/base/assert.js';
import type { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { ShoalError } from '../../../common/base/errors.js';
import type { Configuration, ReplicaId } from '../raft/configuration.js';
import type { Entry, EntryKind, HardState, SnapshotMeta } from '../raft/ready.js';
import { RANGE_VERSION, RECORDS_VERSION } from './records.js';

/** This file encodes the records of a range's log. The engine adds the checksums. */

/** The header of a record that holds a batch of log entries. */
export interface BatchHead {
  readonly term: number;
  readonly count: number;
  readonly hasConfiguration: boolean;
}

export function writeBatchHead(writer: ByteWriter, head: BatchHead): void {
  writer
    .u8(RECORDS_VERSION)
    .u8(head.hasConfiguration ? 1 : 0)
    .u53(head.term)
    .u32(head.count);
}

export function readBatchHead(reader: ByteReader): BatchHead {
  readVersion(reader);
  const hasConfiguration = reader.u8() === 1;
  return { hasConfiguration, term: reader.u53(), count: reader.u32() };
}

/** Appends an entry to a batch. The term is in the batch's header, and the index follows from the entry's position. */
export function writeEntry(writer: ByteWriter, entry: Entry): void {
  writeEntryHead(writer, entry).raw(entry.data);
}

export function writeEntryHead(writer: ByteWriter, { kind, session, sequence, data }: Entry): ByteWriter {
  return writer.u8(kind).u53(session).u53(sequence).u32(data.length);
}

/** The offset of the first entry's data in a record. */
export const FIRST_DATA_AT = 35;

/** Reads one entry of a batch. Its data is a view into the reader's bytes. */
export function readEntry(reader: ByteReader, term: number, index: number): Entry {
  const kind = reader.u8() as EntryKind;
  const session = reader.u53();
  return { term, index, kind, session, sequence: reader.u53(), data: reader.blob() };
}

export interface LogState {
  /** The id of the replica that owns the log. */
  readonly replica: ReplicaId;
  readonly hardState: HardState;
  readonly snapshot: SnapshotMeta;
  readonly applied: number;
}

export function writeLogState(writer: ByteWriter, { replica, hardState, snapshot, applied }: LogState): void {
  writer
    .u8(RECORDS_VERSION)
    .u53(replica)
    .u53(hardState.term)
    .u53(hardState.vote)
    .u53(hardState.commit)
    .u53(applied);
  writeSnapshotMeta(writer, snapshot);
}

export function readLogState(reader: ByteReader): LogState {
  readVersion(reader);
  const replica = reader.u53();
  const hardState = { term: reader.u53(), vote: reader.u53(), commit: reader.u53() };
  const applied = reader.u53();
  return { replica, hardState, applied, snapshot: readSnapshotMeta(reader) };
}

export function writeSnapshotMeta(writer: ByteWriter, { index, term, configuration }: SnapshotMeta): void {
  writer.u53(index).u53(term);
  for (const list of [configuration.voters, configuration.outgoing, configuration.learners]) {
    writer.u16(list.length);
    for (const replica of list) writer.u53(replica);
  }
}

export function readSnapshotMeta(reader: ByteReader): SnapshotMeta {
  const index = reader.u53();
  const term = reader.u53();
  const configuration: Configuration = {
    voters: readReplicas(reader),
    outgoing: readReplicas(reader),
    learners: readReplicas(reader),
  };
  return { index, term, configuration };
}

function readReplicas(reader: ByteReader): ReplicaId[] {
  const out: ReplicaId[] = [];
  for (let left = reader.u16(); left > 0; left--) out.push(reader.u53());
  return out;
}

/** Reads a record's layout version. It accepts older versions and throws SHOAL_STORAGE_VERSION for newer ones. */
export function readVersion(reader: ByteReader): number {
  const version = reader.u8();
  assert(version > 0, 'a record begins with its version');
  if (version > RECORDS_VERSION)
    throw new ShoalError(
      'SHOAL_STORAGE_VERSION',
      `a record has layout ${version}, but this release supports only up to ${RECORDS_VERSION}`,
    );
  return version;
}

/** Reads a range's storage format, and throws SHOAL_STORAGE_VERSION if this release does not support it. */
export function readRangeVersion(reader: ByteReader): number {
  const version = reader.u8();
  assert(version > 0, 'a descriptor begins with its version');
  assertVersionSupported(version);
  // A 1 in this place is a layout version, and stands for storage format 2.
  return Math.max(version, 2);
}

/** Throws SHOAL_STORAGE_VERSION if this release cannot run a replica at the given storage format. */
export function assertVersionSupported(version: number): void {
  if (version <= RANGE_VERSION) return;
  throw new ShoalError(
    'SHOAL_STORAGE_VERSION',
    `the data has storage format ${version}, but this release supports only up to ${RANGE_VERSION}`,
  );
}
