import type { Want } from '../contract/interest.js';
import type { HashKeys } from '../topic/hash.js';
import { TopicTrie } from '../topic/trie.js';

/** The filters whose receivers may have changed, by tenant. */
export class ChangedFilters extends Map<string, string[]> {
  add(tenant: string, filter: string): void {
    const filters = this.get(tenant);
    if (filters === undefined) this.set(tenant, [filter]);
    else filters.push(filter);
  }
}

/** One set's interest in one filter. */
export interface Entry<S> extends Readonly<Want> {
  readonly set: S;
}

/** The filters that one announcer has sent from one point on. A `FilterTrie` holds them together with those of others. */
export abstract class FilterSet {
  /** The number of entries in each tenant. */
  readonly sizes = new Map<string, number>();
  /** All ordinary filters with the same interest and weight share one entry, whose `filter` is empty. */
  readonly ordinary = new Map<number, Entry<this>>();
  isDropped = false;
  /** True if no cache can hold the entries of this dropped set any more. */
  isUncached = false;

  /** Returns whether an entry of `other` gives a tenant's topics the same receivers as an equal entry of this set. */
  abstract isTwinOf(other: this, tenant: string): boolean;
}

class TenantFilters<S> {
  readonly trie: TopicTrie<Entry<S>>;
  /** The number of entries that belong to dropped sets, and the position at which the search for them continues. */
  garbage = 0;
  cursor = 0;

  constructor(keys: HashKeys) {
    this.trie = new TopicTrie(keys);
  }
}

/** One step of a sweep visits about this many nodes of the tries, which takes at most a few milliseconds. */
const SWEEP_NODES = 1024;

/**
 * Holds many filter sets in one trie for each tenant, so that matching a topic takes one walk however many sets there
 * are. An ordinary filter costs 80 to 120 bytes in the pages of the trie (test/topic/memory.test.ts).
 *
 * A set is dropped at once as far as matches are concerned. Its entries are removed later by `sweep`, in steps, which
 * also reports the filters whose cached topics still name the set.
 */
export class FilterTrie<S extends FilterSet> {
  private readonly keys: HashKeys;
  private readonly tenants = new Map<string, TenantFilters<S>>();
  private readonly withGarbage = new Set<string>();

  constructor(keys: HashKeys) {
    this.keys = keys;
  }

  /** The number of entries, including those that await the sweep. */
  get size(): number {
    let size = 0;
    for (const { trie } of this.tenants.values()) size += trie.sizeValues;
    return size;
  }

  /** Records a set's current interest in a filter. Returns true if the topics that it matches may have other receivers. */
  put(set: S, tenant: string, want: Want): boolean {
    let filters = this.tenants.get(tenant);
    if (filters === undefined) {
      if (want.wants === 0) return false;
      this.tenants.set(tenant, (filters = new TenantFilters(this.keys)));
    }
    const { trie } = filters;
    const all = trie.get(want.filter);
    const previous = all.find(entry => entry.set === set && isOfSameGroup(entry, want));
    if (previous === undefined ? want.wants === 0 : isEqual(previous, want)) return false;
    if (want.wants !== 0) trie.add(want.filter, entryOf(set, want));
    if (previous === undefined) {
      count(set, tenant, 1);
      return !hasTwin(all, set, tenant, want);
    }
    trie.remove(want.filter, previous);
    if (want.wants !== 0) return true;
    count(set, tenant, -1);
    if (trie.sizeFilters === 0) this.tenants.delete(tenant);
    return !hasTwin(all, set, tenant, previous);
  }

  /** Appends the entries that match a topic to `out`, which must be empty. */
  match(tenant: string, topic: string, out: Entry<S>[]): void {
    const filters = this.tenants.get(tenant);
    if (filters === undefined) return;
    filters.trie.match(topic, out);
    if (filters.garbage === 0) return;
    let kept = 0;
    for (const entry of out) if (!entry.set.isDropped) out[kept++] = entry;
    out.length = kept;
  }

  /** Drops a set. Pass `isUncached` if the caller empties all topic caches. */
  drop(set: S, isUncached = false): void {
    set.isDropped = true;
    set.isUncached = isUncached;
    for (const [tenant, size] of set.sizes) {
      this.tenants.get(tenant)!.garbage += size;
      this.withGarbage.add(tenant);
    }
  }

  get hasGarbage(): boolean {
    return this.withGarbage.size > 0;
  }

  /** Removes some entries of dropped sets, and adds the filters whose receivers differ without them to `changed`. */
  sweep(changed: ChangedFilters): void {
    let nodesLeft = SWEEP_NODES;
    for (const tenant of this.withGarbage) {
      const filters = this.tenants.get(tenant)!;
      const { trie } = filters;
      const found: string[] = [];
      nodesLeft -= trie.nodeCount;
      filters.cursor = trie.listFilters(filters.cursor, SWEEP_NODES, isGarbage, found);
      for (const filter of found)
        if (this.removeGarbage(filters, tenant, filter)) changed.add(tenant, filter);
      if (filters.garbage === 0) this.withGarbage.delete(tenant);
      if (trie.sizeFilters === 0) this.tenants.delete(tenant);
      if (nodesLeft <= 0) return;
    }
  }

  private removeGarbage(filters: TenantFilters<S>, tenant: string, filter: string): boolean {
    const all = filters.trie.get(filter);
    let isChanged = false;
    for (const entry of all) {
      if (!entry.set.isDropped) continue;
      filters.trie.remove(filter, entry);
      filters.garbage--;
      isChanged ||= !entry.set.isUncached && !hasTwin(all, entry.set, tenant, entry);
    }
    return isChanged;
  }
}

function isGarbage({ set }: Entry<FilterSet>): boolean {
  return set.isDropped;
}

function count({ sizes }: FilterSet, tenant: string, by: number): void {
  const size = (sizes.get(tenant) ?? 0) + by;
  if (size === 0) sizes.delete(tenant);
  else sizes.set(tenant, size);
}

function entryOf<S extends FilterSet>(set: S, { filter, wants, group, ordered, weight }: Want): Entry<S> {
  if (group !== '') return { set, filter, wants, group, ordered, weight };
  const key = weight * 256 + wants;
  let entry = set.ordinary.get(key);
  if (entry === undefined)
    set.ordinary.set(key, (entry = { set, filter: '', wants, group, ordered, weight }));
  return entry;
}

function isOfSameGroup(one: Readonly<Want>, other: Readonly<Want>): boolean {
  return one.group === other.group && one.ordered === other.ordered;
}

function isEqual(one: Readonly<Want>, other: Readonly<Want>): boolean {
  return one.wants === other.wants && one.weight === other.weight && isOfSameGroup(one, other);
}

/** Returns whether another set among the entries of one filter yields the same receivers as `want` does in `set`. */
function hasTwin<S extends FilterSet>(
  all: readonly Entry<S>[],
  set: S,
  tenant: string,
  want: Readonly<Want>,
): boolean {
  return all.some(
    other =>
      other.set !== set && !other.set.isDropped && isEqual(other, want) && set.isTwinOf(other.set, tenant),
  );
}
