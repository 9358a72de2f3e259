import { type ByteReader, ByteWriter } from '../base/bytes.js';
import { type Placement, readPlacement, writePlacement } from './placement.js';

/**
 * What the cluster keeps, on its way to a backup and from there, or from the data directory of a node, into a cluster: a
 * stream of records, `u32 length, u8 RECORD, body`, retained messages before sessions. It is cut into pieces anywhere, so a
 * record may be larger than any frame.
 *
 * Its bodies are those of backup files as well: they keep their layout.
 *
 * RETAINED  tenant, Message
 * SESSION   as `writeFormerSession` has it. detachedAtMs is 0 where the client was connected, dueMs of the will where nobody
 *           could come back before it: both begin when the session is taken in
 * QUEUE     as `writeFormerQueue`: more of the queue of the session before it
 * ENTRY     text key, blob value: of the cluster's map
 */
export const RECORD = { RETAINED: 1, SESSION: 2, QUEUE: 3, ENTRY: 4 } as const;

/** Of `length`. */
export const RECORD_HEAD_BYTES = 4;

export interface StateRecord {
  readonly kind: number;
  readonly body: Uint8Array;
}

export function writeRecord(writer: ByteWriter, { kind, body }: StateRecord): ByteWriter {
  return writer
    .u32(1 + body.length)
    .u8(kind)
    .raw(body);
}

/** Puts records together again. */
export class RecordReader {
  private pieces: Uint8Array[] = [];
  private bytes = 0;

  /** Nothing of a record is left. */
  get isEmpty(): boolean {
    return this.bytes === 0;
  }

  /** Gives the records that are whole now. The piece is kept. */
  *take(piece: Uint8Array): Generator<StateRecord> {
    if (piece.length === 0) return;
    this.pieces.push(piece);
    this.bytes += piece.length;
    if (this.bytes < this.wanted()) return;
    const all = this.pieces.length === 1 ? piece : Buffer.concat(this.pieces);
    let at = 0;
    for (let end = endOf(all, at); end <= all.length; end = endOf(all, at)) {
      yield { kind: all[at + RECORD_HEAD_BYTES]!, body: all.subarray(at + RECORD_HEAD_BYTES + 1, end) };
      at = end;
    }
    this.pieces = at === all.length ? [] : [all.subarray(at)];
    this.bytes = all.length - at;
  }

  /** Bytes up to the end of the first record, as far as is known: a large one is put together once. */
  private wanted(): number {
    const [first] = this.pieces;
    return first!.length < RECORD_HEAD_BYTES ? 0 : endOf(first!, 0);
  }
}

/** Of the record at `at`; infinite where its length is not there yet. */
function endOf(bytes: Uint8Array, at: number): number {
  if (bytes.length < at + RECORD_HEAD_BYTES) return Number.POSITIVE_INFINITY;
  const length = Buffer.from(bytes.buffer, bytes.byteOffset + at, RECORD_HEAD_BYTES).readUInt32LE(0);
  return at + RECORD_HEAD_BYTES + Math.max(length, 1);
}

/**
 * KV_STATE: what main asks a store, for itself or another node, and what is answered at once. Whoever has to wait asks again.
 *
 * READ   u8 kind, u8 service, u53 reader (0: a new one), [text tenant, u32 move: of it alone, while it is LEAVING]
 *        → u8 STATE, u53 reader, u8 isLast, the next piece
 * ADOPT  u8 kind, u8 service, u53 source, u53 at, a piece of the stream that begins at byte `at` of it
 *        → u8 STATE, u53 held, u53 steps, u53 taken
 * PLACE      u8 kind, u8 service, Placement: the range is to take this step
 *             → as PLACEMENTS, with that of the tenant as it is now
 * PLACEMENTS  u8 kind, u8 service, u53 since: some of those that have changed after that
 *             → u8 STATE (OK: the range can take a step), u53 last change that is told, u32 n, n × Placement
 * TENANTS     u8 kind, u8 service, u53 0, text after: the next ones of which something is stored
 *             → u8 STATE, u32 n, n × text
 */
export const STATE_REQUEST = { READ: 1, IMPORT: 2, PLACE: 3, PLACEMENTS: 4, TENANTS: 5 } as const;

export const STATE = {
  OK: 0,
  /** It is not ready yet, or has taken nothing: to be asked again, a little later. */
  LATER: 1,
  /** The store does not have all of the service. */
  ELSEWHERE: 2,
  /** There is no such reader any more, or the stream does not go on there. */
  LOST: 3,
  /** What was given is no such record. */
  MALFORMED: 4,
  /** The range's level is too low for it. */
  OLD: 5,
} as const;

export interface ReadAsk {
  readonly kind: typeof STATE_REQUEST.READ;
  readonly service: number;
  readonly reader: number;
  readonly leaving?: Pick<Placement, 'tenant' | 'move'> | undefined;
}

