import type { Claim, HostId, KeySpace } from '../message.js';

/** A key space that some store holds. */
export interface KnownKeySpace extends KeySpace {
  /** True if a store of this host holds it. */
  readonly isOwn: boolean;
}

/** The knowledge of a host's stores. The underlay asks for every packet, so the replies must be cached. */
export interface DataSource {
  /** The id of this host's store, or 0 if it has none. */
  readonly store: number;
  /** True if some data of this host has replicas on other stores, whether or not they run. */
  readonly isReplicated: boolean;
  /** Returns all known key spaces, the most credible first. The array stays the same object until they change. */
  keySpaces(): readonly KnownKeySpace[];
  /** Returns the host that last ran a store, or 0 if it is unknown. */
  hostOf(store: number): HostId;
  /** Returns whether the status of some store, alive or lost, names the host. */
  hasStatusOn(host: HostId): boolean;
  /** Returns the last hosts of the stores that are down and are still members of a range. 0 is an unknown host. */
  missingHosts(): readonly HostId[];
}

/** Names up to this one belong to the default group of stores, which every cluster has. */
export const DEFAULT_NAME_MAX = 0xff;

/** The limit on the key spaces of one claim. */
export const KEY_SPACES_MAX = 256;

/**
 * Returns whether two hosts belong to different sets of data. That is certain if both have written to different
 * key spaces of one name.
 *
 * Complete lists also reveal data that does not collide, such as sessions on one side and retained messages on the
 * other: both sides have data, and they were bootstrapped separately.
 */
export function isOtherData(
  ours: readonly KeySpace[],
  theirs: readonly KeySpace[],
  areComplete: boolean,
): boolean {
  let isShared = false;
  let isSeparate = false;
  for (const one of ours) {
    const other = theirs.find(({ name }) => name === one.name);
    if (other === undefined) continue;
    if (other.keySpaceId === one.keySpaceId) isShared = true;
    else if (one.isWritten && other.isWritten) return true;
    else isSeparate = true;
  }
  return areComplete && isSeparate && !isShared && hasData(ours) && hasData(theirs);
}

export function hasData(keySpaces: readonly KeySpace[]): boolean {
  return keySpaces.some(({ isWritten }) => isWritten);
}

/**
 * Identifies the data that this host belongs to, as the cluster id does in etcd. The identity consists of the random
 * ids that the key spaces got at their bootstrap. Every replica has them on disk, so the identity cannot
 * be separated from the data, and needs no agreement.
 *
 * A host without data adopts the identity of the first host with data that it admits, before it handles that packet.
 * So it follows one side, and never connects two.
 */
export class DataIdentity {
  private readonly source: DataSource | undefined;
  private known: readonly KnownKeySpace[] | undefined;
  private chosen: readonly KeySpace[] = [];
  private brief: readonly KeySpace[] = [];
  /** The key spaces that only other hosts have told of so far, by name. */
  private readonly adopted = new Map<number, KeySpace>();
  /**
   * The names for which this host has seen stores with data. They are not adopted again, so that hosts do not remind
   * each other forever of data that an operator has given up.
   */
  private readonly confirmed = new Set<number>();

  constructor(source: DataSource | undefined) {
    this.source = source;
  }

  get store(): number {
    return this.source?.store ?? 0;
  }

  get isReplicated(): boolean {
    return this.source?.isReplicated === true;
  }

  /** One key space for each name. */
  get keySpaces(): readonly KeySpace[] {
    this.refresh();
    return this.chosen;
  }

  /** True if other hosts have told of data whose stores this host has not seen yet. It must not bootstrap then. */
  get isExpectingData(): boolean {
    this.refresh();
    return this.adopted.size > 0 && this.confirmed.size === 0;
  }

  /** Returns the claim for a packet. Unless it is complete, it lists only the default group's written key spaces. */
  claim(isComplete: boolean, hasYielded: boolean): Claim | undefined {
    if (this.source === undefined) return undefined;
    this.refresh();
    return { store: this.store, keySpaces: isComplete ? this.chosen : this.brief, hasYielded };
  }

  /** Adopts the written key spaces of an admitted host for the names under which this host knows no data. */
  adopt(theirs: readonly KeySpace[]): void {
    this.refresh();
    for (const keySpace of theirs) {
      const { name, isWritten } = keySpace;
      if (!isWritten || name > DEFAULT_NAME_MAX || this.confirmed.has(name) || this.adopted.has(name))
        continue;
      this.adopted.set(name, keySpace);
      this.known = undefined;
    }
  }

  private refresh(): void {
    const known = this.source?.keySpaces();
    if (known === undefined || known === this.known) return;
    this.known = known;
    const names = new Set([...known.map(({ name }) => name), ...this.adopted.keys()]);
    this.chosen = [...names].slice(0, KEY_SPACES_MAX).map(name => this.choose(name, known));
    this.brief = this.chosen.filter(({ name, isWritten }) => isWritten && name <= DEFAULT_NAME_MAX);
  }

  /** Chooses among the key spaces of one name. Only data on its own disk makes a host change sides. */
  private choose(name: number, known: readonly KnownKeySpace[]): KeySpace {
    const candidates = known.filter(keySpace => keySpace.name === name);
    const written = candidates.filter(({ isWritten }) => isWritten);
    const adopted = this.adopted.get(name);
    const before = adopted ?? this.chosen.find(keySpace => keySpace.name === name && keySpace.isWritten);
    const seen =
      written.find(({ isOwn }) => isOwn) ??
      written.find(({ keySpaceId }) => keySpaceId === before?.keySpaceId) ??
      (adopted === undefined ? written[0] : undefined);
    if (seen === undefined) return adopted ?? candidates[0]!;
    this.adopted.delete(name);
    this.confirmed.add(name);
    return seen;
  }
}
