import { partitionPoint } from '../../../common/base/search.js';
import { type ClusterView, MEMBER, storesOf } from '../balance/cluster-view.js';
import type { Boundary } from '../kv.js';

/** The last known location of a range. */
export interface RangeLocation {
  readonly range: number;
  readonly epoch: number;
  readonly boundary: Boundary;
  readonly keySpaceId: number;
  readonly isEmpty: boolean;
  /** The leader's term. Of two locations, the one with the later term is trusted. */
  readonly term: number;
  /** The leader's store, or 0 if it is unknown. */
  readonly leader: number;
  /** The stores of the range's voters and learners, which are tried while no leader is known. */
  readonly stores: readonly number[];
  /** The range's storage format. The responses to attempts do not carry it. */
  readonly version?: number;
}

/** The locations that overlap an interval, in key order, and whether they cover it without gaps. */
export interface Cover {
  readonly locations: readonly RangeLocation[];
  readonly isWhole: boolean;
}

/**
 * Caches which range holds a key and which store leads it. The cache is built from the cluster view. Answers such as
 * WRONG_RANGE and NOT_LEADER correct it at once, until the view has caught up.
 *
 * After a split or merge, statuses contradict each other for a while. Of two overlapping ranges the higher epoch wins,
 * because every change of a boundary raises the epoch above those of the earlier ranges. Of two overlapping key spaces
 * the one that holds data wins, and otherwise the one with the lower key-space id, so that all clients choose alike.
 */
export class RangeCache {
  private published = new Map<number, RangeLocation>();
  /** The corrections by range id, oldest first. There are at most {@link CORRECTIONS_MAX}. */
  private readonly corrections = new Map<number, RangeLocation>();
  /** The effective locations, sorted and without overlaps. */
  private locations: readonly RangeLocation[] = [];
  private isStale = false;
  private changes = 0;

  /** A counter that rises whenever the effective locations change. */
  get version(): number {
    this.settle();
    return this.changes;
  }

  /** Loads a new cluster view, and drops the corrections that it has caught up with. */
  update(view: ClusterView): void {
    this.load(locationsIn(view));
  }

  /**
   * Loads the newest of the given locations of each range, or the first of several that are equally new. It gets the highest
   * version among them, because a replica that lags has not applied the range's last raise.
   */
  load(locations: Iterable<RangeLocation>): void {
    this.published = new Map();
    for (const location of locations) {
      const known = this.published.get(location.range);
      const newest = known === undefined || isNewer(location, known) ? location : known;
      const version = Math.max(known?.version ?? 0, location.version ?? 0);
      this.published.set(location.range, version > (newest.version ?? 0) ? { ...newest, version } : newest);
    }
    // A key space that no live store holds may be replaced by a new one, which its corrections must not hide.
    const keySpaceIds = new Set(Array.from(this.published.values(), ({ keySpaceId }) => keySpaceId));
    for (const [range, location] of this.corrections) {
      const published = this.published.get(range);
      const isObsolete =
        published === undefined ? !keySpaceIds.has(location.keySpaceId) : !isNewer(location, published);
      if (isObsolete) this.corrections.delete(range);
    }
    this.isStale = true;
  }

  /** Applies a location that a store has reported. It returns false if the known location is at least as new. */
  correct(location: RangeLocation): boolean {
    const known = this.corrections.get(location.range) ?? this.published.get(location.range);
    if (known !== undefined && !isNewer(location, known)) return false;
    this.corrections.delete(location.range);
    this.corrections.set(location.range, location);
    if (this.corrections.size > CORRECTIONS_MAX)
      this.corrections.delete(this.corrections.keys().next().value!);
    this.isStale = true;
    return true;
  }

  /** Returns the location of the range that holds `key`, or undefined if none is known yet. */
  find(key: Uint8Array): RangeLocation | undefined {
    this.settle();
    const at = this.at(key);
    const location = this.locations[at];
    return location !== undefined && Buffer.compare(key, location.boundary.end) < 0 ? location : undefined;
  }

