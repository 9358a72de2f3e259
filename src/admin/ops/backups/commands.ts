import { z } from 'zod';
import type { Records } from '../../../broker/records/records.js';
import { ByteWriter } from '../../../common/base/bytes.js';
import { type Data, model } from '../../../common/base/data.js';
import type { MonotonicClock } from '../../../common/base/env.js';
import {
  encodeStateRequest,
  RECORD,
  readImportStatus,
  STATE,
  STATE_REQUEST,
  writeRecord,
} from '../../../common/contract/state.js';
import { CALL_KIND } from '../../../storage/kv/client/client.js';
import { SERVICE } from '../../../storage/kv/keys.js';
import { contains, wholeService } from '../../../storage/kv/kv.js';
import { LIST_BYTES_MAX, prefixError } from '../../../storage/kv/map/map-codec.js';
import { MapListing } from '../../../storage/kv/map/map-listing.js';
import { BOUNDARY_KEY_BYTES_MAX } from '../../../storage/kv/replicated/descriptor.js';
import { joinRaw, RAW_TYPE } from '../../control/raw-body.js';
import { ok, type Response, refusal } from '../../control/response.js';
import type { FileReply } from '../../control/route.js';
import { holeRow, holesOf } from '../storage/holes.js';
import { call, type MapAccess } from '../storage/map-access.js';
import type { HoleRow } from '../storage/ranges.js';
import { holesSchema } from '../storage/ranges.js';
import {
  type ExportPosition,
  readExport,
  requestFromStores,
  type Stores,
} from '../storage/store-requests.js';

/**
 * Reads the cluster's stored state for a backup, and imports it again. The state is a stream of
 * records (contract/state.ts), and each request carries one piece of it. The state `later` asks the caller to retry.
 */

export const RAW_BYTES_MAX = 2 * 1024 * 1024;
/** An answer gathers the pages of a store for at most this long. */
const GATHER_MS = 500;

const count = z.int().min(0);
const lastStore = z.int().min(1).optional().describe('The store of the previous answer.');
const pieceText = z.string().describe('A piece of the stream of records, in Base64.');

export const readRequestSchema = z.object({
  service: z.enum(['sessions', 'retained', 'map']),
  store: lastStore,
  reader: count.default(0),
  after: z
    .string()
    .max(2 * BOUNDARY_KEY_BYTES_MAX)
    .default('')
    .describe('The position of the previous answer.'),
  partial: z.boolean().default(false).describe('Skip the keys of which no running store has a replica.'),
  rawBytes: count
    .max(RAW_BYTES_MAX)
    .optional()
    .describe(
      'Allows an answer in which about this many bytes follow a line of JSON, in place of its piece.',
    ),
});
type ReadRequest = Data<typeof readRequestSchema>;

/** The caller repeats `store`, `reader` and `after` in its next request. `later` tells it to ask again. */
export const readSchema = model('StatePiece', {
  state: z.enum(['page', 'later']),
  store: count,
  reader: count,
  after: z.string(),
  piece: pieceText,
  last: z.boolean(),
  holes: holesSchema
    .optional()
    .describe('The holes that a partial read has skipped, or for which another waits.'),
});
export type StateRead = Data<typeof readSchema>;

export const importRequestSchema = z.object({
  service: z.enum(['sessions', 'retained']),
  store: lastStore,
  source: count,
  at: count.default(0),
  piece: pieceText.default(''),
});
type ImportRequest = Data<typeof importRequestSchema>;

export const importedSchema = model('ImportProgress', {
  state: z.enum(['taken', 'later']),
  store: count,
  held: count.describe('The sessions or retained messages that the cluster holds.'),
  steps: count.describe('The records of this source that have been imported.'),
  taken: count.describe('The byte offset at which the caller continues the stream.'),
  skipped: z
    .object({ expired: count, present: count })
    .optional()
    .describe('The records that had expired, and those for which the cluster has kept its own.'),
  rawBytesMax: count
    .optional()
    .describe(`The largest piece that may follow a line of JSON, in a request of the type ${RAW_TYPE}.`),
});
export type StateImported = Data<typeof importedSchema>;

/** Proxies such as nginx refuse a larger body by default. */
export const IMPORT_BODY_BYTES_MAX = 1024 * 1024;
const RAW_PIECE_BYTES_MAX = IMPORT_BODY_BYTES_MAX - 1024;
/** The largest piece in Base64 that all releases take. */
export const PIECE_BYTES_MAX = 88 * 1024;

interface StateSource extends Stores {
  readonly access: MapAccess | undefined;
  readonly bootstrappedServices: ReadonlySet<number>;
}

const SERVICES = { sessions: SERVICE.SESSIONS, retained: SERVICE.RETAINED } as const;
const MAP_MS = 5_000;

export async function readState(
  kv: StateSource,
  records: Pick<Records, 'stored' | 'keys'>,
  { service, store, reader, after, partial, rawBytes }: ReadRequest,
  clock: MonotonicClock,
): Promise<Response<StateRead> | FileReply> {
  if (service === 'map') {
    const error = prefixError(after);
    if (error !== undefined) return refusal(400, `after: ${error}`);
    return kv.access === undefined ? readRecords(records, after) : readMap(kv, kv.access, after, partial);
  }
  const from = Buffer.from(after, 'base64url');
  const hole = reader === 0 ? holeAt(kv, SERVICES[service], from) : undefined;
  if (hole !== undefined) {
    const { row, next } = hole;
    const position = partial
      ? {
          state: 'page' as const,
          after: Buffer.from(next ?? from).toString('base64url'),
          last: next === undefined,
        }
      : { state: 'later' as const, after, last: false };
    return ok<StateRead>({ ...position, store: 0, reader: 0, piece: '', holes: [row] });
  }
  return readPages(kv, SERVICES[service], { store: store ?? 0, reader, from }, rawBytes, clock);
}

