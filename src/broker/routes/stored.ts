import type { ByteReader } from '../../common/base/bytes.js';
import type { HostRoute } from '../../common/contract/routes.js';
import type { HashKeys } from '../../common/topic/hash.js';
import { type Boundary, overlap } from '../../storage/kv/kv.js';
import type { ClassTable } from './classes.js';
import { FilterTrie } from './filter-trie.js';
import { ALL_SESSIONS, keysOf, RangeSets, type StoredSet } from './range-sets.js';
import { addStoredRoutes } from './topic-spans.js';

const EVERYWHERE = [ALL_SESSIONS];

/**
 * Holds the filters of the cluster's stored sessions, which the leader of each range announces as a range set
 * (range-sets.ts). Each store of this node names the key space that it serves. Until all have, every topic counts as
 * stored. From then on, only the ranges whose filters are still unknown get every message.
 *
 * The methods that return a boolean tell whether topics may have other receivers now although their classes are the same.
 */
export class StoredSubscriptions {
  readonly trie: FilterTrie<StoredSet>;
  private readonly ranges: RangeSets;
  /** The id of each store's key space, or 0 until the store has named it. */
  private readonly keySpaceIds: Map<number, number>;
  private areAllNamed: boolean;

  /** `stores` are the mesh peers of the store threads that name a key space. */
  constructor(keys: HashKeys, table: ClassTable, stores: readonly number[]) {
    this.trie = new FilterTrie(keys, table);
    this.ranges = new RangeSets(this.trie);
    this.keySpaceIds = new Map(stores.map(peer => [peer, 0]));
    this.areAllNamed = stores.length === 0;
  }

  /** The keys whose filters are still unknown, and which therefore get every message. */
  private get unknown(): readonly Boundary[] {
    return this.areAllNamed ? this.ranges.unknown : EVERYWHERE;
  }

  /** True if the filters of all stored sessions are known. */
  get isKnown(): boolean {
    return this.unknown.length === 0;
  }

  /** Returns the stores in which a tenant may have sessions with unknown filters. Only an mqtt thread knows the tenant's store. */
  unknownStoresOf(tenant: string): number[] {
    if (this.isKnown) return [];
    const isUnknown = (keySpaceId: number) =>
      keySpaceId === 0 || this.ranges.unknownIn(keySpaceId).some(keys => overlap(keys, keysOf(tenant)));
    return [...this.keySpaceIds].flatMap(([store, keySpaceId]) => (isUnknown(keySpaceId) ? store : []));
  }

  setKeySpace(store: number, keySpaceId: number): boolean {
    if ((this.keySpaceIds.get(store) ?? keySpaceId) === keySpaceId) return false;
    this.keySpaceIds.set(store, keySpaceId);
    this.areAllNamed = ![...this.keySpaceIds.values()].includes(0);
    if (keySpaceId !== 0) this.ranges.expect(keySpaceId);
    this.dropUnused();
    return true;
  }

  /** Applies a RangePart from `source`, which is a host number or OWN_NODE. */
  takeRange(source: number, part: ByteReader): boolean {
    const { unknown } = this.ranges;
    if (this.ranges.take(source, part) !== 0) this.dropUnused();
    return this.ranges.unknown !== unknown;
  }

  /** Records that the range sets of a host get no more changes. */
  endRanges(host: number): boolean {
    const { unknown } = this;
    this.ranges.end(host);
    this.dropUnused();
    return this.unknown !== unknown;
  }

  private dropUnused(): void {
    if (this.areAllNamed) this.ranges.retain([...this.keySpaceIds.values()]);
  }

  /** Appends the stored receivers of a signature to `out`. */
  match(tenant: string, signature: readonly number[], out: HostRoute[]): void {
    const { unknown } = this;
    const matched = this.trie.match(tenant, signature);
    if (matched.length + unknown.length > 0) addStoredRoutes(tenant, matched, unknown, out);
  }
}
