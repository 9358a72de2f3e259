import type { ByteReader } from '../base/bytes.js';
import { readChanges, WANTS } from '../contract/interest.js';
import { PLACEMENT_FILTER } from '../contract/placement.js';
import { type HostRoute, STORE_HOST, STORED_PART } from '../contract/routes.js';
import type { HashKeys } from '../topic/hash.js';
import { HostFilters } from './host-filters.js';

const STORE = { number: STORE_HOST, name: '' };

/** The filters that one store thread has reported. */
interface StoreFilters {
  filters: HostFilters;
  /**
   * The previous filter set, which is matched until `filters` is complete. A shared group gets only the messages that
   * are known to match it.
   */
  previous?: HostFilters | undefined;
  /** True once the store has reported all its filters. */
  isComplete: boolean;
  /** For each tenant that has been moved, whether this store serves it. */
  readonly serves: Map<string, boolean>;
}

/** Holds the filters of the cluster's stored sessions, as this node's store threads report them. */
export class StoredSubscriptions {
  private readonly keys: HashKeys;
  private readonly byStore: ReadonlyMap<number, StoreFilters>;

  /** `stores` are the mesh peers of the store threads. */
  constructor(keys: HashKeys, stores: readonly number[]) {
    this.keys = keys;
    this.byStore = new Map(
      stores.map(peer => [peer, { filters: new HostFilters(keys), isComplete: false, serves: new Map() }]),
    );
  }

  /** Applies ROUTES_STORED. Returns the changed filters by tenant, or undefined if any topic may be affected. */
  take(store: number, body: ByteReader): Map<string, string[]> | undefined {
    const reported = this.byStore.get(store)!;
    const part = body.u8();
    const isFirst = (part & STORED_PART.FIRST) !== 0;
    if (isFirst) {
      reported.previous ??= reported.filters;
      reported.filters = new HostFilters(this.keys);
      reported.isComplete = false;
      reported.serves.clear();
    }
    const changed = new Map<string, string[]>();
    let isMoved = false;
    readChanges(body, (tenant, want) => {
      if (want.filter === PLACEMENT_FILTER) {
        reported.serves.set(tenant, want.wants !== 0);
        isMoved = true;
        return;
      }
      if (!reported.filters.put(tenant, want)) return;
      const filters = changed.get(tenant);
      if (filters === undefined) changed.set(tenant, [want.filter]);
      else filters.push(want.filter);
    });
    const completes = (part & STORED_PART.COMPLETE) !== 0 && !reported.isComplete;
    if (completes) Object.assign(reported, { isComplete: true, previous: undefined });
    return isFirst || completes || isMoved ? undefined : changed;
  }

  /**
   * Marks a dead store's filters as incomplete until its replacement reports them. Returns false if the peer is no
   * store.
   */
  lost(store: number): boolean {
    const reported = this.byStore.get(store);
    if (reported !== undefined) reported.isComplete = false;
    return reported !== undefined;
  }

  /**
   * Returns whether a tenant has left one store and not fully arrived in the next, so that its subscriptions are
   * unknown.
   */
  private isBeingMoved(tenant: string): boolean {
    let hasLeft = false;
    for (const { serves } of this.byStore.values()) {
      const isServed = serves.get(tenant);
      if (isServed === true) return false;
      if (isServed === false) hasLeft = true;
    }
    return hasLeft;
  }

  match(tenant: string, topic: string, out: HostRoute[]): void {
    let isComplete = !this.isBeingMoved(tenant);
    for (const reported of this.byStore.values()) {
      reported.previous?.match(tenant, topic, STORE, out);
      reported.filters.match(tenant, topic, STORE, out);
      if (!reported.isComplete) isComplete = false;
    }
    if (isComplete || out.some(({ host, group }) => host === STORE_HOST && group === '')) return;
    const { STORED: wants } = WANTS;
    out.push({ host: STORE_HOST, wants, group: '', filter: '', ordered: false, weight: 0, name: '' });
  }
}
