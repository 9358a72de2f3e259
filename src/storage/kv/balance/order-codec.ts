import { jsonObjectOf } from '../../../common/base/json.js';
import { BOUNDARY_BYTES_MAX } from './status-codec.js';

/**
 * An order from an operator or a stopping node to one store. An order for a range goes to the range's leader, except
 * that `recover` goes to the surviving store. Both ends ignore unknown fields, so that releases can be mixed.
 */
export type Order =
  | { readonly kind: 'transfer'; readonly range: number; readonly to: number }
  /** Splits the range so that `key` starts the upper half. Without a key, the coprocessor chooses one. */
  | { readonly kind: 'split'; readonly range: number; readonly key: Uint8Array | undefined }
  /** Merges the range with its upper neighbour. */
  | { readonly kind: 'merge'; readonly range: number }
  | { readonly kind: 'move'; readonly range: number; readonly from: number; readonly to: number }
  /**
   * Makes this replica the only member, and loses writes that only others have. `forced` overrides the safety checks.
   */
  | { readonly kind: 'recover'; readonly range: number; readonly forced: boolean }
  /** Creates an empty range in place of keys that have lost all their replicas. Any store of the service takes it. */
  | { readonly kind: 'recreate'; readonly start: Uint8Array; readonly end: Uint8Array }
  /** Asks which tenants have data in this store's replica. */
  | { readonly kind: 'tenants'; readonly range: number }
  /**
   * Makes a stopping store give up leadership and accept no ranges. The sender repeats it until the response is `done`.
   */
  | { readonly kind: 'stopping' }
  /**
   * Starts or cancels an operator's drain. With `for-good` the node will not return, so it gives up its votes.
   * Leadership is transferred at once, and the sender repeats the order until the response is `done`. The balancers move
   * the replicas.
   */
  | { readonly kind: 'drain'; readonly wanted: DrainMode }
  /** Pauses the optimising balancers for {@link STAND_BACK_MS} while an operator moves ranges by hand. */
  | { readonly kind: 'stand-back' }
  /** Asks for the state of this store's balancers. */
  | { readonly kind: 'balancers' };

export const DRAIN_MODES = ['no', 'yes', 'for-good'] as const;
export type DrainMode = (typeof DRAIN_MODES)[number];

/** An order for one range. */
export type RangeOrder = Extract<
  Order,
  { readonly kind: 'transfer' | 'split' | 'merge' | 'move' | 'recover' }
>;

/** The optimising balancers pause for this long, which gives an operator time to type the next order. */
export const STAND_BACK_MS = 60_000;

export type OrderResponse =
  | { readonly kind: 'done' }
  /** The order has been started, and the cluster view will show its result. */
  | { readonly kind: 'begun' }
  /** `why` explains the refusal to the operator. `leader` is the store to ask instead, or 0. */
  | { readonly kind: 'refused'; readonly why: string; readonly leader: number }
  | { readonly kind: 'balancers'; readonly balancers: readonly BalancerReport[] }
  /** `more` is the number of tenants beyond {@link TENANTS_MAX}. */
  | { readonly kind: 'tenants'; readonly tenants: readonly TenantCount[]; readonly more: number };

export interface TenantCount {
  readonly name: string;
  /** The number of the tenant's sessions or retained messages. */
  readonly count: number;
}

export function refused(reason: string): OrderResponse {
  return { kind: 'refused', why: reason, leader: 0 };
}

export interface BalancerReport {
  readonly name: string;
  readonly running: boolean;
  /**
   * `commands` counts the commands issued since the store started, and `failures` those that were refused or failed.
   */
  readonly commands: number;
  readonly failures: number;
  /** A description of the last command, or an empty string if there was none. */
  readonly last: string;
  /** The milliseconds since the last command, or 0 if there was none. */
  readonly lastAgoMs: number;
  /** The milliseconds for which the balancer still backs off after failures. */
  readonly restsMs: number;
}

/** The maximum size of an encoded order or answer. */
export const ORDER_BYTES_MAX = 16_384;
const REASON_LENGTH_MAX = 1_000;
const BALANCERS_MAX = 64;
export const TENANTS_MAX = 20;

/** Nodes of all releases know these two orders by other names. */
const WIRE_KINDS = { stopping: 'drain', drain: 'empty' } as const;

