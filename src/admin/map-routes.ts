import type { Clock } from '../base/env.js';
import { ASK, type CallSink } from '../kv/client/client.js';
import {
  decodeMapAnswer,
  encodeDelete,
  encodeGet,
  encodePut,
  MAP_VALUE_BYTES_MAX,
  type MapAnswer,
  mapKey,
  mapKeyFault,
  prefixFault,
} from '../kv/map/map-codec.js';
import { MapListing } from '../kv/map/map-listing.js';
import { type Answer, type Route, refusal } from './admin.js';

/** Serves the cluster's key-value map on the administration port. */

/** The outcome of a put or delete. `unknown` means that the change may have been applied, or may still be. */
export type MapOutcome =
  | { readonly outcome: 'done'; readonly revision: number | null }
  | { readonly outcome: 'not-done'; readonly why: string }
  | { readonly outcome: 'unknown'; readonly why: string };

export type MapFound =
  | {
      readonly outcome: 'found';
      readonly revision: number;
      readonly modifiedAtMs: number;
      /** The value in Base64. */
      readonly value: string;
    }
  | { readonly outcome: 'absent' }
  | { readonly outcome: 'not-done'; readonly why: string };

export type MapListed =
  | {
      readonly outcome: 'listed';
      readonly entries: readonly MapListedEntry[];
      /** True if more entries follow the last one. */
      readonly more: boolean;
    }
  | { readonly outcome: 'not-done'; readonly why: string };

export interface MapListedEntry {
  readonly key: string;
  readonly revision: number;
  readonly modifiedAtMs: number;
  readonly bytes: number;
}

export const LISTED_MAX = 10_000;
export const TIMEOUT_MS = 5_000;
export const TIMEOUT_MS_MAX = 10_000;
const PAGES_MAX = 1_000;
const NO_MAP =
  'the map is kept by a cluster, and this node is in none: start it with cluster.seeds, or cluster.enabled: true';

/** The client that sends calls to the ranges of the map. */
export interface MapAccess {
  /** Starts a call. Returns false if too many calls are in flight. */
  call(ask: number, key: Uint8Array, body: Uint8Array, timeoutMs: number, sink: CallSink): boolean;
}

interface Source {
  readonly access: MapAccess | undefined;
}

type WallClock = Pick<Clock, 'wallMs'>;

export function mapRoutes(kv: Source, clock: WallClock): readonly (readonly [string, Route])[] {
  const withAccess = (route: (access: MapAccess, body: Body) => Promise<Answer>): Route => {
    return body => {
      const { access } = kv;
      if (access === undefined) return refusal(409, NO_MAP);
      if (typeof body !== 'object' || body === null) return refusal(400, 'the body has to be an object');
      return route(access, body);
    };
  };
  return [
    ['POST /kv/map/get', withAccess(get)],
    ['POST /kv/map/put', withAccess((access, body) => put(access, body, clock))],
    ['POST /kv/map/delete', withAccess((access, body) => remove(access, body, clock))],
    ['POST /kv/map/list', withAccess(list)],
  ];
}

interface Body {
  readonly key?: unknown;
  readonly value?: unknown;
  readonly expected?: unknown;
  readonly timeoutMs?: unknown;
  readonly prefix?: unknown;
  readonly after?: unknown;
  readonly entriesMax?: unknown;
}

// -- Requests ------------------------------------------------------------------------------------------------

/**
 * Stores a value. The body is `{"key": TEXT, "value": BASE64}`, optionally with `"expected": REVISION`, where 0 means
 * that the key must not exist.
 */
async function put(access: MapAccess, body: Body, clock: WallClock): Promise<Answer> {
  const { key, value, expected, timeoutMs = TIMEOUT_MS } = body;
  const fault = keyFault(key) ?? expectedFault(expected) ?? timeoutFault(timeoutMs);
  if (fault !== undefined) return refusal(400, fault);
  if (typeof value !== 'string') return refusal(400, 'the value has to be Base64');
  const bytes = new Uint8Array(Buffer.from(value, 'base64'));
  if (bytes.length > MAP_VALUE_BYTES_MAX)
    return refusal(413, `a value has ${MAP_VALUE_BYTES_MAX} bytes at most, not ${bytes.length}`);
  const change = { key: key as string, value: bytes, nowMs: clock.wallMs(), ...only(expected) };
  return changed(await call(access, ASK.MUTATE, mapKey(change.key), encodePut(change), timeoutMs as number));
}

async function remove(access: MapAccess, body: Body, clock: WallClock): Promise<Answer> {
  const { key, expected, timeoutMs = TIMEOUT_MS } = body;
  const fault = keyFault(key) ?? expectedFault(expected) ?? timeoutFault(timeoutMs);
  if (fault !== undefined) return refusal(400, fault);
  const change = { key: key as string, nowMs: clock.wallMs(), ...only(expected) };
  return changed(
    await call(access, ASK.MUTATE, mapKey(change.key), encodeDelete(change), timeoutMs as number),
  );
}

async function get(access: MapAccess, { key, timeoutMs = TIMEOUT_MS }: Body): Promise<Answer> {
  const fault = keyFault(key) ?? timeoutFault(timeoutMs);
  if (fault !== undefined) return refusal(400, fault);
  const text = key as string;
  const end = await call(access, ASK.QUERY, mapKey(text), encodeGet(text), timeoutMs as number);
  if (end.kind !== 'answer') return ok<MapFound>({ outcome: 'not-done', why: end.why });
  const { answer } = end;
  if (answer?.kind === 'absent') return ok<MapFound>({ outcome: 'absent' });
  if (answer?.kind !== 'found') return ok<MapFound>({ outcome: 'not-done', why: faultOf(answer) });
  const { revision, modifiedAtMs, value } = answer;
  const found = { revision, modifiedAtMs, value: Buffer.from(value).toString('base64') };
  return ok<MapFound>({ outcome: 'found', ...found });
}

