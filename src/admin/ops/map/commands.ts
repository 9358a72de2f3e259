import { z } from 'zod';
import { type Data, model, time } from '../../../common/base/data.js';
import type { Clock } from '../../../common/base/env.js';
import { CALL_KIND } from '../../../storage/kv/client/client.js';
import {
  encodeDelete,
  encodeGet,
  encodePut,
  MAP_VALUE_BYTES_MAX,
  type MapResponse,
  mapKey,
} from '../../../storage/kv/map/map-codec.js';
import { MapListing } from '../../../storage/kv/map/map-listing.js';
import { ok, type Response, refusal } from '../../control/response.js';
import { type CallEnd, call, type MapAccess } from '../storage/map-access.js';

/** Reads and changes the cluster's key-value map on behalf of an operator. */

const notDoneSchema = model('MapNotDone', { outcome: z.literal('not-done'), why: z.string() });
const version = { revision: z.int(), modifiedAtMs: time };

/** The revision of a change is null if its response was lost. A change whose outcome is `unknown` may still happen. */
export const outcomeSchema = z.union([
  model('MapDone', { outcome: z.literal('done'), revision: z.int().nullable() }),
  model('MapUnknown', { outcome: z.literal('unknown'), why: z.string() }),
  notDoneSchema,
]);
export type MapOutcome = Data<typeof outcomeSchema>;

export const foundSchema = z.union([
  model('MapFound', { outcome: z.literal('found'), ...version, value: z.string().describe('In Base64.') }),
  model('MapAbsent', { outcome: z.literal('absent') }),
  notDoneSchema,
]);
export type MapFound = Data<typeof foundSchema>;

const listedEntry = model('MapEntry', { key: z.string(), ...version, bytes: z.int() });
export const listedSchema = z.union([
  model('MapListed', { outcome: z.literal('listed'), entries: z.array(listedEntry), more: z.boolean() }),
  notDoneSchema,
]);
export type MapListed = Data<typeof listedSchema>;
export type MapListedEntry = Data<typeof listedEntry>;

export const LISTED_MAX = 10_000;
export const TIMEOUT_MS = 5_000;
export const TIMEOUT_MS_MAX = 10_000;
const READ_BACK_MS = 2_000;
const PAGES_MAX = 1_000;

type WallClock = Pick<Clock, 'wallMs'>;

interface KeyRequest {
  readonly key: string;
  readonly timeoutMs: number;
}

interface ChangeRequest extends KeyRequest {
  /** The revision that the key must have, or 0 if it must not exist. */
  readonly expected?: number | undefined;
}

interface ListRequest {
  readonly prefix: string;
  readonly after?: string | undefined;
  readonly entriesMax: number;
  readonly timeoutMs: number;
}

// -- Requests ------------------------------------------------------------------------------------------------

/** Stores a value, which is given in Base64. */
export async function put(
  access: MapAccess,
  { key, value, expected, timeoutMs }: ChangeRequest & { readonly value: string },
  clock: WallClock,
): Promise<Response<MapOutcome>> {
  const bytes = new Uint8Array(Buffer.from(value, 'base64'));
  if (bytes.length > MAP_VALUE_BYTES_MAX)
    return refusal(413, `a value has ${MAP_VALUE_BYTES_MAX} bytes at most, not ${bytes.length}`);
  const change = { key, value: bytes, nowMs: clock.wallMs(), expected };
  const end = await call(access, CALL_KIND.MUTATE, mapKey(change.key), encodePut(change), timeoutMs);
  if (!isResultLost(end)) return changed(end);
  // Only a full map refuses an unconditional put, so reading the key back can settle the outcome.
  return lostResult(expected === undefined && (await holds(access, change.key, bytes, timeoutMs)));
}