/** Encodes an order into a new buffer. */
export function encodeOrder(order: Order): Uint8Array {
  if (order.kind === 'recreate')
    return bytesOf({ ...order, start: hexOf(order.start), end: hexOf(order.end) });
  const key = order.kind === 'split' && order.key !== undefined ? hexOf(order.key) : null;
  const kind = order.kind === 'stopping' || order.kind === 'drain' ? WIRE_KINDS[order.kind] : order.kind;
  return bytesOf({ ...order, kind, key });
}

/** Decodes an order. It returns undefined for malformed or unknown orders, and never throws. */
export function decodeOrder(bytes: Uint8Array): Order | undefined {
  const found = objectOf(bytes);
  const { kind, range, to, from, key, forced, wanted, start, end } = found ?? {};
  switch (kind) {
    case WIRE_KINDS.stopping:
      return { kind: 'stopping' };
    case 'stand-back':
    case 'balancers':
      return { kind };
    case WIRE_KINDS.drain: {
      const mode = DRAIN_MODES.find(word => word === wanted);
      return mode === undefined ? undefined : { kind: 'drain', wanted: mode };
    }
    case 'recreate':
      return isHex(start) && isHex(end) && start < end
        ? { kind, start: keyOf(start), end: keyOf(end) }
        : undefined;
    case 'tenants':
    case 'merge':
      return isId(range) ? { kind, range } : undefined;
    case 'transfer':
      return isId(range) && isId(to) ? { kind, range, to } : undefined;
    case 'move':
      return isId(range) && isId(to) && isId(from) ? { kind, range, from, to } : undefined;
    case 'recover':
      return isId(range) && typeof forced === 'boolean' ? { kind, range, forced } : undefined;
    case 'split':
      if (!isId(range)) return undefined;
      if (key === null) return { kind, range, key: undefined };
      return isHex(key) ? { kind, range, key: keyOf(key) } : undefined;
    default:
      return undefined;
  }
}

/** Encodes a response into a new buffer. */
export function encodeResponse(response: OrderResponse): Uint8Array {
  return bytesOf(response);
}

/** Decodes a response. It returns undefined for malformed input, and never throws. */
export function decodeResponse(bytes: Uint8Array): OrderResponse | undefined {
  const found = objectOf(bytes);
  const { kind, why: reason, leader, balancers, tenants, more } = found ?? {};
  if (kind === 'done' || kind === 'begun') return { kind };
  if (kind === 'refused' && typeof reason === 'string' && reason.length <= REASON_LENGTH_MAX)
    return { kind, why: reason, leader: isId(leader) ? leader : 0 };
  if (kind === 'tenants' && Array.isArray(tenants) && tenants.every(isTenantCount) && isCount(more))
    return { kind, tenants, more };
  if (kind !== 'balancers' || !Array.isArray(balancers) || balancers.length > BALANCERS_MAX) return undefined;
  return balancers.every(isReport) ? { kind, balancers } : undefined;
}

function isReport(value: unknown): value is BalancerReport {
  if (typeof value !== 'object' || value === null) return false;
  const { name, running, commands, failures, last, lastAgoMs, restsMs } = value as Record<string, unknown>;
  return (
    [name, last].every(text => typeof text === 'string' && text.length <= REASON_LENGTH_MAX) &&
    typeof running === 'boolean' &&
    [commands, failures, lastAgoMs, restsMs].every(
      figure => Number.isFinite(figure) && (figure as number) >= 0,
    )
  );
}

function isTenantCount(value: Partial<TenantCount> | null): value is TenantCount {
  return typeof value?.name === 'string' && isCount(value.count);
}

function isCount(value: unknown): value is number {
  return value === 0 || isId(value);
}

function hexOf(key: Uint8Array): string {
  return Buffer.from(key).toString('hex');
}

function keyOf(hex: string): Uint8Array {
  return new Uint8Array(Buffer.from(hex, 'hex'));
}

function bytesOf(value: object): Uint8Array {
  return new Uint8Array(Buffer.from(JSON.stringify(value)));
}

function objectOf(bytes: Uint8Array): Record<string, unknown> | undefined {
  return bytes.length > ORDER_BYTES_MAX ? undefined : jsonObjectOf(Buffer.from(bytes).toString());
}

function isId(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) > 0;
}

function isHex(value: unknown): value is string {
  return (
    typeof value === 'string' && value.length <= BOUNDARY_BYTES_MAX * 2 && /^(?:[0-9a-f]{2})+$/.test(value)
  );
}
