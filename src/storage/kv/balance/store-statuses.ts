import type { Clock } from '../../../common/base/env.js';
import { assertVersionSupported } from '../replicated/log-records.js';
import {
  type ClusterView,
  isSameLoad,
  LOAD_FIGURES,
  type RangeLoad,
  type ReplicaStatus,
  type StoreStatus,
} from './cluster-view.js';
import { decodeOverrides, NO_OVERRIDES, RULES_KEY, type RuleOverrides } from './rules-entry.js';
import {
  decodeReplica,
  decodeStore,
  encodeReplica,
  encodeStore,
  type PublishedReplica,
  type PublishedStore,
  replicaKey,
  statusKey,
  storeKey,
} from './status-codec.js';

/** A change to the shared map. Without bytes, it deletes the key. */
export interface Publication {
  readonly key: string;
  readonly bytes: Uint8Array | undefined;
}

interface Known {
  store: PublishedStore | undefined;
  alive: boolean;
  sinceMs: number;
  changedMs: number;
  /** The time at which the store was last lost. */
  lostMs: number;
  /** The host on which the store was last seen alive, or 0. */
  seenHost: number;
  /** The statuses of the store's replicas, keyed by range id. */
  readonly replicas: Map<number, ReplicaStatus>;
  /** The cached status, or undefined if one of the other fields has changed since it was built. */
  status: StoreStatus | undefined;
}

/** Records what was last published about a local replica, and when. */
interface Published {
  /** The status that the last scan saw, from which `form` was computed. */
  status: ReplicaStatus;
  form: string;
  load: RangeLoad;
  atMs: number;
  /** The number of the last scan that found the replica. */
  scan: number;
}

/**
 * Builds one store's view of the cluster from the shared map and its own status. A store is alive while the underlay
 * lists the host that its entry names. A store that returns and is lost again within {@link RETURN_MS} counts as lost
 * throughout, so that a store that crashes at every start is still replaced.
 *
 * The class also decides what to publish about the local store. Structural changes are published at once. Changes of
 * load are published at a limited rate, and small ones more rarely. The view shows the local load as it was published,
 * so that all stores decide by the same figures.
 */
export class StoreStatuses {
  /** The local store's id, or 0 if this thread has no store. */
  private readonly self: number;
  private readonly clock: Clock;
  private readonly known = new Map<number, Known>();
  private hosts: ReadonlySet<number> = new Set();
  private own: readonly ReplicaStatus[] = [];
  private ownStore: PublishedStore | undefined;
  /** The last publication of each local replica, keyed by range id. */
  private readonly published = new Map<number, Published>();
  private publishedStore = '';
  /** The host that the shared map names as running the local store. */
  private listedHost = 0;
  /** The ranges with an entry under this store's id that is obsolete and must be deleted. */
  private readonly leftBehind = new Set<number>();
  /** True if the local status or this store's entries in the map have changed since the last scan. */
  private isStale = true;
  /** The earliest time at which a deferred change of load is due to be published. */
  private loadDueMs = Number.POSITIVE_INFINITY;
  private scans = 0;
  private seen: ClusterView | undefined;
  private latest = NO_OVERRIDES;
  /** The time stamp of the overrides that the shared map currently holds. */
  private publishedOverridesAtMs = 0;

  /** `own` is the local store, if there is one. */
  constructor(clock: Clock, own?: { readonly id: number; readonly status: PublishedStore }) {
    this.clock = clock;
    this.self = own?.id ?? 0;
    this.ownStore = own?.status;
    if (own !== undefined) this.known.set(own.id, newKnown(clock.monotonicMs(), true));
  }

  /**
   * Applies a changed entry of the shared map, or a deleted one if `bytes` is undefined. It returns false if the entry
   * is ignored because its key is unknown or it is malformed.
   */
  applyEntry(key: string, bytes: Uint8Array | undefined): boolean {
    if (key === RULES_KEY) return this.applyOverrides(bytes);
    const names = statusKey(key);
    if (names === undefined) return false;
    const { store, range } = names;
    if (store === this.self) {
      if (range === 0) this.listedHost = (bytes && decodeStore(bytes)?.host) ?? 0;
      // Delete entries that a previous run left behind. Republish entries that another node deleted by mistake.
      if (bytes === undefined && range === 0) this.publishedStore = '';
      else if (bytes === undefined) this.published.delete(range);
      else if (range !== 0 && !this.published.has(range)) this.leftBehind.add(range);
      else return true;
      this.isStale = true;
      return true;
    }
    const nowMs = this.clock.monotonicMs();
    if (range === 0) {
      const entry = bytes && decodeStore(bytes);
      if (bytes !== undefined && entry === undefined) return false;
      const known = this.knownOf(store, nowMs);
      known.store = entry;
      this.updateLiveness(known, nowMs);
    } else if (bytes === undefined) this.known.get(store)?.replicas.delete(range);
    else {
      const entry = decodeReplica(bytes);
      if (entry === undefined) return false;
      this.knownOf(store, nowMs).replicas.set(range, this.replicaOf(range, entry, nowMs));
    }
    const known = this.known.get(store);
    if (known?.store === undefined && known?.replicas.size === 0) this.known.delete(store);
    if (known !== undefined) this.changed(known);
    return true;
  }