/** Lists keys. The body is `{"prefix": TEXT, "after": TEXT, "entriesMax": NUMBER}`, and every field is optional. */
async function list(access: MapAccess, body: Body): Promise<Answer> {
  const { prefix = '', after, entriesMax = LISTED_MAX, timeoutMs = TIMEOUT_MS } = body;
  const fault =
    (typeof prefix === 'string' ? prefixFault(prefix) : 'the prefix has to be a text') ??
    (after === undefined ? undefined : keyFault(after)) ??
    timeoutFault(timeoutMs);
  if (fault !== undefined) return refusal(400, fault);
  if (
    !Number.isSafeInteger(entriesMax) ||
    !((entriesMax as number) >= 1 && (entriesMax as number) <= LISTED_MAX)
  )
    return refusal(400, `entriesMax has to be a whole number from 1 to ${LISTED_MAX}`);
  const options = { prefix: prefix as string, entriesMax: entriesMax as number };
  const listing = new MapListing(after === undefined ? options : { ...options, after: after as string });
  const entries: MapListedEntry[] = [];
  for (let pages = 0; !listing.isDone; pages++) {
    const end = await call(access, ASK.QUERY, listing.key, listing.request(), timeoutMs as number);
    if (end.kind !== 'answer') return ok<MapListed>({ outcome: 'not-done', why: end.why });
    const step = end.output === undefined ? undefined : listing.take(end.output);
    if (step?.kind !== 'page' || pages >= PAGES_MAX)
      return ok<MapListed>({
        outcome: 'not-done',
        why: faultOf(step?.kind === 'failed' ? step.answer : undefined),
      });
    for (const { key, revision, modifiedAtMs, bytes } of step.entries)
      entries.push({ key, revision, modifiedAtMs, bytes });
  }
  return ok<MapListed>({ outcome: 'listed', entries, more: listing.more });
}

// -- Calls ---------------------------------------------------------------------------------------------------

export type CallEnd =
  /** `output` is undefined if an earlier attempt applied the command and its result was lost. */
  | {
      readonly kind: 'answer';
      readonly answer: MapAnswer | undefined;
      readonly output: Uint8Array | undefined;
    }
  | { readonly kind: 'not-done' | 'unknown'; readonly why: string };

/** Calls the range that has the key, and resolves to its answer or to a readable reason for the failure. */
export function call(
  access: MapAccess,
  ask: number,
  key: Uint8Array,
  body: Uint8Array,
  timeoutMs: number,
): Promise<CallEnd> {
  return new Promise(resolve => {
    const isTaken = access.call(ask, key, body, timeoutMs, {
      done: output => {
        // The output is copied, because the transport owns the buffer and listings keep views of it.
        const own = output === undefined ? undefined : new Uint8Array(output);
        resolve({ kind: 'answer', output: own, answer: own && decodeMapAnswer(own) });
      },
      notDone: reason => resolve({ kind: 'not-done', why: NOT_DONE[reason] }),
      unknown: () => resolve({ kind: 'unknown', why: UNKNOWN }),
    });
    if (!isTaken) resolve({ kind: 'not-done', why: 'this node has too many calls under way' });
  });
}

const NOT_DONE = {
  refused: 'the range refused the request',
  deadline:
    'no store that has the key answered in time; "shoalmq cluster doctor" says why (a new cluster needs about ten seconds to create its map)',
} as const;

const UNKNOWN =
  'the request was sent, but no answer came: it may have been applied, or may still be; ask again when "kv ranges" shows a leader';

function changed(end: CallEnd): Answer {
  if (end.kind !== 'answer') return ok<MapOutcome>({ outcome: end.kind, why: end.why });
  const { answer } = end;
  if (answer === undefined) return ok<MapOutcome>({ outcome: 'done', revision: null });
  if (answer.kind === 'put' || answer.kind === 'deleted')
    return ok<MapOutcome>({ outcome: 'done', revision: answer.revision });
  return ok<MapOutcome>({ outcome: 'not-done', why: faultOf(answer) });
}

function ok<T extends object>(body: T): Answer {
  return { status: 200, body };
}

function faultOf(answer: MapAnswer | undefined): string {
  if (answer?.kind === 'conflict')
    return answer.revision === 0
      ? 'the key is not there'
      : `the key has revision ${answer.revision} now, which is not the expected one`;
  if (answer?.kind === 'full') return 'the map is full: delete something first';
  if (answer?.kind === 'unsupported')
    return 'the store that has the key runs another version, which does not support this request';
  return 'the store that has the key sent an invalid answer; compare the versions of the nodes';
}

// -- Validation ----------------------------------------------------------------------------------------------

function keyFault(key: unknown): string | undefined {
  return typeof key === 'string' ? mapKeyFault(key) : 'the key has to be a text';
}

function expectedFault(expected: unknown): string | undefined {
  const isRevision = expected === undefined || (Number.isSafeInteger(expected) && (expected as number) >= 0);
  return isRevision
    ? undefined
    : 'the expected revision has to be a whole number, or 0 if the key must not exist';
}

function timeoutFault(timeoutMs: unknown): string | undefined {
  const isTime = typeof timeoutMs === 'number' && timeoutMs >= 1 && timeoutMs <= TIMEOUT_MS_MAX;
  return isTime ? undefined : `timeoutMs has to be a number from 1 to ${TIMEOUT_MS_MAX}`;
}

function only(expected: unknown): { readonly expected?: number } {
  return expected === undefined ? {} : { expected: expected as number };
}
