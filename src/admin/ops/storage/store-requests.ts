import type { RpcResult } from '../../../cluster/rpc/failure.js';
import { ByteReader, NO_BYTES } from '../../../common/base/bytes.js';
import {
  encodeStateRequest,
  type ReadRequest,
  readStatePage,
  STATE,
  STATE_REQUEST,
} from '../../../common/contract/state.js';
import type { StoreStatuses } from '../../../storage/kv/balance/store-statuses.js';
import { contains } from '../../../storage/kv/kv.js';
import { type Refusal, refusal } from '../../control/response.js';
import { storeName } from './ranges.js';

/** Sends the requests of contract/state.ts to the stores of a group that can serve them. */

/** The stores of one group, as store/relay/relay.ts provides them. */
export interface Stores {
  readonly statuses: Pick<StoreStatuses, 'view'>;
  readonly ownStores: readonly number[];
  state(store: number, request: Uint8Array): Promise<RpcResult<Uint8Array>>;
}

type Refused = { readonly kind: 'refused'; readonly answer: Refusal };

type Requested =
  | { readonly kind: 'answer'; readonly store: number; readonly reader: ByteReader }
  /** The store is too busy. If `store` is 0, no store has the ranges. */
  | { readonly kind: 'none'; readonly store: number }
  | Refused;

/**
 * Sends a request to `store`. If that is undefined, it uses the first store that can serve the request. It tries the
 * `preferred` stores first, and then this node's own.
 */
export async function requestFromStores(
  kv: Stores,
  store: number | undefined,
  bytes: Uint8Array,
  preferred: readonly number[] = [],
): Promise<Requested> {
  const view = kv.statuses.view();
  const others = view.stores.filter(({ alive }) => alive).map(status => status.store);
  const all = store === undefined ? new Set([...preferred, ...kv.ownStores, ...others]) : [store];
  for (const one of all) {
    const result = await kv.state(one, bytes);
    if (result.kind === 'throttled' && store !== undefined) return { kind: 'none', store };
    const response = result.kind === 'ok' ? result.value : undefined;
    if (response !== undefined && response.length > 0) {
      if (response[0] !== STATE.ELSEWHERE)
        return { kind: 'answer', store: one, reader: new ByteReader(response) };
    } else if (store !== undefined) {
      const { name } = storeName(view, one);
      return { kind: 'refused', answer: refusal(504, `${name} does not answer any more (${result.kind})`) };
    }
  }
  return { kind: 'none', store: 0 };
}

// -- Exports -------------------------------------------------------------------------------------------------

/** A place in a service's stream of records: an open export of a store, or else the key at which the next begins. */
export interface ExportPosition {
  readonly store: number;
  /** The id of the open export, or 0. */
  readonly reader: number;
  /** The first key of that export. It is empty at the start. */
  readonly from: Uint8Array;
}

export const EXPORT_START: ExportPosition = { store: 0, reader: 0, from: NO_BYTES };

type Exported = Pick<ReadRequest, 'service' | 'leaving'>;

/** After `later` the caller pauses. `next` is undefined at the end of the stream. */
type ExportStep =
  | { readonly kind: 'page' | 'later'; readonly piece: Uint8Array; readonly next: ExportPosition | undefined }
  | Refused;

const LOST = 'the store has restarted, or the backup was idle for a minute: make the backup again';

/**
 * Reads the next piece of a stream. The stream follows the keys from store to store, so it holds each session once, and
 * in the same order wherever the ranges begin and end.
 */
export async function readExport(kv: Stores, what: Exported, position: ExportPosition): Promise<ExportStep> {
  const { store, reader, from } = position;
  const requested =
    reader === 0
      ? await openExport(kv, what, from)
      : await requestFromStores(
          kv,
          store || undefined,
          encodeStateRequest({ kind: STATE_REQUEST.READ, ...what, reader }),
        );
  if (requested.kind === 'refused') return requested;
  // A store may lose its replicas before the first page. The export then begins again at another one.
  if (requested.kind === 'none')
    return {
      kind: 'later',
      piece: NO_BYTES,
      next: requested.store === 0 ? { ...EXPORT_START, from } : position,
    };
  const page = readStatePage(requested.reader);
  if (page.state === STATE.LOST) return { kind: 'refused', answer: refusal(409, LOST) };
  const kind = page.state === STATE.OK ? 'page' : 'later';
  const next = page.isLast
    ? page.next && { ...EXPORT_START, from: page.next }
    : { store: requested.store, reader: page.reader, from };
  return { kind, piece: page.piece, next };
}

function openExport(kv: Stores, what: Exported, from: Uint8Array): Promise<Requested> {
  const { service, leaving } = what;
  const request = { kind: STATE_REQUEST.READ, ...what, reader: 0 };
  const isStart = from.length <= 1;
  const key = isStart ? Uint8Array.of(service, ...Buffer.from(leaving ? `${leaving.tenant}\0` : '')) : from;
  return requestFromStores(kv, undefined, encodeStateRequest({ ...request, from }), holdersOf(kv, key));
}

/** Returns the stores with a current replica of `key`: this node's own first, and then the leader. */
function holdersOf({ statuses, ownStores }: Stores, key: Uint8Array): number[] {
  const holders = statuses.view().stores.flatMap(({ store, alive, replicas }) => {
    const replica = replicas.find(({ boundary }) => contains(boundary, key));
    if (!alive || replica === undefined || replica.catchingUp) return [];
    return [{ store, rank: ownStores.includes(store) ? 0 : replica.leads ? 1 : 2 }];
  });
  return holders.sort((one, other) => one.rank - other.rank).map(({ store }) => store);
}
