import type { DataSource, KnownKeySpace } from '../../../../src/cluster/underlay/admission/data-identity.js';
import type { HostId } from '../../../../src/cluster/underlay/message.js';
import type { Cluster, Seat } from './world.js';

/**
 * A model of a seat's disk and of the statuses of the other stores. It learns of a store when the store's host enters
 * the view, and counts every store as a member of the ranges.
 */
export class SimStore implements DataSource {
  readonly store: number;
  /** The key-space id of the data on the disk, or 0 if it is empty. */
  readonly keySpaceId: number;
  isReplicated = false;
  readonly #seat: Seat;
  readonly #keySpaces: readonly KnownKeySpace[];
  readonly #hostByStore = new Map<number, HostId>();

  constructor(cluster: Cluster, seat: Seat, keySpaceId: number, store = 1 + cluster.random.u32()) {
    this.store = store;
    this.keySpaceId = keySpaceId;
    this.#seat = seat;
    this.#keySpaces = keySpaceId === 0 ? [] : [{ name: 1, keySpaceId, isWritten: true, isOwn: true }];
  }

  /** Records that a host with the store `other` has entered the view. */
  onJoined(host: HostId, other: DataSource): void {
    // A store replaces the status that an earlier host has left under its id.
    if (other.store !== this.store) this.#hostByStore.set(other.store, host);
    this.isReplicated ||= this.keySpaceId !== 0;
  }

  /** Forgets the statuses, as a stop of all hosts does. The members of the ranges are still on the disk. */
  loseStatuses(): void {
    for (const store of this.#hostByStore.keys()) this.#hostByStore.set(store, 0);
  }

  /** Deletes the status of a store, as `kv forget` does. */
  forget(store: number): void {
    this.#hostByStore.delete(store);
  }

  keySpaces(): readonly KnownKeySpace[] {
    return this.#keySpaces;
  }

  hostOf(store: number): HostId {
    return this.#hostByStore.get(store) ?? 0;
  }

  hasStatusOn(host: HostId): boolean {
    return [...this.#hostByStore.values()].includes(host);
  }

  missingHosts(): readonly HostId[] {
    return [...this.#hostByStore.values()].filter(host => !this.#seat.host?.replay.has(host));
  }
}
