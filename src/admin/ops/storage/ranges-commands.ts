import { z } from 'zod';
import type { RpcResult } from '../../../cluster/rpc/failure.js';
import { type Data, model, texts } from '../../../common/base/data.js';
import type { Clock } from '../../../common/base/env.js';
import { BALANCERS } from '../../../storage/kv/balance/balancer-loop.js';
import {
  type ClusterView,
  lagAt,
  leadersOf,
  type StoreStatus,
  serviceOf,
  statusOf,
} from '../../../storage/kv/balance/cluster-view.js';
import {
  decodeResponse,
  encodeOrder,
  type OrderResponse,
  type RangeOrder,
} from '../../../storage/kv/balance/order-codec.js';
import { changedRules, DEFAULT_RULES, type Rules } from '../../../storage/kv/balance/rules.js';
import {
  encodeOverrides,
  RULES_KEY,
  type RuleOverrides,
  rulesOf,
} from '../../../storage/kv/balance/rules-entry.js';
import { BOUNDARY_BYTES_MAX } from '../../../storage/kv/balance/status-codec.js';
import type { Publication, StoreStatuses } from '../../../storage/kv/balance/store-statuses.js';
import { clean } from '../../control/finding.js';
import { type Refusal, type Response, refusal } from '../../control/response.js';
import type { MapAccess } from './map-access.js';
import { keyOf, namedRange, namedStore, type StoreName, storeName } from './ranges.js';

/** The interface through which the commands reach the replicated storage. store/relay/relay.ts implements it. */
export interface KvSource {
  readonly statuses: StoreStatuses;
  /** The ids of this node's stores. */
  readonly ownStores: readonly number[];
  /** The services of which this node has ever seen a range with data. */
  readonly bootstrappedServices: ReadonlySet<number>;
  /** The client for calls to the map, or undefined without a cluster. */
  readonly access: MapAccess | undefined;
  steer(store: number, order: Uint8Array): Promise<RpcResult<Uint8Array>>;
  /** Sends a store a request to read or import stored state (contract/state.ts). */
  state(store: number, request: Uint8Array): Promise<RpcResult<Uint8Array>>;
  publish(changes: readonly Publication[]): void;
  readonly saveRules?: (() => Promise<void>) | undefined;
}

const balancerRow = model('Balancer', {
  name: z.string(),
  running: z.boolean(),
  commands: z.int().describe('The commands that it has issued on all stores since they started.'),
  failures: z.int(),
  last: z.array(model('BalancerCommand', { store: z.string(), command: z.string(), agoMs: z.number() })),
  resting: texts.describe('The stores on which it is backing off after failures.'),
});
export type BalancerRow = Data<typeof balancerRow>;

export const balancersSchema = model('Balancers', {
  balancers: z.array(balancerRow),
  silent: texts.describe('The stores that did not answer.'),
});
export type BalancersReport = Data<typeof balancersSchema>;

const ruleRow = model('BalancerRule', { name: z.string(), value: z.number(), initial: z.number() });
export const rulesSchema = model('BalancerRules', { rules: z.array(ruleRow) });
export type RulesReport = Data<typeof rulesSchema>;

export const overridesSchema = model('BalancerOverrides', { ...rulesSchema.shape, stopped: texts });
export type OverridesReport = Data<typeof overridesSchema>;

export const orderSchema = model('OrderState', {
  state: z.enum(['done', 'begun']).describe('"begun" means that the change goes on.'),
});
export type OrderReport = Data<typeof orderSchema>;

/** The longest time that a command waits for an order to take effect. */
const ORDER_WAIT_MS = 8_000;
const POLL_MS = 50;
/** The time that each store has to report on its balancers. */
const BALANCERS_TIMEOUT_MS = 3_000;
const PAUSE_TIMEOUT_MS = 500;

/** The timers that commands use (timers.ts). Tests replace them with fake ones. */
export interface Timers {
  sleep(ms: number): Promise<void>;
  /** Resolves to the promise's value, or to undefined after `timeoutMs`. */
  inTime<T>(promise: Promise<T>, timeoutMs: number): Promise<T | undefined>;
}

export interface KvContext {
  readonly kv: KvSource;
  readonly clock: Pick<Clock, 'monotonicMs' | 'wallMs'>;
  readonly timers: Timers;
}

// -- Orders --------------------------------------------------------------------------------------------------

/** A parsed order with the store that gets it first. */
type ParsedOrder = { readonly order: RangeOrder; readonly store: number };

/** An order as the operator gives it, with names instead of ids. */
export interface OrderRequest {
  readonly kind: RangeOrder['kind'];
  readonly range: string;
  /** The target of a transfer, the source and target of a move, or the survivor of a recovery. */
  readonly stores: readonly string[];
  readonly key?: string | undefined;
  readonly forced?: boolean;
}

export async function order(context: KvContext, request: OrderRequest): Promise<Response<OrderReport>> {
  const { kv, timers } = context;
  const view = kv.statuses.view();
  const wanted = parseOrder(view, request);
  if ('status' in wanted) return wanted;
  const isSeen = watch(view, wanted.order, wanted.store);
  await pauseBalancers(kv, view, timers);
  const response = await sendOrder(kv, wanted.order, wanted.store);
  if (typeof response === 'string') return refusal(504, response);
  if (response.kind === 'refused') return refusal(409, response.why);
  return { status: 200, body: await awaitEffect(context, isSeen) };
}