async function holds(access: MapAccess, key: string, value: Uint8Array, timeoutMs: number): Promise<boolean> {
  const end = await call(
    access,
    CALL_KIND.QUERY,
    mapKey(key),
    encodeGet(key),
    Math.min(timeoutMs, READ_BACK_MS),
  );
  return (
    end.kind === 'answer' && end.answer?.kind === 'found' && Buffer.compare(end.answer.value, value) === 0
  );
}

export async function remove(
  access: MapAccess,
  { key, expected, timeoutMs }: ChangeRequest,
  clock: WallClock,
): Promise<Response<MapOutcome>> {
  const change = { key, nowMs: clock.wallMs(), expected };
  const end = await call(access, CALL_KIND.MUTATE, mapKey(change.key), encodeDelete(change), timeoutMs);
  return isResultLost(end) ? lostResult(expected === undefined) : changed(end);
}

export async function get(access: MapAccess, { key, timeoutMs }: KeyRequest): Promise<Response<MapFound>> {
  const end = await call(access, CALL_KIND.QUERY, mapKey(key), encodeGet(key), timeoutMs);
  if (end.kind !== 'answer') return notDone(end.why);
  const { answer } = end;
  if (answer?.kind === 'absent') return ok<MapFound>({ outcome: 'absent' });
  if (answer?.kind !== 'found') return notDone(errorOf(answer));
  const { revision, modifiedAtMs, value } = answer;
  const found = { revision, modifiedAtMs, value: Buffer.from(value).toString('base64') };
  return ok<MapFound>({ outcome: 'found', ...found });
}

export async function list(
  access: MapAccess,
  { prefix, after, entriesMax, timeoutMs }: ListRequest,
): Promise<Response<MapListed>> {
  const listing = new MapListing({ prefix, entriesMax, ...(after !== undefined && { after }) });
  const entries: MapListedEntry[] = [];
  for (let pages = 0; !listing.isDone; pages++) {
    const end = await call(access, CALL_KIND.QUERY, listing.key, listing.request(), timeoutMs);
    if (end.kind !== 'answer') return notDone(end.why);
    const step = end.output === undefined ? undefined : listing.take(end.output);
    if (step?.kind !== 'page' || pages >= PAGES_MAX)
      return notDone(errorOf(step?.kind === 'failed' ? step.response : undefined));
    for (const { key, revision, modifiedAtMs, bytes } of step.entries)
      entries.push({ key, revision, modifiedAtMs, bytes });
  }
  return ok<MapListed>({ outcome: 'listed', entries, more: listing.more });
}

// -- Calls ---------------------------------------------------------------------------------------------------

const RESULT_LOST =
  'the range has processed the request, but its answer was lost, so it may have been refused: read the key to find out';

/** Returns whether the range has processed a change, which it may have refused, and the result is not known. */
function isResultLost(end: CallEnd): boolean {
  return end.kind === 'answer' && end.answer === undefined;
}

function notDone(why: string): Response<Data<typeof notDoneSchema>> {
  return ok({ outcome: 'not-done', why });
}

function lostResult(isDone: boolean): Response<MapOutcome> {
  return ok<MapOutcome>(
    isDone ? { outcome: 'done', revision: null } : { outcome: 'unknown', why: RESULT_LOST },
  );
}

function changed(end: CallEnd): Response<MapOutcome> {
  if (end.kind !== 'answer') return ok<MapOutcome>({ outcome: end.kind, why: end.why });
  const { answer } = end;
  if (answer?.kind === 'put' || answer?.kind === 'deleted')
    return ok<MapOutcome>({ outcome: 'done', revision: answer.revision });
  return notDone(errorOf(answer));
}

function errorOf(response: MapResponse | undefined): string {
  if (response?.kind === 'conflict')
    return response.revision === 0
      ? 'the key is not there'
      : `the key has revision ${response.revision} now, which is not the expected one`;
  if (response?.kind === 'full') return 'the map is full: delete something first';
  if (response?.kind === 'unsupported')
    return 'the store that has the key runs another version, which does not support this request';
  return 'the store that has the key sent an invalid answer; compare the versions of the nodes';
}
