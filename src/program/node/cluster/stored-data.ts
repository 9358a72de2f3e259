import type { DataSource, KnownKeySpace } from '../../../cluster/underlay/admission/data-identity.js';
import type { HostId } from '../../../cluster/underlay/message.js';
import { hashText } from '../../../common/base/hash.js';
import { type ClusterView, statusOf } from '../../../storage/kv/balance/cluster-view.js';
import {
  type HeldKeySpace,
  hasReplicatedData,
  heldBy,
  missingMembers,
} from '../../../storage/kv/balance/key-spaces.js';
import type { StoreStatuses } from '../../../storage/kv/balance/store-statuses.js';

/** The id of a store, and the key spaces that are on its disk when it opens. */
export interface OpenedStore {
  readonly store: number;
  readonly keySpaces: readonly HeldKeySpace[];
  readonly isReplicated: boolean;
}

/** The part of a store group that tells which data it holds. */
export type GroupStatuses = Pick<StoreStatuses, 'view' | 'hostOf'>;

interface Group {
  readonly name: string;
  readonly statuses: GroupStatuses;
  own: OpenedStore | undefined;
  /** This node's extra stores of the group, by their threads' indexes. */
  readonly extra: Map<number, OpenedStore>;
  /** The view from which the cached answers were computed. */
  view: ClusterView | undefined;
}

/**
 * Tells the underlay which data this node and its cluster hold. The responses come from the statuses of the stores. A
 * store publishes its status only in a cluster, so what it finds on its disk is reported here before the first packet.
 */
export class StoredData implements DataSource {
  private readonly groups: readonly Group[];
  private known: readonly KnownKeySpace[] | undefined;
  private missing: readonly HostId[] | undefined;

  /** `groups` starts with the default group ''. */
  constructor(groups: ReadonlyMap<string, { readonly statuses: GroupStatuses }>) {
    this.groups = [...groups].map(([name, { statuses }]) => ({
      name,
      statuses,
      own: undefined,
      extra: new Map(),
      view: undefined,
    }));
  }

  /** Records the store of the apply thread `index`. Threads beyond those of the configured groups belong to the default group. */
  opened(index: number, store: OpenedStore): void {
    const group = this.groups[index];
    if (group === undefined) this.groups[0]!.extra.set(index, store);
    else group.own = store;
    this.known = undefined;
  }

  /** The first of this node's stores. A copy of the data directory has the same. */
  get store(): number {
    return this.groups.find(({ own }) => own !== undefined)?.own?.store ?? 0;
  }

  /** True if this node has data on its own disk. */
  get holdsData(): boolean {
    return this.keySpaces().some(({ isOwn, isWritten }) => isOwn && isWritten);
  }

  /** The number of live nodes with a store that accepts ranges. */
  get storingNodes(): number {
    const stores = this.groups.flatMap(({ statuses }) => statuses.view().stores);
    const storing = stores.filter(({ alive, services }) => alive && services.length > 0);
    return new Set(storing.map(({ node }) => node)).size;
  }

  get isReplicated(): boolean {
    return this.groups.some(group =>
      storesIn(group).some(({ store, isReplicated }) => {
        const replicas = statusOf(group.statuses.view(), store)?.replicas ?? [];
        return replicas.length > 0 ? hasReplicatedData(replicas) : isReplicated;
      }),
    );
  }

  keySpaces(): readonly KnownKeySpace[] {
    this.dropStale();
    this.known ??= this.groups.flatMap(knownIn);
    return this.known;
  }

  hostOf(store: number): HostId {
    return this.groups.map(({ statuses }) => statuses.hostOf(store)).find(host => host !== 0) ?? 0;
  }

  hasStatusOn(host: HostId): boolean {
    return this.groups.some(({ statuses }) =>
      statuses.view().stores.some(({ store }) => statuses.hostOf(store) === host),
    );
  }

  missingHosts(): readonly HostId[] {
    this.dropStale();
    this.missing ??= this.groups.flatMap(({ statuses }) =>
      missingMembers(statuses.view()).map(store => statuses.hostOf(store)),
    );
    return this.missing;
  }

  private dropStale(): void {
    for (const group of this.groups) {
      const view = group.statuses.view();
      if (view === group.view) continue;
      group.view = view;
      this.known = this.missing = undefined;
    }
  }
}

/** Returns this node's stores of a group. */
function storesIn({ own, extra }: Group): OpenedStore[] {
  return [...(own === undefined ? [] : [own]), ...extra.values()];
}

/**
 * Lists the key spaces of a group: those of live stores before those of lost ones, and among them the lowest key-space id
 * first, which is the one that stays if all are empty (kv/balance/redundant.ts).
 */
function knownIn(group: Group): KnownKeySpace[] {
  const local = storesIn(group);
  const { stores } = group.statuses.view();
  const describe = (held: readonly HeldKeySpace[], isOwn: boolean) =>
    held.map(({ service, keySpaceId, isWritten }) => ({
      name: nameOf(group.name, service),
      keySpaceId,
      isWritten,
      isOwn,
    }));
  const heldIf = (isAlive: boolean) =>
    stores
      .filter(({ alive }) => alive === isAlive)
      .flatMap(status =>
        describe(
          heldBy(status),
          local.some(({ store }) => store === status.store),
        ),
      )
      .sort((one, other) => one.keySpaceId - other.keySpaceId);
  return [
    ...heldIf(true),
    ...heldIf(false),
    ...describe(
      local.flatMap(({ keySpaces }) => keySpaces),
      true,
    ),
  ];
}

/** The lowest byte of a key space's name is its service. The others are a hash of its group, or 0 for the default. */
function nameOf(group: string, service: number): number {
  const hash = group === '' ? 0 : Math.max(1, hashText(group, 0) >>> 8);
  return hash * 0x100 + service;
}