/** Waits until the cluster view shows the effect of an order, for {@link ORDER_WAIT_MS} at most. */
export async function awaitEffect(
  { kv, clock, timers }: KvContext,
  isSeen: (view: ClusterView) => boolean,
): Promise<OrderReport> {
  const endMs = clock.monotonicMs() + ORDER_WAIT_MS;
  let seen = isSeen(kv.statuses.view());
  while (!seen && clock.monotonicMs() < endMs) {
    await timers.sleep(POLL_MS);
    seen = isSeen(kv.statuses.view());
  }
  return { state: seen ? 'done' : 'begun' };
}

/** Asks all balancers not to undo the next order. A store that misses the request may still undo it. */
async function pauseBalancers(kv: KvSource, { stores }: ClusterView, timers: Timers): Promise<void> {
  const bytes = encodeOrder({ kind: 'stand-back' });
  const running = stores.filter(({ alive, services }) => alive && services.length > 0);
  await timers.inTime(Promise.all(running.map(({ store }) => kv.steer(store, bytes))), PAUSE_TIMEOUT_MS);
}

/**
 * Sends an order to the leader, and follows one redirect to a new leader. Returns an error message if no usable response
 * came.
 */
async function sendOrder(kv: KvSource, wanted: RangeOrder, store: number): Promise<OrderResponse | string> {
  const bytes = encodeOrder(wanted);
  const first = await request(kv, store, bytes);
  if (typeof first === 'string' || first.kind !== 'refused') return first;
  const isElsewhere = first.leader !== 0 && first.leader !== store && wanted.kind !== 'recover';
  return isElsewhere ? request(kv, first.leader, bytes) : first;
}

/** Sends an encoded order to a store. Returns an error message if no usable response came. */
export async function request(
  kv: KvSource,
  store: number,
  bytes: Uint8Array,
): Promise<OrderResponse | string> {
  const { name } = storeName(kv.statuses.view(), store);
  const result = await kv.steer(store, bytes);
  if (result.kind !== 'ok')
    return `${name} did not answer (${result.kind}); look at "kv ranges" before you try again`;
  return (
    decodeResponse(result.value) ??
    `${name} gave an answer that this node does not know: compare their versions`
  );
}

function parseOrder(view: ClusterView, request: OrderRequest): ParsedOrder | Refusal {
  const { kind, range: rangeText, key, forced } = request;
  const found = namedRange(view, shown(rangeText));
  if (found.kind === 'unknown') return refusal(404, found.why);
  const { value: replica } = found;
  const { range } = replica;
  const stores: StoreStatus[] = [];
  for (const [at, words] of request.stores.entries()) {
    // Only the source of a move may be a lost store.
    const named = namedStore(view, shown(words), kind === 'move' && at === 0 ? undefined : 'alive');
    if (named.kind === 'unknown') return refusal(404, named.why);
    stores.push(named.value);
  }
  const [one, other] = stores.map(({ store }) => store);
  if (kind === 'recover') {
    if (!stores[0]!.alive) return refusal(409, `${stores[0]!.name} is lost, so it cannot recover the range`);
    return { order: { kind, range, forced: forced === true }, store: one! };
  }
  const leader = leadersOf(view).of(range)?.status.store;
  if (leader === undefined) {
    const reason = `range ${rangeText} has no leader now, so it cannot be changed; "kv ranges" shows which of its stores are alive`;
    return refusal(409, reason);
  }
  const toLeader = (wanted: RangeOrder): ParsedOrder => ({ order: wanted, store: leader });
  if (kind === 'transfer') return toLeader({ kind, range, to: one! });
  if (kind === 'move') return toLeader({ kind, range, from: one!, to: other! });
  if (kind === 'merge') return toLeader({ kind, range });
  if (key === undefined) return toLeader({ kind, range, key: undefined });
  const at = keyOf(serviceOf(replica), key);
  return at.length > BOUNDARY_BYTES_MAX
    ? refusal(400, `a key has ${BOUNDARY_BYTES_MAX} bytes at most`)
    : toLeader({ kind, range, key: at });
}

/** Returns a predicate that tells from a later cluster view whether the order has taken effect. */
function watch(before: ClusterView, wanted: RangeOrder, store: number): (now: ClusterView) => boolean {
  const leadership = (view: ClusterView, range: number) => leadersOf(view).of(range);
  const epoch = leadership(before, wanted.range)?.replica.epoch ?? 0;
  return now => {
    const found = leadership(now, wanted.range);
    if (found === undefined) return false;
    const { status: account, replica } = found;
    const holds = (id: number) => replica.members.some(member => member.store === id);
    switch (wanted.kind) {
      case 'transfer':
        return account.store === wanted.to;
      case 'split':
      case 'merge':
        return replica.epoch > epoch && !replica.changing;
      case 'move':
        return (
          holds(wanted.to) &&
          !holds(wanted.from) &&
          !replica.changing &&
          !lagAt(statusOf(now, wanted.to), wanted.range)
        );
      case 'recover':
        return account.store === store && replica.members.length === 1 && !replica.changing;
    }
  };
}

