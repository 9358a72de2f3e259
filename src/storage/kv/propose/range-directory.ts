import type { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { partitionPoint } from '../../../common/base/search.js';
import { TIMINGS } from '../../../common/base/timings.js';
import type { ClusterView } from '../balance/cluster-view.js';
import { locationOf } from '../client/attempts.js';
import { locationsIn, RangeCache, type RangeLocation } from '../client/range-cache.js';
import { compareKeys } from '../keys.js';
import { type Boundary, overlap, wholeService } from '../kv.js';
import type { RaftStore } from '../replicated/raft-store.js';
import { isConverted, RANGE_VERSION_MIN } from '../replicated/records.js';
import type { Replica } from '../replicated/replica.js';
import { GATEWAY_MESSAGE, type GatewayWire, readSpan, writeSpan } from './gateway-wire.js';

/** The sources from which a directory learns of ranges that have no local replica. */
export interface RemoteSources {
  readonly wire: GatewayWire;
  /** Returns the stores' statuses. The object stays the same until they change. */
  view(): ClusterView | undefined;
}

/** A LOCATIONS message names at most this many ranges. */
const LOCATIONS_MAX = 16;

/**
 * Lists the ranges of one service, and names the store that serves each of them to this one. The serving replica is the
 * local one if there is one and it is not catching up, as after a start or on a full disk, and otherwise the leader.
 *
 * The list is built from the local replicas, the stores' statuses, and the responses of other stores. It may be out of
 * date, so every request names the epoch or the keys that it means. Without {@link RemoteSources}, only local replicas
 * count, and the list is empty unless they hold all keys. It is also empty until all ranges are converted
 * (migrate/conversion.ts), so requests wait until then.
 */
export class RangeDirectory {
  private readonly store: RaftStore;
  private readonly service: number;
  private readonly all: Boundary;
  private readonly remote: RemoteSources | undefined;
  private readonly cache = new RangeCache();
  private view: ClusterView | undefined;
  private published: readonly RangeLocation[] = [];
  private local: readonly Replica[] | undefined;
  private listed: readonly RangeLocation[] | undefined;
  private listedVersion = 0;
  private listedKeySpaceId = 0;
  /** The time at which the members of each range were last asked for its leader. */
  private readonly probedMs = new Map<number, number>();
  /** Rises whenever the ranges or their serving replicas may have changed. */
  changes = 0;

  constructor(store: RaftStore, service: number, remote?: RemoteSources) {
    this.store = store;
    this.service = service;
    this.all = wholeService(service);
    this.remote = remote;
    remote?.wire.on(GATEWAY_MESSAGE.LOCATE, (from, body) => this.tell(from, readSpan(body)));
    remote?.wire.on(GATEWAY_MESSAGE.LOCATIONS, (_, body) => this.learn(body));
  }

  // -- Local replicas ------------------------------------------------------------------------------------------

  /** The service's local replicas that hold a state, in key order. */
  get replicas(): readonly Replica[] {
    return (this.local ??= [...this.store.replicas]
      .filter(({ descriptor }) => descriptor?.service === this.service)
      .sort((one, other) => compareKeys(one.heldBoundary!.start, other.heldBoundary!.start)));
  }

  replicaAt(key: Uint8Array): Replica | undefined {
    return findAt(this.replicas, key, ({ heldBoundary }) => heldBoundary!);
  }

  /** Returns true if this store does the work of a range's leader. */
  leads(replica: Replica | undefined): boolean {
    return replica?.isLeader === true && isConverted(replica.descriptor!);
  }

  /** True if the local replicas hold all keys of the service. */
  get isAllLocal(): boolean {
    let end = this.all.start;
    for (const { heldBoundary } of this.replicas) {
      if (compareKeys(heldBoundary!.start, end) !== 0) return false;
      end = heldBoundary!.end;
    }
    return compareKeys(end, this.all.end) === 0;
  }

  // -- All ranges ----------------------------------------------------------------------------------------------

  /** The ranges in key order. They cover all keys, or none. An entry with the id 0 stands for unknown ranges. */
  get ranges(): readonly RangeLocation[] {
    return (this.listed ??= this.list());
  }

  /** The highest command format version that all ranges of the service support, or 0 if no range is listed. */
  get version(): number {
    return this.ranges.length === 0 ? 0 : this.listedVersion;
  }

  /** Identifies the bootstrap that the listed ranges descend from, or is 0 if none is listed. */
  get keySpaceId(): number {
    return this.ranges.length === 0 ? 0 : this.listedKeySpaceId;
  }

  /** True if ranges may be served by other stores. */
  get isGateway(): boolean {
    return this.remote !== undefined;
  }

  find(key: Uint8Array): RangeLocation | undefined {
    return findAt(this.ranges, key, ({ boundary }) => boundary);
  }

  /** Returns the store of the serving replica, or 0 if there is none. */
  serverOf(location: RangeLocation): number {
    const { id } = this.store;
    const { range, epoch, stores, leader } = location;
    const replica = this.store.replica(range);
    if (replica?.descriptor?.epoch !== epoch) return leader === id ? 0 : leader;
    if (!this.isGateway || leader === 0) return id;
    return stores.includes(id) && !replica.isCatchingUp ? id : leader;
  }

  /** Returns true if this store's own replica serves the range of a key. */
  servesLocally(key: Uint8Array): boolean {
    const location = this.find(key);
    return location !== undefined && this.serverOf(location) === this.store.id;
  }

  /** Returns the leader's store, or 0 if it is unknown. A local replica that serves knows best. */
  leaderOf(location: RangeLocation): number {
    const server = this.serverOf(location);
    return server === this.store.id ? this.store.replica(location.range)!.leaderStore : server;
  }

  private list(): readonly RangeLocation[] {
    this.local = undefined;
    const own = this.replicas.map(({ descriptor, raft, leaderStore }) => ({
      ...locationOf(descriptor!, raft.term, leaderStore),
      version: descriptor!.version,
    }));
    if (this.view !== undefined) {
      this.cache.load([...own, ...this.published]);
      const { locations } = this.cache.within(this.all);
      if (this.noteVersion(locations) >= RANGE_VERSION_MIN) return withGaps(locations, this.all);
    }
    return this.isAllLocal && this.noteVersion(own) >= RANGE_VERSION_MIN ? own : [];
  }

  /** Updates and returns the version. It never falls within one key space, though an outdated status may say so. */
  private noteVersion(locations: readonly RangeLocation[]): number {
    if (locations.length === 0) return this.listedVersion;
    const { keySpaceId } = locations[0]!;
    const lowest = Math.min(...locations.map(({ version }) => version ?? 0));
    this.listedVersion = keySpaceId === this.listedKeySpaceId ? Math.max(lowest, this.listedVersion) : lowest;
    this.listedKeySpaceId = keySpaceId;
    return this.listedVersion;
  }

  // -- Changes -------------------------------------------------------------------------------------------------

  /** Must be called when the leader, the boundary or the local replica of any range has changed. */
  changed(): void {
    this.local = this.listed = undefined;
    this.changes++;
  }

  /** Reads the stores' statuses if they have changed. Call it several times a second. */
  tick(): void {
    const view = this.remote?.view();
    if (view === this.view || view === undefined) return;
    this.view = view;
    const stores = view.stores.filter(({ store }) => store !== this.store.id);
    this.published = locationsIn({ stores }).filter(({ boundary }) => boundary.start[0] === this.service);
    this.probedMs.clear();
    this.changed();
  }

  /** Asks the members of a range who leads it, because no leader is known or the known one does not serve. */
  probe({ range, boundary, stores }: RangeLocation): void {
    const { remote, store, probedMs } = this;
    const nowMs = store.env.clock.monotonicMs();
    const lastMs = probedMs.get(range) ?? Number.NEGATIVE_INFINITY;
    if (remote === undefined || nowMs - lastMs < TIMINGS.raftTickMs) return;
    probedMs.set(range, nowMs);
    writeSpan(remote.wire.begin(), boundary);
    for (const to of stores) if (to !== store.id) remote.wire.send(to, GATEWAY_MESSAGE.LOCATE);
  }

  /** Tells another store where the keys of `span` are. */
  tell(to: number, span: Boundary): void {
    const { remote } = this;
    if (remote === undefined || to === this.store.id) return;
    const known = this.ranges.filter(({ range, boundary }) => range !== 0 && overlap(boundary, span));
    const writer = remote.wire.begin();
    for (const location of known.slice(0, LOCATIONS_MAX)) writeLocation(writer, location);
    if (known.length > 0) remote.wire.send(to, GATEWAY_MESSAGE.LOCATIONS);
  }

  private learn(body: ByteReader): void {
    while (body.remaining > 0) if (this.cache.correct(readLocation(body))) this.changed();
  }
}

/** Returns the item whose boundary contains `key`. The boundaries are sorted and disjoint. */
export function findAt<T>(
  items: readonly T[],
  key: Uint8Array,
  boundaryOf: (item: T) => Boundary,
): T | undefined {
  const item = items[partitionPoint(items, one => compareKeys(boundaryOf(one).end, key) <= 0)];
  return item !== undefined && compareKeys(boundaryOf(item).start, key) <= 0 ? item : undefined;
}

/** Returns the entry that stands for the unknown ranges of `boundary`. */
export function unknownRange(boundary: Boundary): RangeLocation {
  return { range: 0, epoch: 0, boundary, keySpaceId: 0, isEmpty: true, term: 0, leader: 0, stores: [] };
}

function withGaps(locations: readonly RangeLocation[], all: Boundary): RangeLocation[] {
  const ranges: RangeLocation[] = [];
  let { start } = all;
  const fillTo = (end: Uint8Array) =>
    compareKeys(start, end) < 0 && ranges.push(unknownRange({ start, end }));
  for (const location of locations) {
    fillTo(location.boundary.start);
    ranges.push(location);
    start = location.boundary.end;
  }
  fillTo(all.end);
  return ranges;
}

function writeLocation(writer: ByteWriter, location: RangeLocation): void {
  const { range, epoch, boundary, keySpaceId, isEmpty, term, leader, version = 0, stores } = location;
  writeSpan(writer.u53(range).u53(epoch), boundary).u53(keySpaceId).u8(Number(isEmpty));
  writer.u53(term).u53(leader).u8(version).u8(stores.length);
  for (const store of stores) writer.u53(store);
}

function readLocation(reader: ByteReader): RangeLocation {
  return {
    range: reader.u53(),
    epoch: reader.u53(),
    boundary: readSpan(reader),
    keySpaceId: reader.u53(),
    isEmpty: reader.u8() === 1,
    term: reader.u53(),
    leader: reader.u53(),
    version: reader.u8(),
    stores: Array.from({ length: reader.u8() }, () => reader.u53()),
  };
}
