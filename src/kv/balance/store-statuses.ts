import type { Clock } from '../../base/env.js';
import { assertLevelSupported } from '../replicated/log-records.js';
import type { ClusterView, RangeLoad, ReplicaStatus, StoreStatus } from './cluster-view.js';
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

/** A change to make in the shared map; without bytes the key is to be deleted. */
export interface Publication {
  readonly key: string;
  readonly bytes: Uint8Array | undefined;
}

interface Known {
  store: PublishedStore | undefined;
  alive: boolean;
  sinceMs: number;
  /** Since when it was lost last. */
  lostMs: number;
  /** By range. */
  readonly replicas: Map<number, ReplicaStatus>;
  /** Made of the above; undefined when that has changed. */
  status: StoreStatus | undefined;
}

/** What was published last of an own replica, and when. */
interface Published {
  /** The one that was looked at last, whose form is `form`. */
  status: ReplicaStatus;
  form: string;
  load: RangeLoad;
  atMs: number;
  /** The look that found the replica last. */
  scan: number;
}

/**
 * The picture as one store sees it: what the others wrote into the shared map, and what it knows of itself. A store is
 * alive while the underlay has the host that its entry names. One that comes back and is lost again within
 * {@link RETURN_MS} counts as lost all the time, so that a store that dies whenever it is opened is replaced. Says what is to be published of its own: a change of
 * form at once, a change of figures when it is large enough and the last one some time ago.
 */
export class StoreStatuses {
  /** 0 if there is no store here. */
  private readonly self: number;
  private readonly clock: Clock;
  private readonly known = new Map<number, Known>();
  private hosts: ReadonlySet<number> = new Set();
  private own: readonly ReplicaStatus[] = [];
  private ownStore: PublishedStore | undefined;
  /** By range. */
  private readonly published = new Map<number, Published>();
  private publishedStore = '';
  /** Ranges of own entries in the map that these accounts did not write. */
  private readonly leftBehind = new Set<number>();
  /** Something was said of the own entries, or the own account is another, since they were gone through. */
  private isStale = true;
  /** Until then figures that differ are not due. */
  private loadDueMs = Number.POSITIVE_INFINITY;
  private scans = 0;
  private seen: ClusterView | undefined;
  private latest = NO_OVERRIDES;
  /** Of the entry that the map has. */
  private publishedOverridesAtMs = 0;

  /** `own`: the store that it belongs to, if any. */
  constructor(clock: Clock, own?: { readonly id: number; readonly status: PublishedStore }) {
    this.clock = clock;
    this.self = own?.id ?? 0;
    this.ownStore = own?.status;
    if (own !== undefined) this.known.set(own.id, newKnown(clock.monotonicMs(), true));
  }