/** Reads one page of an export, or with `rawBytes` several. A hole may follow an export, so no second one is opened. */
async function readPages(
  kv: Stores,
  service: number,
  start: ExportPosition,
  rawBytes: number | undefined,
  clock: MonotonicClock,
): Promise<Response<StateRead> | FileReply> {
  const endMs = clock.monotonicMs() + GATHER_MS;
  const pieces: Uint8Array[] = [];
  let next: ExportPosition | undefined = start;
  let leftBytes = rawBytes ?? 0;
  do {
    const step = await readExport(kv, { service }, next);
    if (step.kind === 'refused') return step.answer;
    next = step.next;
    if (step.kind === 'later') break;
    pieces.push(step.piece);
    leftBytes -= step.piece.length;
  } while (next !== undefined && next.reader > 0 && leftBytes > 0 && clock.monotonicMs() < endMs);
  // The cursor is never empty, because callers keep their previous position if it is.
  const cursor = next?.from.length ? next.from : [service];
  const answer: StateRead = {
    state: pieces.length > 0 ? 'page' : 'later',
    store: next?.store ?? 0,
    reader: next?.reader ?? 0,
    after: Buffer.from(cursor).toString('base64url'),
    piece: rawBytes === undefined ? Buffer.concat(pieces).toString('base64') : '',
    last: next === undefined,
  };
  if (rawBytes === undefined) return ok(answer);
  return { status: 200, contentType: RAW_TYPE, bytes: joinRaw(answer, pieces) };
}

/** Returns the hole in which `key` lies, with the key behind it unless the service ends there. An empty key is the first. */
function holeAt(kv: StateSource, service: number, key: Uint8Array) {
  const view = kv.statuses.view();
  const all = wholeService(service);
  const holes = kv.access === undefined ? [] : holesOf(view, kv.bootstrappedServices, service);
  const hole = holes.find(one => contains(one, key.length === 0 ? all.start : key));
  return hole && { row: holeRow(view, hole), next: contains(all, hole.end) ? hole.end : undefined };
}

/** Reads one page of a standalone node's records, as the entries that a cluster has for them in its map. */
function readRecords(records: Pick<Records, 'stored' | 'keys'>, after: string): Response<StateRead> {
  const piece = new ByteWriter();
  const position = { store: 0, reader: 0, after: '', last: true };
  for (const key of records.keys('', after)) {
    position.last = piece.length < LIST_BYTES_MAX;
    if (!position.last) break;
    writeEntry(piece, key, Buffer.from(records.stored.get(key)!.text));
    position.after = key;
  }
  return ok<StateRead>({ state: 'page', ...position, piece: piece.view().toString('base64') });
}

function writeEntry(piece: ByteWriter, key: string, value: Uint8Array): void {
  writeRecord(piece, { kind: RECORD.ENTRY, body: new ByteWriter().text(key).blob(value).view() });
}

/** Reads one page of the map. */
async function readMap(
  kv: StateSource,
  access: MapAccess,
  after: string,
  partial: boolean,
): Promise<Response<StateRead>> {
  const end = { state: 'page' as const, store: 0, reader: 0, after: '', piece: '', last: true };
  const listing = new MapListing({ withValues: true, ...(after === '' ? {} : { after }) });
  const piece = new ByteWriter();
  const holes: HoleRow[] = [];
  // An empty range does not end the listing, because the next range may have entries.
  while (!listing.isDone && piece.length === 0) {
    const hole = holeAt(kv, SERVICE.MAP, listing.key);
    if (hole !== undefined) {
      holes.push(hole.row);
      if (!partial) return ok<StateRead>({ ...end, state: 'later', after, last: false, holes });
      listing.skipTo(hole.next);
      continue;
    }
    const response = await call(access, CALL_KIND.QUERY, listing.key, listing.request(), MAP_MS);
    if (response.kind !== 'answer') return refusal(504, `the map cannot be read: ${response.why}`);
    const step = response.output === undefined ? undefined : listing.take(response.output);
    if (step?.kind !== 'page')
      return refusal(504, 'the map cannot be read: the store sent an invalid answer');
    for (const { key, value } of step.entries) writeEntry(piece, key, value!);
    end.after = step.last ?? after;
  }
  return ok<StateRead>({
    ...end,
    piece: piece.view().toString('base64'),
    last: listing.isDone,
    ...(holes.length > 0 && { holes }),
  });
}

export async function importState(
  kv: StateSource,
  { service, store, source, at, piece }: ImportRequest,
  bytes?: Uint8Array,
): Promise<Response<StateImported>> {
  const given = {
    kind: STATE_REQUEST.IMPORT,
    service: SERVICES[service],
    source,
    at,
    piece: bytes ?? Buffer.from(piece, 'base64'),
  };
  const requested = await requestFromStores(kv, store, encodeStateRequest(given));
  if (requested.kind === 'refused') return requested.answer;
  const status = requested.kind === 'none' ? undefined : readImportStatus(requested.reader);
  if (status?.state === STATE.LOST)
    return refusal(409, 'the store has restarted: run the command again, and it resumes where it stopped');
  if (status?.state === STATE.MALFORMED)
    return refusal(
      400,
      'the data has a record that this release cannot read; the log of the importing node names it',
    );
  const { held = 0, steps = 0, taken = at, skipped } = status ?? {};
  const state = status?.state === STATE.OK ? 'taken' : 'later';
  return ok<StateImported>({
    state,
    store: requested.store,
    held,
    steps,
    taken,
    skipped,
    rawBytesMax: RAW_PIECE_BYTES_MAX,
  });
}
