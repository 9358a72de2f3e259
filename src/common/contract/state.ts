import { type ByteReader, ByteWriter, u32At } from '../base/bytes.js';
import { type Placement, readPlacement, writePlacement } from './placement.js';

/**
 * The kinds of records in an export stream, which carries the cluster's data to a backup, and from a backup or a node's
 * data directory into a cluster. Each record is `u32 length, u8 RECORD, body`, and retained messages precede sessions.
 * The stream is cut into pieces at any byte, so a record may be larger than a frame.
 *
 * Backup files contain the same bodies, so the layouts must not change.
 *
 * | kind | body |
 * | --- | --- |
 * | RETAINED | tenant, Message, [in a move: the setter of a status (retain/setter.ts)] |
 * | SESSION | see `writeSessionExport` |
 * | QUEUE | see `writeQueueExport`; it continues the queue of the preceding session |
 * | DELAYED | tenant, DelayedMessage (contract/delayed.ts); it belongs to the stream of sessions |
 * | ENTRY | text key, blob value: an entry of the cluster's map |
 *
 * A queue entry may refer to a body, which then follows the first such entry of the stream (queue-entry.ts).
 *
 * In a SESSION, detachedAtMs is 0 if the client was connected, and the will's dueMs is 0 if the client had no chance to
 * reconnect. Both timers then start at the import.
 */
export const RECORD = { RETAINED: 1, SESSION: 2, QUEUE: 3, ENTRY: 4, DELAYED: 5 } as const;

/** The size of a record's length field. */
const RECORD_HEAD_BYTES = 4;
/** The size of a record without its body. */
export const RECORD_START_BYTES = RECORD_HEAD_BYTES + 1;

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

/** Reassembles records from the pieces of a stream. */
export class RecordReader {
  private pieces: Uint8Array[] = [];
  private bytes = 0;

  /** True if no partial record is buffered. */
  get isEmpty(): boolean {
    return this.bytes === 0;
  }

  /** Yields the records that a piece completes. Their bodies may be views of the piece, which is not retained. */
  *take(piece: Uint8Array): Generator<StateRecord> {
    // Only the record that has begun earlier is copied.
    const missing = Math.max(0, this.wanted() - this.bytes);
    yield* this.append(piece.subarray(0, missing));
    yield* this.append(piece.subarray(missing));
  }

  private *append(piece: Uint8Array): Generator<StateRecord> {
    if (piece.length === 0) return;
    this.bytes += piece.length;
    if (this.bytes < this.wanted()) return void this.pieces.push(Buffer.from(piece));
    const all = this.pieces.length === 0 ? piece : Buffer.concat([...this.pieces, piece]);
    let at = 0;
    for (let end = endOf(all, at); end <= all.length; end = endOf(all, at)) {
      yield { kind: all[at + RECORD_HEAD_BYTES]!, body: all.subarray(at + RECORD_START_BYTES, end) };
      at = end;
    }
    this.pieces = at === all.length ? [] : [Buffer.from(all.subarray(at))];
    this.bytes = all.length - at;
  }

  /**
   * Returns the size of the first buffered record, or 0 if unknown, so that a large record is concatenated only once.
   */
  private wanted(): number {
    const [first] = this.pieces;
    return first === undefined || first.length < RECORD_HEAD_BYTES ? 0 : endOf(first, 0);
  }
}

/** Returns the end offset of the record at `at`, or infinity if its length field is incomplete. */
function endOf(bytes: Uint8Array, at: number): number {
  if (bytes.length < at + RECORD_HEAD_BYTES) return Number.POSITIVE_INFINITY;
  return at + RECORD_HEAD_BYTES + Math.max(u32At(bytes, at), 1);
}