export interface AdoptAsk {
  readonly kind: typeof STATE_REQUEST.IMPORT;
  readonly service: number;
  /** Names the stream to the cluster for ever. */
  readonly source: number;
  readonly at: number;
  readonly piece: Uint8Array;
}

export type TenantAsk = { readonly service: number } & (
  | { readonly kind: typeof STATE_REQUEST.PLACE; readonly placement: Placement }
  | { readonly kind: typeof STATE_REQUEST.PLACEMENTS; readonly since: number }
  | { readonly kind: typeof STATE_REQUEST.TENANTS; readonly after: string }
);

export type StateAsk = ReadAsk | AdoptAsk | TenantAsk;

export function encodeStateRequest(ask: StateRequest): Uint8Array {
  const writer = new ByteWriter(64).u8(ask.kind).u8(ask.service);
  switch (ask.kind) {
    case STATE_REQUEST.READ:
      writer.u53(ask.reader);
      if (ask.leaving !== undefined) writer.text(ask.leaving.tenant).u32(ask.leaving.move);
      return writer.view();
    case STATE_REQUEST.IMPORT:
      return writer.u53(ask.source).u53(ask.at).raw(ask.piece).view();
    case STATE_REQUEST.PLACE:
      return writePlacement(writer, ask.placement).view();
    case STATE_REQUEST.PLACEMENTS:
      return writer.u53(ask.since).view();
    case STATE_REQUEST.TENANTS:
      return writer.u53(0).text(ask.after).view();
  }
}

/** The piece is a view. Undefined for what another release may ask. */
export function readStateAsk(reader: ByteReader): StateAsk | undefined {
  if (reader.remaining < ASK_BYTES_MIN) return undefined;
  const kind = reader.u8();
  const service = reader.u8();
  if (kind === STATE_REQUEST.PLACE) return { kind, service, placement: readPlacement(reader) };
  const number = reader.u53();
  if (kind === STATE_REQUEST.PLACEMENTS) return { kind, service, since: number };
  if (kind === STATE_REQUEST.TENANTS) return { kind, service, after: reader.text() };
  if (kind === STATE_REQUEST.READ) {
    const leaving = reader.remaining > 0 ? { tenant: reader.text(), move: reader.u32() } : undefined;
    return { kind, service, reader: number, leaving };
  }
  if (kind !== STATE_REQUEST.IMPORT || reader.remaining < 8) return undefined;
  return { kind, service, source: number, at: reader.u53(), piece: reader.raw(reader.remaining) };
}

const ASK_BYTES_MIN = 1 + 1 + 8;

export interface StatePage {
  /** One of {@link STATE}. */
  readonly state: number;
  readonly reader: number;
  readonly isLast: boolean;
  readonly piece: Uint8Array;
}

export function writeStatePage(writer: ByteWriter, { state, reader, isLast, piece }: StatePage): ByteWriter {
  return writer
    .u8(state)
    .u53(reader)
    .u8(isLast ? 1 : 0)
    .raw(piece);
}

export function readStatePage(reader: ByteReader): StatePage {
  const [state, id, isLast] = [reader.u8(), reader.u53(), reader.u8() === 1];
  return { state, reader: id, isLast, piece: reader.raw(reader.remaining) };
}

export interface ImportStatus {
  /** One of {@link STATE}. */
  readonly state: number;
  /** Sessions, or retained messages, that the cluster has. */
  readonly held: number;
  /** Records of the source that are taken in. */
  readonly steps: number;
  /** Where the stream goes on. */
  readonly taken: number;
}

export function writeAdopting(writer: ByteWriter, { state, held, steps, taken }: Adopting): ByteWriter {
  return writer.u8(state).u53(held).u53(steps).u53(taken);
}

export function readImportStatus(reader: ByteReader): ImportStatus {
  return { state: reader.u8(), held: reader.u53(), steps: reader.u53(), taken: reader.u53() };
}

export interface PlacementPage {
  /** One of {@link STATE}. */
  readonly state: number;
  readonly change: number;
  readonly placements: readonly Placement[];
}

export function writePlacements(
  writer: ByteWriter,
  { state, change, placements }: PlacementPage,
): ByteWriter {
  writer.u8(state).u53(change).u32(placements.length);
  for (const placement of placements) writePlacement(writer, placement);
  return writer;
}

export function readPlacements(reader: ByteReader): PlacementPage {
  const head = { state: reader.u8(), change: reader.u53() };
  return { ...head, placements: Array.from({ length: reader.u32() }, () => readPlacement(reader)) };
}

export function writeTenants(writer: ByteWriter, tenants: readonly string[]): ByteWriter {
  writer.u8(STATE.OK).u32(tenants.length);
  for (const tenant of tenants) writer.text(tenant);
  return writer;
}

export function readTenants(reader: ByteReader): string[] {
  reader.u8();
  return Array.from({ length: reader.u32() }, () => reader.text());
}