  private applyOverrides(bytes: Uint8Array | undefined): boolean {
    const overrides = bytes === undefined ? NO_OVERRIDES : decodeOverrides(bytes);
    if (overrides === undefined) return false;
    this.publishedOverridesAtMs = overrides.atMs;
    return this.restoreOverrides(overrides);
  }

  /** Adopts the given overrides. It returns false, and ignores them, if newer ones are known. */
  restoreOverrides(overrides: RuleOverrides): boolean {
    if (overrides.atMs < this.latest.atMs) return false;
    this.latest = overrides;
    return true;
  }

  /** The operators' latest overrides. The object stays the same until they change. */
  get overrides(): RuleOverrides {
    return this.latest;
  }

  /** True if the shared map holds older overrides than this node knows, so that they should be republished. */
  get areOverridesUnpublished(): boolean {
    return this.latest.atMs > this.publishedOverridesAtMs;
  }

  /**
   * Returns whether the store's host was seen in the cluster and is no longer there. A status may arrive before the
   * underlay lists its host, so a host that was never seen does not count.
   */
  isGone(store: number): boolean {
    const known = this.known.get(store);
    return known?.store !== undefined && !known.alive && known.seenHost === known.store.host;
  }

  /** Returns the host that last ran the store, or 0 if it is unknown. */
  hostOf(store: number): number {
    return this.known.get(store)?.store?.host ?? 0;
  }

  /** Returns the store's number among the stores of its node. */
  threadOf(store: number): number {
    return this.known.get(store)?.store?.thread ?? 0;
  }

  private knownOf(store: number, nowMs: number): Known {
    return this.known.getOrInsertComputed(store, () => newKnown(nowMs, false));
  }

  /** Sets the hosts that are in the underlay's view, and updates which stores are alive. */
  setHosts(hosts: ReadonlySet<number>): void {
    this.hosts = hosts;
    const nowMs = this.clock.monotonicMs();
    for (const [store, known] of this.known) if (store !== this.self) this.updateLiveness(known, nowMs);
    if (this.listedHost === this.ownStore?.host || !hosts.has(this.listedHost)) return;
    // A process on a copy of this store has overwritten the entries before it was refused.
    this.listedHost = 0;
    this.publishedStore = '';
    this.published.clear();
    this.isStale = true;
  }

  private updateLiveness(known: Known, nowMs: number): void {
    const alive = known.store !== undefined && this.hosts.has(known.store.host);
    if (alive) known.seenHost = known.store!.host;
    if (alive === known.alive) return;
    const wasBack = known.alive && nowMs - known.sinceMs >= RETURN_MS;
    if (!alive && (wasBack || known.lostMs === NEVER)) known.lostMs = nowMs;
    known.alive = alive;
    known.changedMs = nowMs;
    known.sinceMs = alive ? nowMs : known.lostMs;
    this.changed(known);
  }

  private changed(known: Known): void {
    known.status = undefined;
    this.seen = undefined;
  }

  private replicaOf(range: number, entry: PublishedReplica, nowMs: number): ReplicaStatus {
    // Fail if the range's storage format is too high for this release, or the store would wait for its data forever.
    if (this.self !== 0) assertVersionSupported(entry.version);
    const ageMs = Math.max(0, this.clock.wallMs() - entry.load.epochSinceMs);
    return { ...entry, range, load: { ...entry.load, epochSinceMs: nowMs - ageMs }, silent: [] };
  }

  /**
   * Sets the local store's status and its replicas, sorted by range. Passing the same objects again changes nothing.
   */
  setOwn(store: PublishedStore, replicas: readonly ReplicaStatus[]): void {
    if (store === this.ownStore && replicas === this.own) return;
    this.ownStore = store;
    this.own = replicas;
    this.isStale = true;
    const known = this.known.get(this.self);
    if (known !== undefined) this.changed(known);
  }

  /** Returns the cluster view, which stays the same object until something changes. */
  view(): ClusterView {
    this.seen ??= {
      stores: [...this.known].map(([id, known]) => (known.status ??= this.buildStatus(id, known))).sort(byId),
    };
    return this.seen;
  }

  private buildStatus(id: number, known: Known): StoreStatus {
    const isSelf = id === this.self;
    const store = isSelf ? this.ownStore : known.store;
    return {
      store: id,
      alive: known.alive,
      sinceMs: known.sinceMs,
      changedMs: known.changedMs,
      draining: store?.draining ?? false,
      isFull: store?.isFull ?? false,
      stop: store?.stop,
      delays: store?.delays,
      capacityBytes: store?.capacityBytes,
      lags: store?.lags,
      brokenLinks: store?.brokenLinks,
      cores: store?.cores ?? 1,
      name: store?.name ?? '',
      node: store?.node || id,
      zone: store?.zone ?? '',
      services: store?.services ?? [],
      version: store?.version ?? 0,
      replicas: isSelf
        ? this.own.map(this.asPublished)
        : [...known.replicas.values()].sort((a, b) => a.range - b.range),
    };
  }