/**
 * The requests of KV_STATE, which main sends to a store for itself or for another node. The store answers within
 * three seconds, and a caller that must wait longer polls. Each request starts with u8 kind, u8 service.
 *
 * READ returns the next piece of an export. With a tenant, it exports only that tenant during the LEAVING phase of its
 * move.
 *   request: u53 reader (0 starts a new export), [text tenant, u32 move, 3 × u8 1]
 *   answer:  u8 STATE, u53 reader, u8 PAGE, [blob next key], piece
 * READ_FROM starts an export like READ, of as many keys from `from` on as the store has replicas for. The last page
 * names the key at which another export must continue.
 *   request: u53 0, blob from, [as in READ]
 * IMPORT takes the piece of a stream that begins at byte `at`. Only an empty piece gets `held` and `steps`, and
 * behind the start of the stream also the skipped records.
 *   request: u53 source, u53 at, piece
 *   answer:  u8 STATE, u53 held, u53 steps, u53 taken, [u53 expired, u53 present]
 * PLACE asks the ranges to take one step of a tenant's move.
 *   request: Placement
 *   answer:  as for PLACEMENTS, with the tenant's current placement
 * PLACEMENTS lists some of the placements that changed after `since`. The state is OK if the range can take a step.
 *   request: u53 since
 *   answer:  u8 STATE, u53 last change listed, u32 n, n × Placement
 * TENANTS lists the next tenants that have stored data.
 *   request: u53 0, text after
 *   answer:  u8 STATE, u32 n, n × text
 */
export const STATE_REQUEST = { READ: 1, IMPORT: 2, PLACE: 3, PLACEMENTS: 4, TENANTS: 5 } as const;
const READ_FROM = 6;

/** The place of a page in its export. Only `LAST_HERE` is followed by a key. */
const PAGE = { INNER: 0, LAST: 1, LAST_HERE: 2 } as const;

export const STATE = {
  OK: 0,
  /** The store is not ready and has accepted nothing. The caller should retry shortly. */
  LATER: 1,
  /** The store does not have the ranges, and has done nothing. Another store may have them. */
  ELSEWHERE: 2,
  /** The export no longer exists, or the import does not continue at the given offset. */
  LOST: 3,
  /** The imported stream contains a malformed record. */
  MALFORMED: 4,
} as const;
export type TransferState = (typeof STATE)[keyof typeof STATE];

export interface ReadRequest {
  readonly kind: typeof STATE_REQUEST.READ;
  readonly service: number;
  readonly reader: number;
  /** The first key of a new export that may end early. It is empty for the very first key. */
  readonly from?: Uint8Array | undefined;
  readonly leaving?: Leaving | undefined;
}

export type Leaving = Pick<Placement, 'tenant' | 'move'>;

export interface ImportRequest {
  readonly kind: typeof STATE_REQUEST.IMPORT;
  readonly service: number;
  /** Identifies the stream permanently, so that the cluster never imports a record of it twice. */
  readonly source: number;
  readonly at: number;
  readonly piece: Uint8Array;
}

export type TenantRequest = { readonly service: number } & (
  | { readonly kind: typeof STATE_REQUEST.PLACE; readonly placement: Placement }
  | { readonly kind: typeof STATE_REQUEST.PLACEMENTS; readonly since: number }
  | { readonly kind: typeof STATE_REQUEST.TENANTS; readonly after: string }
);

export type StateRequest = ReadRequest | ImportRequest | TenantRequest;

export function encodeStateRequest(request: StateRequest): Uint8Array {
  const from = request.kind === STATE_REQUEST.READ ? request.from : undefined;
  const writer = new ByteWriter(64).u8(from === undefined ? request.kind : READ_FROM).u8(request.service);
  switch (request.kind) {
    case STATE_REQUEST.READ:
      writer.u53(request.reader);
      if (from !== undefined) writer.blob(from);
      // Without the third flag, a store of the previous release would leave out the owners of sessions.
      if (request.leaving !== undefined)
        writer.text(request.leaving.tenant).u32(request.leaving.move).u8(1).u8(1).u8(1);
      return writer.view();
    case STATE_REQUEST.IMPORT:
      return writer.u53(request.source).u53(request.at).raw(request.piece).view();
    case STATE_REQUEST.PLACE:
      return writePlacement(writer, request.placement).view();
    case STATE_REQUEST.PLACEMENTS:
      return writer.u53(request.since).view();
    case STATE_REQUEST.TENANTS:
      return writer.u53(0).text(request.after).view();
  }
}

