import type { ByteReader } from '../base/bytes.js';
import { readChanges, WANTS } from '../contract/interest.js';
import { PLACEMENT_FILTER } from '../contract/placement.js';
import { type HostRoute, STORE_HOST, STORED_PART } from '../contract/routes.js';
import type { HashKeys } from '../topic/hash.js';
import { isReserved } from '../topic/topic.js';
import { HostFilters } from './host-filters.js';

const STORE = { number: STORE_HOST, name: '' };

/** What one store thread has told. */
interface Told {
  filters: HostFilters;
  /** What was whole last, until `filters` is: a shared group gets only what is known to be for it. */
  former?: HostFilters | undefined;
  /** Nothing is missing. */
  isComplete: boolean;
  /** Of tenants that have been moved: whether it serves them. */
  readonly serves: Map<string, boolean>;
}

/** What the stored sessions of the cluster subscribe to, as the store threads of this node tell it. */
export class StoredSubscriptions {
  private readonly keys: HashKeys;
  private readonly byStore: ReadonlyMap<number, Told>;

  /** `stores`: peers of the threads. */
  constructor(keys: HashKeys, stores: readonly number[]) {
    this.keys = keys;
    this.byStore = new Map(
      stores.map(peer => [peer, { filters: new HostFilters(keys), isComplete: false, serves: new Map() }]),
    );
  }

  /** ROUTES_STORED. Gives the filters whose topics have other receivers now, by tenant; undefined: all topics. */
  take(store: number, body: ByteReader): Map<string, string[]> | undefined {
    const told = this.byStore.get(store)!;
    const part = body.u8();
    const isFirst = (part & STORED_PART.FIRST) !== 0;
    if (isFirst) {
      told.former ??= told.filters;
      told.filters = new HostFilters(this.keys);
      told.isComplete = false;
      told.serves.clear();
    }
    const changed = new Map<string, string[]>();
    let isMoved = false;
    readChanges(body, (tenant, want) => {
      if (want.filter === PLACEMENT_FILTER) {
        told.serves.set(tenant, want.wants !== 0);
        isMoved = true;
        return;
      }
      if (!told.filters.put(tenant, want)) return;
      const filters = changed.get(tenant);
      if (filters === undefined) changed.set(tenant, [want.filter]);
      else filters.push(want.filter);
    });
    const completes = (part & STORED_PART.COMPLETE) !== 0 && !told.isComplete;
    if (completes) Object.assign(told, { isComplete: true, former: undefined });
    return isFirst || completes || isMoved ? undefined : changed;
  }

  /** The store died: its successor tells all again. False if it is none. */
  lost(store: number): boolean {
    const told = this.byStore.get(store);
    if (told !== undefined) told.isComplete = false;
    return told !== undefined;
  }

  /** It has left one store, and the replica here of the next has not all of it yet: nobody can tell its subscriptions. */
  private isUnderWay(tenant: string): boolean {
    let hasLeft = false;
    for (const { serves } of this.byStore.values()) {
      const isServed = serves.get(tenant);
      if (isServed === true) return false;
      if (isServed === false) hasLeft = true;
    }
    return hasLeft;
  }

  match(tenant: string, topic: string, out: HostRoute[]): void {
    if (isReserved(topic)) return;
    let isComplete = !this.isUnderWay(tenant);
    for (const told of this.byStore.values()) {
      told.former?.match(tenant, topic, STORE, out);
      told.filters.match(tenant, topic, STORE, out);
      if (!told.isComplete) isComplete = false;
    }
    if (isComplete || out.some(({ host, group }) => host === STORE_HOST && group === '')) return;
    const { STORED: wants } = WANTS;
    out.push({ host: STORE_HOST, wants, group: '', filter: '', ordered: false, weight: 0, name: '' });
  }
}