  private readonly asPublished = (status: ReplicaStatus): ReplicaStatus => {
    const load = this.published.get(status.range)?.load ?? status.load;
    return load === status.load ? status : { ...status, load };
  };

  /** Returns the deletions that remove a permanently lost store from the shared map. */
  deletionsFor(store: number): readonly Publication[] {
    const replicas = [...(this.known.get(store)?.replicas.keys() ?? [])];
    const keys = [storeKey(store), ...replicas.map(range => replicaKey(store, range))];
    return keys.map(key => ({ key, bytes: undefined }));
  }

  /** Returns the parts of the local status that are due to be published. It does no work if nothing has changed. */
  publications(): readonly Publication[] {
    const nowMs = this.clock.monotonicMs();
    if (this.ownStore === undefined || (!this.isStale && nowMs < this.loadDueMs)) return NO_PUBLICATIONS;
    this.isStale = false;
    this.loadDueMs = Number.POSITIVE_INFINITY;
    const scan = ++this.scans;
    const changes: Publication[] = [];
    const form = JSON.stringify(this.ownStore);
    if (form !== this.publishedStore)
      changes.push({ key: storeKey(this.self), bytes: encodeStore(this.ownStore) });
    this.publishedStore = form;
    for (const replica of this.own) {
      if (!this.isDue(replica, nowMs, scan)) continue;
      const key = replicaKey(this.self, replica.range);
      changes.push({ key, bytes: encodeReplica(this.publishedOf(replica, nowMs)) });
    }
    for (const [range, { scan: found }] of this.published) {
      if (found === scan) this.leftBehind.delete(range);
      else {
        this.published.delete(range);
        this.leftBehind.add(range);
      }
    }
    for (const range of this.leftBehind)
      changes.push({ key: replicaKey(this.self, range), bytes: undefined });
    this.leftBehind.clear();
    if (changes.length > 0) this.changed(this.known.get(this.self)!);
    return changes;
  }

  /** Returns whether a local replica's status is due, and if so records it as published. */
  private isDue(status: ReplicaStatus, nowMs: number, scan: number): boolean {
    const { range, load } = status;
    const before = this.published.get(range);
    if (before === undefined) {
      this.published.set(range, { status, form: formOf(status), load, atMs: nowMs, scan });
      return true;
    }
    before.scan = scan;
    const form = before.status === status ? before.form : formOf(status);
    before.status = status;
    if (form === before.form) {
      if (isSameLoad(before.load, load)) return false;
      const dueMs = before.atMs + (differs(before.load, load) ? LOAD_PUBLISH_MS : LOAD_REFRESH_MS);
      if (nowMs < dueMs) {
        this.loadDueMs = Math.min(this.loadDueMs, dueMs);
        return false;
      }
    }
    before.form = form;
    before.load = load;
    before.atMs = nowMs;
    return true;
  }

  private publishedOf(
    { range: _range, silent: _silent, grewAtMs: _grewAtMs, surgeSinceMs: _surge, ...rest }: ReplicaStatus,
    nowMs: number,
  ): PublishedReplica {
    const epochSinceMs = Math.max(0, Math.round(this.clock.wallMs() - (nowMs - rest.load.epochSinceMs)));
    return { ...rest, load: { ...rest.load, epochSinceMs } };
  }
}

/** A range's load is published at most once in this interval. */
export const LOAD_PUBLISH_MS = 5000;
/** A small change of a range's load is published after this long. */
export const LOAD_REFRESH_MS = 20_000;
/** A change is small unless a figure has changed by more than this fraction and by more than `LOAD_FLOOR`. */
const LOAD_CHANGE_MIN = 0.1;
const LOAD_FLOOR = 100;

export const RETURN_MS = 60_000;
const NEVER = Number.NEGATIVE_INFINITY;

const NO_PUBLICATIONS: readonly Publication[] = [];

function newKnown(nowMs: number, alive: boolean): Known {
  return {
    store: undefined,
    alive,
    sinceMs: nowMs,
    changedMs: nowMs,
    lostMs: NEVER,
    seenHost: 0,
    replicas: new Map(),
    status: undefined,
  };
}

function byId(one: StoreStatus, other: StoreStatus): number {
  return one.store - other.store;
}

/** Serialises the structural part of a status, which is everything except the load figures. */
function formOf(replica: ReplicaStatus): string {
  const {
    range: _range,
    silent: _silent,
    grewAtMs: _grewAtMs,
    surgeSinceMs: _surge,
    load,
    boundary,
    ...rest
  } = replica;
  const keys = [boundary.start, boundary.end].map(key => Buffer.from(key).toString('latin1'));
  return JSON.stringify([rest, keys, load.epochSinceMs, load.splitKey.length > 0]);
}

function differs(one: RangeLoad, other: RangeLoad): boolean {
  return LOAD_FIGURES.some(figure => isOther(one[figure], other[figure]));
}

function isOther(one: number, other: number): boolean {
  return Math.abs(one - other) > Math.max(LOAD_FLOOR, LOAD_CHANGE_MIN * Math.max(one, other));
}