/**
 * Reads a KV_STATE request, or returns undefined if this release does not know its kind. A piece is a view of the
 * input.
 */
export function readStateRequest(reader: ByteReader): StateRequest | undefined {
  if (reader.remaining < REQUEST_BYTES_MIN) return undefined;
  const kind = reader.u8();
  const service = reader.u8();
  if (kind === STATE_REQUEST.PLACE) return { kind, service, placement: readPlacement(reader) };
  const number = reader.u53();
  if (kind === STATE_REQUEST.PLACEMENTS) return { kind, service, since: number };
  if (kind === STATE_REQUEST.TENANTS) return { kind, service, after: reader.text() };
  if (kind === STATE_REQUEST.READ || kind === READ_FROM) {
    const from = kind === READ_FROM ? reader.blob() : undefined;
    const leaving = reader.remaining > 0 ? readLeaving(reader) : undefined;
    return { kind: STATE_REQUEST.READ, service, reader: number, from, leaving };
  }
  if (kind !== STATE_REQUEST.IMPORT || reader.remaining < 8) return undefined;
  return { kind, service, source: number, at: reader.u53(), piece: reader.raw(reader.remaining) };
}

function readLeaving(reader: ByteReader): Leaving {
  const leaving = { tenant: reader.text(), move: reader.u32() };
  reader.skip(reader.remaining);
  return leaving;
}

const REQUEST_BYTES_MIN = 1 + 1 + 8;

export interface StatePage {
  readonly state: TransferState;
  readonly reader: number;
  readonly isLast: boolean;
  /** On a last page, the first key that the export has left to another one. */
  readonly next?: Uint8Array | undefined;
  readonly piece: Uint8Array;
}

export function writeStatePage(
  writer: ByteWriter,
  { state, reader, isLast, next, piece }: StatePage,
): ByteWriter {
  writer.u8(state).u53(reader);
  if (next !== undefined) writer.u8(PAGE.LAST_HERE).blob(next);
  else writer.u8(isLast ? PAGE.LAST : PAGE.INNER);
  return writer.raw(piece);
}

export function readStatePage(reader: ByteReader): StatePage {
  const [state, id, page] = [reader.u8() as TransferState, reader.u53(), reader.u8()];
  const next = page === PAGE.LAST_HERE ? reader.blob() : undefined;
  return { state, reader: id, isLast: page !== PAGE.INNER, next, piece: reader.raw(reader.remaining) };
}

export interface ImportStatus {
  readonly state: TransferState;
  /** The number of sessions, or of retained messages, that the cluster stores. */
  readonly held: number;
  /** The number of the source's records that have been imported. */
  readonly steps: number;
  /** The byte offset at which the stream must continue. */
  readonly taken: number;
  /** Only the store that receives the stream reports this. */
  readonly skipped?: SkippedRecords | undefined;
}

/** The sessions or retained messages of an import that had expired, and those that the cluster had already. */
export interface SkippedRecords {
  expired: number;
  present: number;
}

export function writeImportStatus(
  writer: ByteWriter,
  { state, held, steps, taken, skipped }: ImportStatus,
): ByteWriter {
  writer.u8(state).u53(held).u53(steps).u53(taken);
  return skipped === undefined ? writer : writer.u53(skipped.expired).u53(skipped.present);
}

export function readImportStatus(reader: ByteReader): ImportStatus {
  return {
    state: reader.u8() as TransferState,
    held: reader.u53(),
    steps: reader.u53(),
    taken: reader.u53(),
    ...(reader.remaining > 0 && { skipped: { expired: reader.u53(), present: reader.u53() } }),
  };
}

export interface PlacementPage {
  readonly state: TransferState;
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
  const head = { state: reader.u8() as TransferState, change: reader.u53() };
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
