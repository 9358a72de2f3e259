import type { RangeLocation } from '../client/range-cache.js';
import { compareKeys } from '../keys.js';
import { overlap } from '../kv.js';
import type { EntryMemory } from '../replicated/entry-memory.js';
import type { RaftStore } from '../replicated/raft-store.js';
import type { Entry, ProposalTarget } from './proposal-queue.js';
import type { Address, ProposalServer } from './proposal-server.js';
import type { RangeDirectory } from './range-directory.js';

/**
 * Finds the replica that gets the entries of one proposal queue. The queue belongs to one range at one epoch. When that
 * epoch has passed, the entries in flight go to a range that has inherited keys from it, which knows their outcomes.
 */
export class RangeTarget implements ProposalTarget {
  /** The range as it was when the queue was made. */
  readonly origin: RangeLocation;
  route = '';
  gathers = false;
  isCurrent = false;
  /** True if another key space has replaced the range, which was discarded without a write. */
  isDiscarded = false;
  readonly memory: EntryMemory;
  private readonly self: number;
  private readonly directory: RangeDirectory;
  private readonly server: ProposalServer;
  private location: RangeLocation | undefined;
  private address: Address | undefined;
  private store = 0;

  constructor(origin: RangeLocation, store: RaftStore, directory: RangeDirectory, server: ProposalServer) {
    this.origin = origin;
    this.memory = store.memory;
    this.self = store.id;
    this.directory = directory;
    this.server = server;
  }

  /** Looks the range up again. Call it whenever the directory has changed. */
  update(): void {
    const { origin, directory } = this;
    const { epoch, boundary, keySpaceId } = origin;
    const first = directory.find(boundary.start);
    this.isCurrent = first !== undefined && isSameRange(first, origin);
    const known = this.isCurrent
      ? []
      : directory.ranges.filter(one => one.range !== 0 && overlap(one.boundary, boundary));
    this.isDiscarded = known.some(one => one.keySpaceId !== keySpaceId);
    const heirs = known.filter(one => one.keySpaceId === keySpaceId && one.epoch > epoch);
    const location = this.isCurrent ? first : (heirs.find(one => this.routeTo(one) !== '') ?? heirs[0]);
    this.location = location;
    this.route = location === undefined ? '' : this.routeTo(location);
    this.store = location === undefined ? 0 : directory.serverOf(location);
    // An entry is cheap only if it never leaves this store.
    this.gathers = this.store !== this.self || location?.stores.length !== 1;
    this.address = location && { epoch, boundary, range: location.range, rangeEpoch: location.epoch };
  }

  private routeTo(location: RangeLocation): string {
    const { range, epoch, term } = location;
    const leader = this.directory.leaderOf(location);
    const store = this.directory.serverOf(location);
    // A replica needs no leader to report the outcomes of a past epoch.
    const isReachable = store !== 0 && (leader !== 0 || epoch > this.origin.epoch);
    return isReachable ? `${range} ${epoch} ${store} ${leader} ${term}` : '';
  }

  get isThrottled(): boolean {
    return this.route !== '' && this.store === this.self && this.server.isThrottled(this.address!.range);
  }

  send(entry: Entry): void {
    this.server.send(this.store, this.address!, entry);
  }

  probe(): void {
    if (this.location !== undefined) this.directory.probe(this.location);
  }
}

export function isSameRange(one: RangeLocation, other: RangeLocation): boolean {
  return (
    one.range === other.range &&
    one.epoch === other.epoch &&
    compareKeys(one.boundary.start, other.boundary.start) === 0 &&
    compareKeys(one.boundary.end, other.boundary.end) === 0
  );
}
