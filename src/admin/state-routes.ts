import { ByteReader, ByteWriter } from '../base/bytes.js';
import {
  encodeStateRequest,
  RECORD,
  readImportStatus,
  readStatePage,
  STATE,
  STATE_REQUEST,
  writeRecord,
} from '../contract/state.js';
import type { StoreStatuses } from '../kv/balance/store-statuses.js';
import { ASK } from '../kv/client/client.js';
import { SERVICE } from '../kv/keys.js';
import { MapListing } from '../kv/map/map-listing.js';
import type { RpcResult } from '../rpc/failure.js';
import { type Answer, type Route, refusal } from './admin.js';
import { call, type MapAccess } from './map-routes.js';
import { storeName } from './ranges.js';

/**
 * What the cluster keeps, for backups, and into it again: in pieces of a stream of records (contract/state.ts), each asked
 * for by a request of its own. `later` is answered by whoever has to be asked again in a moment.
 */

/** Of `POST /kv/state/read`. */
export interface StateRead {
  readonly state: 'page' | 'later';
  /** To be named in the next request, all three. */
  readonly store: number;
  readonly reader: number;
  readonly after: string;
  /** Base64. */
  readonly piece: string;
  readonly last: boolean;
}

/** Of `POST /kv/state/adopt`. */
export interface StateAdopted {
  readonly state: 'taken' | 'later';
  /** To be named in the next request. */
  readonly store: number;
  /** What the cluster has of the service. */
  readonly held: number;
  /** Records of the source that are the cluster's now. */
  readonly steps: number;
  /** Where the stream goes on. */
  readonly taken: number;
}

/** Bytes of a piece that a request can bring. */
export const PIECE_BYTES_MAX = 88 * 1024;

/** Stores that have the same ranges, as node/relay/relay.ts knows them. */
interface StateSource {
  readonly accounts: StoreStatuses;
  readonly ownStores: readonly number[];
  readonly access: MapAccess | undefined;
  state(store: number, ask: Uint8Array): Promise<RpcResult<Uint8Array>>;
}

const SERVICES: Readonly<Record<string, number>> = {
  sessions: SERVICE.SESSIONS,
  retained: SERVICE.RETAINED,
};
const READ_WORDS =
  'the body has to be {"service": "sessions", "retained" or "map"}, and what the last answer said';
const ADOPT_WORDS =
  'the body has to be {"service": "sessions" or "retained", "source": NUMBER, "at": NUMBER, "piece": BASE64}';
const MAP_MS = 5_000;

export function stateRoutes(kv: StateSource): readonly (readonly [string, Route])[] {
  return [
    ['POST /kv/state/read', body => read(kv, (body ?? {}) as Body)],
    ['POST /kv/state/adopt', body => adopt(kv, (body ?? {}) as Body)],
  ];
}

interface Body {
  readonly service?: unknown;
  readonly store?: unknown;
  readonly reader?: unknown;
  readonly after?: unknown;
  readonly source?: unknown;
  readonly at?: unknown;
  readonly piece?: unknown;
}

async function read(kv: StateSource, { service, store, reader = 0, after = '' }: Body): Promise<Answer> {
  if (service === 'map') return typeof after === 'string' ? readMap(kv, after) : refusal(400, READ_WORDS);
  const known = SERVICES[String(service)];
  if (known === undefined || !isNumber(reader) || !isStore(store)) return refusal(400, READ_WORDS);
  const asked = await askStores(kv, store, encodeStateRequest({ kind: STATE_REQUEST.READ, service: known, reader }));
  if (asked.kind === 'refused') return asked.answer;
  const page = asked.kind === 'none' ? undefined : readStatePage(asked.reader);
  if (page?.state === STATE.LOST)
    return refusal(
      409,
      'the store began anew meanwhile, or nobody asked it for a minute: make the backup again',
    );
  return told<StateRead>({
    state: page?.state === STATE.OK ? 'page' : 'later',
    store: asked.store,
    reader: page?.reader ?? 0,
    after: '',
    piece: Buffer.from(page?.piece ?? []).toString('base64'),
    last: page?.isLast === true,
  });
}