  /** An entry of the shared map is now this; undefined when it was deleted. False if it is none of ours, or malformed. */
  applyEntry(key: string, bytes: Uint8Array | undefined): boolean {
    if (key === RULES_KEY) return this.applyOverrides(bytes);
    const names = statusKey(key);
    if (names === undefined) return false;
    const { store, range } = names;
    if (store === this.self) {
      // Of an earlier life: what is not held any more has to go. Who took a living store for lost has deleted too much.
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

  /** This was heard once. False if something later was. */
  restoreOverrides(overrides: RuleOverrides): boolean {
    if (overrides.atMs < this.latest.atMs) return false;
    this.latest = overrides;
    return true;
  }

  /** What operators have changed; the same object until they change it again. */
  get overrides(): RuleOverrides {
    return this.latest;
  }

  /** The map is behind that: it wants to be told. */
  get areOverridesUnpublished(): boolean {
    return this.latest.atMs > this.publishedOverridesAtMs;
  }

  /** Whether the store is known, and its host is not in the cluster any more. */
  isGone(store: number): boolean {
    const known = this.known.get(store);
    return known?.store !== undefined && !known.alive;
  }

  /** The host on which the store was last; 0 if that is not known. */
  hostOf(store: number): number {
    return this.known.get(store)?.store?.host ?? 0;
  }

  private knownOf(store: number, nowMs: number): Known {
    let known = this.known.get(store);
    if (known === undefined) this.known.set(store, (known = newKnown(nowMs, false)));
    return known;
  }

  /** The hosts of the underlay's view are now these. */
  setHosts(hosts: ReadonlySet<number>): void {
    this.hosts = hosts;
    const nowMs = this.clock.monotonicMs();
    for (const [store, known] of this.known) if (store !== this.self) this.updateLiveness(known, nowMs);
  }

  private updateLiveness(known: Known, nowMs: number): void {
    const alive = known.store !== undefined && this.hosts.has(known.store.host);
    if (alive === known.alive) return;
    const wasBack = known.alive && nowMs - known.sinceMs >= RETURN_MS;
    if (!alive && (wasBack || known.lostMs === NEVER)) known.lostMs = nowMs;
    known.alive = alive;
    known.sinceMs = alive ? nowMs : known.lostMs;
    this.changed(known);
  }

  private changed(known: Known): void {
    known.status = undefined;
    this.seen = undefined;
  }

  private replicaOf(range: number, entry: PublishedReplica, nowMs: number): ReplicaStatus {
    // A store that cannot follow the others would wait for ever for what they have.
    if (this.self !== 0) assertLevelSupported(entry.level);
    const ageMs = Math.max(0, this.clock.wallMs() - entry.load.epochSinceMs);
    return { ...entry, range, load: { ...entry.load, epochSinceMs: nowMs - ageMs }, silent: [] };
  }

  /** This store's own account is now this, in the order of the ranges. The same objects as before are no news. */
  setOwn(store: PublishedStore, replicas: readonly ReplicaStatus[]): void {
    if (store === this.ownStore && replicas === this.own) return;
    this.ownStore = store;
    this.own = replicas;
    this.isStale = true;
    const known = this.known.get(this.self);
    if (known !== undefined) this.changed(known);
  }

  /** The same object as before if nothing has changed. */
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
      draining: store?.draining ?? false,
      cores: store?.cores ?? 1,
      name: store?.name ?? '',
      services: store?.services ?? [],
      level: store?.level ?? 0,
      replicas: isSelf ? this.own : [...known.replicas.values()].sort((a, b) => a.range - b.range),
    };
  }

  /** What has to be deleted for a store that is gone for good to be forgotten. */
  deletionsFor(store: number): readonly Publication[] {
    const replicas = [...(this.known.get(store)?.replicas.keys() ?? [])];
    const keys = [storeKey(store), ...replicas.map(range => replicaKey(store, range))];
    return keys.map(key => ({ key, bytes: undefined }));
  }

  /** What of the own account is to be published now. Without news it is not gone through. */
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
    return changes;
  }

  /** Whether an own replica is to be published; then it counts as published. */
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
      if (!differs(before.load, load)) return false;
      const dueMs = before.atMs + LOAD_PUBLISH_MS;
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
    { range: _range, silent: _silent, ...rest }: ReplicaStatus,
    nowMs: number,
  ): PublishedReplica {
    const epochSinceMs = Math.max(0, Math.round(this.clock.wallMs() - (nowMs - rest.load.epochSinceMs)));
    return { ...rest, load: { ...rest.load, epochSinceMs } };
  }
}

/** Figures of a range are published no more often than this. */
export const LOAD_PUBLISH_MS = 5000;
/** Nor when none of them has changed by more than this share, or is small. */
const LOAD_CHANGE_MIN = 0.1;
const LOAD_FLOOR = 100;

export const RETURN_MS = 60_000;
const NEVER = Number.NEGATIVE_INFINITY;

const NO_PUBLICATIONS: readonly Publication[] = [];

function newKnown(nowMs: number, alive: boolean): Known {
  return { store: undefined, alive, sinceMs: nowMs, lostMs: NEVER, replicas: new Map(), status: undefined };
}

function byId(one: StoreStatus, other: StoreStatus): number {
  return one.store - other.store;
}

/** All of an account that is not a figure. */
function formOf(replica: ReplicaStatus): string {
  const { range: _range, silent: _silent, load, boundary, ...rest } = replica;
  const keys = [boundary.start, boundary.end, load.splitKey].map(key => Buffer.from(key).toString('latin1'));
  return JSON.stringify([rest, keys, load.epochSinceMs]);
}

function differs(one: RangeLoad, other: RangeLoad): boolean {
  return (
    isOther(one.bytes, other.bytes) ||
    isOther(one.writesPerSecond, other.writesPerSecond) ||
    isOther(one.queriesPerSecond, other.queriesPerSecond) ||
    isOther(one.queryMicros, other.queryMicros) ||
    isOther(one.fanOut, other.fanOut)
  );
}

function isOther(one: number, other: number): boolean {
  return Math.abs(one - other) > Math.max(LOAD_FLOOR, LOAD_CHANGE_MIN * Math.max(one, other));
}
