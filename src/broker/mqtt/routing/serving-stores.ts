import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { type EncodedSpans, readSpans, WHOLE_TENANT } from '../../../common/contract/spans.js';
import {
  compareKeys,
  copyOf,
  KIND_CLIENT,
  prefixEnd,
  rawText,
  SERVICE,
  tenantKey,
} from '../../../storage/kv/keys.js';
import { type Boundary, covers, onlyKey } from '../../../storage/kv/kv.js';
import { findAt } from '../../../storage/kv/propose/range-directory.js';
import type { StoreRoute } from '../message/source.js';
import type { Tenant } from '../message/tenant.js';

interface ServedSpan extends Boundary {
  readonly store: number;
}

/**
 * Chooses among the stores of this node that share the sessions of the default group. Each of them is a gateway to all
 * ranges, so an outdated choice is only slower. A request goes to the store that has reported its keys as served
 * (INBOX_SERVED), and otherwise to the thread's own gateway, `Tenant.store`.
 */
export class ServingStores {
  private readonly firstStore: number;
  /** The stores that have ever reported. */
  private readonly stores = new Set<number>();
  /** The served spans in key order. They may overlap while a range moves. */
  private served: readonly ServedSpan[] = [];
  /** True if every store that has reported serves some keys. */
  private isSpread = false;
  /** The store for each list of spans, or for each whole tenant. It is 0 if no single store serves them. */
  private known = new WeakMap<EncodedSpans | Tenant, number>();
  private readonly key = new ByteWriter(256);

  /** `firstStore` is the default group's first store, which holds the group's retained messages. */
  constructor(firstStore: number) {
    this.firstStore = firstStore;
  }

  /** Handles INBOX_SERVED. */
  onReport(store: number, body: ByteReader): void {
    const spans = readSpans(body).map(({ start, end }) => ({
      start: copyOf(start),
      end: copyOf(end),
      store,
    }));
    this.stores.add(store);
    this.replace(store, spans);
  }

  /** Drops the report of a store. */
  forget(store: number): void {
    if (this.stores.has(store)) this.replace(store, []);
  }

  private replace(store: number, spans: readonly ServedSpan[]): void {
    const others = this.served.filter(span => span.store !== store);
    this.served = [...others, ...spans].sort((one, other) => compareKeys(one.end, other.end));
    this.isSpread = new Set(this.served.map(span => span.store)).size === this.stores.size;
    this.known = new WeakMap();
  }

  /** Returns the stores that may have requests of the tenant. */
  allOf(tenant: Tenant): number[] {
    return this.isInGroup(tenant) ? [tenant.store, ...this.stores] : [tenant.store];
  }

  /** Returns false for a store from whose group the tenant has moved away. */
  isOfTenant(store: number, tenant: Tenant): boolean {
    return store === tenant.store || (this.isInGroup(tenant) && this.stores.has(store));
  }

  /**
   * Returns the store through which a client attaches its session. A connection keeps that store, so connections are
   * divided among the gateways until each store has ranges. The first store would otherwise serve a whole new fleet.
   */
  forClient(tenant: Tenant, clientId: string): number {
    if (!this.isSpread || !this.isInGroup(tenant)) return tenant.store;
    return this.serverOf(onlyKey(rawText(this.clientPrefix(tenant), clientId).view())) || tenant.store;
  }

  /** Returns the store for a source's next insert. A source without a route always uses the gateway. */
  forInsert(tenant: Tenant, route: StoreRoute | undefined, spans: EncodedSpans | null): number {
    if (route === undefined) return tenant.store;
    if (route.openInserts > 0 && this.isOfTenant(route.store, tenant)) return route.store;
    if (spans === null || this.served.length === 0 || !this.isInGroup(tenant)) return tenant.store;
    const name = spans === WHOLE_TENANT ? tenant : spans;
    let store = this.known.get(name);
    if (store === undefined) this.known.set(name, (store = this.serverOf(this.hullOf(tenant, spans))));
    return store || tenant.store;
  }

  private isInGroup({ retainStore }: Tenant): boolean {
    return retainStore === this.firstStore;
  }

  private clientPrefix({ name }: Tenant): ByteWriter {
    return tenantKey(this.key, SERVICE.SESSIONS, name, KIND_CLIENT);
  }

  /** Returns the smallest boundary that contains all spans. */
  private hullOf(tenant: Tenant, encoded: EncodedSpans): Boundary {
    const spans = readSpans(new ByteReader(encoded));
    if (spans.length > 0) return { start: spans[0]!.start, end: spans.at(-1)!.end };
    const start = this.clientPrefix(tenant).view();
    return { start, end: prefixEnd(start) };
  }

  /** Returns the store that serves all of `keys`, or 0. */
  private serverOf(keys: Boundary): number {
    const span = findAt(this.served, keys.start, one => one);
    return span !== undefined && covers(span, keys) ? span.store : 0;
  }
}