  /** Returns the locations that overlap an interval, in key order. */
  within({ start, end }: Boundary): Cover {
    this.settle();
    const locations: RangeLocation[] = [];
    let covered = start;
    let isWhole = true;
    for (let at = Math.max(this.at(start), 0); at < this.locations.length; at++) {
      const location = this.locations[at]!;
      if (Buffer.compare(location.boundary.start, end) >= 0) break;
      if (Buffer.compare(location.boundary.end, start) <= 0) continue;
      if (Buffer.compare(location.boundary.start, covered) > 0) isWhole = false;
      covered = location.boundary.end;
      locations.push(location);
    }
    return { locations, isWhole: isWhole && Buffer.compare(covered, end) >= 0 };
  }

  /** Returns the index of the last location that starts at or before `key`, or -1 if there is none. */
  private at(key: Uint8Array): number {
    return partitionPoint(this.locations, ({ boundary }) => Buffer.compare(boundary.start, key) <= 0) - 1;
  }

  /** Recomputes the effective locations if anything has changed since the last lookup. */
  private settle(): void {
    if (!this.isStale) return;
    this.isStale = false;
    const known = [...new Map([...this.published, ...this.corrections]).values()].sort(byPrecedence);
    const sorted: RangeLocation[] = [];
    for (const location of known) {
      const at = indexFor(sorted, location);
      const before = sorted[at - 1];
      const behind = sorted[at];
      if (before !== undefined && Buffer.compare(before.boundary.end, location.boundary.start) > 0) continue;
      if (behind !== undefined && Buffer.compare(location.boundary.end, behind.boundary.start) > 0) continue;
      sorted.splice(at, 0, location);
    }
    if (
      sorted.length === this.locations.length &&
      sorted.every((location, at) => isSame(location, this.locations[at]!))
    )
      return;
    this.locations = sorted;
    this.changes++;
  }
}

/** At most this many unconfirmed corrections are kept. The oldest one is evicted first. */
export const CORRECTIONS_MAX = 4096;

/** Returns the locations that the live stores report. */
export function locationsIn({ stores }: ClusterView): RangeLocation[] {
  return stores
    .filter(({ alive }) => alive)
    .flatMap(({ store, replicas }) =>
      replicas.map(({ range, epoch, boundary, keySpaceId, isEmpty, leads, term, members, version }) => ({
        range,
        epoch,
        boundary,
        keySpaceId,
        isEmpty,
        term,
        version,
        leader: leads ? store : 0,
        stores: [...storesOf(members, MEMBER.VOTER), ...storesOf(members, MEMBER.LEARNER)],
      })),
    );
}

/** Compares locations by epoch and then by term. If both are equal, a location that names a leader is newer. */
function isNewer(one: RangeLocation, other: RangeLocation): boolean {
  if (one.epoch !== other.epoch) return one.epoch > other.epoch;
  // A lagging replica may know the latest term without knowing its leader.
  if (one.term !== other.term)
    return one.leader !== 0 ? one.term > other.term : other.leader === 0 && one.term > other.term;
  return one.leader !== 0 && other.leader === 0;
}

function byPrecedence(one: RangeLocation, other: RangeLocation): number {
  if (one.keySpaceId !== other.keySpaceId) {
    if (one.isEmpty !== other.isEmpty) return one.isEmpty ? 1 : -1;
    return one.keySpaceId - other.keySpaceId;
  }
  return other.epoch - one.epoch || other.term - one.term || one.range - other.range;
}

function indexFor(sorted: readonly RangeLocation[], location: RangeLocation): number {
  return partitionPoint(
    sorted,
    ({ boundary }) => Buffer.compare(boundary.start, location.boundary.start) < 0,
  );
}

function isSame(one: RangeLocation, other: RangeLocation): boolean {
  return (
    one.range === other.range &&
    one.epoch === other.epoch &&
    one.term === other.term &&
    one.version === other.version &&
    one.leader === other.leader &&
    one.stores.join() === other.stores.join()
  );
}