/** A page of the map; a node that is in no cluster has none. */
async function readMap({ access }: StateSource, after: string): Promise<Answer> {
  const end = { state: 'page' as const, store: 0, reader: 0, after: '', piece: '', last: true };
  if (access === undefined) return told<StateRead>(end);
  const listing = new MapListing({ withValues: true, ...(after === '' ? {} : { after }) });
  const piece = new ByteWriter();
  // A range may have nothing, while the next one has.
  while (!listing.isDone && piece.length === 0) {
    const answer = await call(access, ASK.QUERY, listing.key, listing.request(), MAP_MS);
    if (answer.kind !== 'answer') return refusal(504, `the map cannot be read: ${answer.why}`);
    const step = answer.output === undefined ? undefined : listing.take(answer.output);
    if (step?.kind !== 'page') return refusal(504, 'the map cannot be read: its answer makes no sense');
    for (const { key, value } of step.entries)
      writeRecord(piece, { kind: RECORD.ENTRY, body: new ByteWriter().text(key).blob(value!).view() });
    end.after = step.last ?? after;
  }
  return told<StateRead>({ ...end, piece: piece.view().toString('base64'), last: listing.isDone });
}

async function adopt(kv: StateSource, { service, store, source, at = 0, piece = '' }: Body): Promise<Answer> {
  const known = SERVICES[String(service)];
  const isWhole = known !== undefined && isNumber(source) && isNumber(at) && typeof piece === 'string';
  if (!isWhole || !isStore(store)) return refusal(400, ADOPT_WORDS);
  const given = { kind: STATE_REQUEST.IMPORT, service: known, source, at, piece: Buffer.from(piece, 'base64') };
  const asked = await askStores(kv, store, encodeStateRequest(given));
  if (asked.kind === 'refused') return asked.answer;
  const adopting = asked.kind === 'none' ? undefined : readImportStatus(asked.reader);
  if (adopting?.state === STATE.LOST)
    return refusal(409, 'the store began anew meanwhile: run the command again, it goes on where it was');
  if (adopting?.state === STATE.MALFORMED)
    return refusal(400, 'that is no record that this release knows; nothing of it was taken in');
  const { held = 0, steps = 0, taken = at } = adopting ?? {};
  const state = adopting?.state === STATE.OK ? 'taken' : 'later';
  return told<StateAdopted>({ state, store: asked.store, held, steps, taken });
}

export type Stores = Omit<StateSource, 'access'>;

type Asked =
  | { readonly kind: 'answer'; readonly store: number; readonly reader: ByteReader }
  /** Nobody has all of it, or has time. */
  | { readonly kind: 'none'; readonly store: number }
  | { readonly kind: 'refused'; readonly answer: Answer };

/** The store that was asked before, or the first that has all of the service, this node's own before others. */
export async function askStores(kv: Stores, store: number | undefined, bytes: Uint8Array): Promise<Asked> {
  const picture = kv.accounts.view();
  const others = picture.stores.filter(({ alive }) => alive).map(account => account.store);
  const all = store === undefined ? new Set([...kv.ownStores, ...others]) : [store];
  for (const one of all) {
    const result = await kv.state(one, bytes);
    if (result.kind === 'throttled' && store !== undefined) return { kind: 'none', store };
    const answer = result.kind === 'ok' ? result.value : undefined;
    if (answer !== undefined && answer.length > 0) {
      if (answer[0] !== STATE.ELSEWHERE)
        return { kind: 'answer', store: one, reader: new ByteReader(answer) };
    } else if (store !== undefined) {
      const { name } = storeName(picture, one);
      return { kind: 'refused', answer: refusal(504, `${name} does not answer any more (${result.kind})`) };
    }
  }
  return { kind: 'none', store: 0 };
}

function isNumber(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}

function isStore(value: unknown): value is number | undefined {
  return value === undefined || (isNumber(value) && value > 0);
}

function told<T extends object>(body: T): Answer {
  return { status: 200, body };
}
