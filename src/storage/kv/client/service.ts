import { bidiStream, type Codec, defineService, opaque, unary } from '../../../cluster/rpc/service.js';
import { ORDER_BYTES_MAX } from '../balance/order-codec.js';

/** An opaque request to one store: an order (kv/balance/order-codec.ts) or a piece of a state transfer. */
export interface StoreRequest {
  readonly store: number;
  /** The encoded request. An order has at most {@link ORDER_BYTES_MAX} bytes. */
  readonly order: Uint8Array;
}

/**
 * The deadline of a request to a store. A store starts or refuses an order within one turn, and does not await its
 * effect.
 */
export const STEER_MS = 5_000;
const STORE_BYTES = 8;

const storeRequest: Codec<StoreRequest> = {
  encode({ store, order }) {
    const bytes = Buffer.allocUnsafe(STORE_BYTES + order.length);
    bytes.writeDoubleLE(store);
    bytes.set(order, STORE_BYTES);
    return bytes;
  },
  decode(bytes) {
    if (bytes.length < STORE_BYTES) return undefined;
    const store = Buffer.from(bytes.buffer, bytes.byteOffset, STORE_BYTES).readDoubleLE();
    return Number.isSafeInteger(store) && store > 0
      ? { store, order: bytes.subarray(STORE_BYTES) }
      : undefined;
  },
};

/** The maximum size of one piece of a state transfer (contract/state.ts), including its envelope. */
const STATE_BYTES_MAX = 1024 * 1024;

/**
 * The RPC service through which other processes reach a store. Each store is a server whose id is {@link serverIdOf}.
 *
 * - `frames` carries frames from one store to another (replicated/frames.ts). Any frame may be lost.
 * - `calls` carries the attempts of one caller, which are answered in any order (attempt-codec.ts).
 * - `steer` carries an order. It is never retried automatically.
 * - `state` carries a piece of the cluster's data to or from a backup (contract/state.ts).
 */
export const kvService = defineService('kv', {
  frames: bidiStream({ request: opaque, response: opaque, balance: 'direct' }),
  calls: bidiStream({ request: opaque, response: opaque, balance: 'direct' }),
  steer: unary({
    request: storeRequest,
    response: opaque,
    balance: 'direct',
    key: ({ store }) => serverIdOf(store),
    messageBytesMax: ORDER_BYTES_MAX + STORE_BYTES,
    deadlineMs: STEER_MS,
  }),
  state: unary({
    request: storeRequest,
    response: opaque,
    balance: 'direct',
    key: ({ store }) => serverIdOf(store),
    messageBytesMax: STATE_BYTES_MAX,
    deadlineMs: STEER_MS,
  }),
});

export function serverIdOf(store: number): string {
  return store.toString(36);
}