/** Sanitizes and shortens user input, which an error message may repeat. */
export function shown(words: string): string {
  return clean(words).slice(0, 100);
}

// -- Stores that are gone for good ---------------------------------------------------------------------------

export function forget(kv: KvSource, words: string): Response<{ readonly forgotten: StoreName }> {
  const view = kv.statuses.view();
  const named = namedStore(view, shown(words), 'lost');
  if (named.kind === 'unknown') return refusal(404, named.why);
  const { store, alive } = named.value;
  if (alive) return refusal(409, `${shown(words)} is alive; only a store that is lost can be forgotten`);
  const changes = kv.statuses.deletionsFor(store);
  kv.publish(changes);
  return { status: 200, body: { forgotten: storeName(view, store) } };
}

// -- Balancers and rules -------------------------------------------------------------------------------------

export async function balancersReport({ kv, timers }: KvContext): Promise<BalancersReport> {
  const view = kv.statuses.view();
  const stores = view.stores.filter(({ alive, services }) => alive && services.length > 0);
  const bytes = encodeOrder({ kind: 'balancers' });
  const responses = await Promise.all(
    stores.map(async ({ store }) => {
      const response = await timers.inTime(request(kv, store, bytes), BALANCERS_TIMEOUT_MS);
      const { name } = storeName(view, store);
      const hasReported = typeof response === 'object' && response.kind === 'balancers';
      return { name, reported: hasReported ? response.balancers : undefined };
    }),
  );
  const { stopped } = kv.statuses.overrides;
  const balancers = BALANCERS.map(({ name }): BalancerRow => {
    const rows = responses.flatMap(({ name: store, reported }) =>
      (reported ?? []).filter(row => row.name === name).map(row => ({ ...row, store })),
    );
    return {
      name,
      running: !stopped.includes(name),
      commands: rows.reduce((sum, { commands }) => sum + commands, 0),
      failures: rows.reduce((sum, { failures }) => sum + failures, 0),
      last: rows
        .filter(({ last }) => last !== '')
        .map(({ store, last, lastAgoMs }) => ({ store, command: last, agoMs: lastAgoMs }))
        .sort((one, other) => one.agoMs - other.agoMs),
      resting: rows.filter(({ restsMs }) => restsMs > 0).map(({ store }) => store),
    };
  });
  return {
    balancers,
    silent: responses.filter(({ reported }) => reported === undefined).map(({ name }) => name),
  };
}

export async function setBalancer(
  context: KvContext,
  name: string,
  running: boolean,
): Promise<Response<OverridesReport>> {
  const { kv } = context;
  const names = BALANCERS.map(balancer => balancer.name);
  if (!names.includes(name))
    return refusal(404, `no balancer is called ${shown(name)}; there are ${names.join(', ')}`);
  const { changes, stopped } = kv.statuses.overrides;
  const others = stopped.filter(other => other !== name);
  return publishOverrides(context, { changes, stopped: running ? others : [...others, name].sort() });
}

export function rulesReport(overrides: RuleOverrides): RulesReport {
  const values = rulesOf(overrides);
  const names = Object.keys(DEFAULT_RULES) as (keyof Rules)[];
  return { rules: names.map(name => ({ name, value: values[name], initial: DEFAULT_RULES[name] })) };
}

export async function setRules(
  context: KvContext,
  set: Readonly<Record<string, number>>,
  unset: readonly string[],
): Promise<Response<OverridesReport>> {
  const { kv } = context;
  const { changes, stopped } = kv.statuses.overrides;
  const wanted: Record<string, unknown> = { ...changes, ...set };
  for (const name of unset) {
    if (!Object.hasOwn(DEFAULT_RULES, name)) {
      const all = Object.keys(DEFAULT_RULES).join(', ');
      return refusal(404, `no rule is called ${shown(name)}; there are ${all}`);
    }
    delete wanted[name];
  }
  const rules = changedRules(DEFAULT_RULES, wanted);
  if (typeof rules === 'string') return refusal(400, clean(rules).slice(0, 1_000));
  const different = Object.entries(rules).filter(
    ([name, value]) => DEFAULT_RULES[name as keyof Rules] !== value,
  );
  return publishOverrides(context, { changes: Object.fromEntries(different), stopped });
}

/** The change is on this node's disk before the operator gets the response. */
async function publishOverrides(
  { kv, clock }: KvContext,
  changed: Omit<RuleOverrides, 'atMs'>,
): Promise<Response<OverridesReport>> {
  const atMs = Math.max(Math.round(clock.wallMs()), kv.statuses.overrides.atMs + 1);
  const overrides = { ...changed, atMs };
  kv.publish([{ key: RULES_KEY, bytes: encodeOverrides(overrides) }]);
  await kv.saveRules?.();
  return { status: 200, body: { ...rulesReport(overrides), stopped: overrides.stopped } };
}
