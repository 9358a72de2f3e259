import { assert } from '../../common/base/assert.js';
import type { Want } from '../../common/contract/interest.js';
import type { HashKeys } from '../../common/topic/hash.js';
import { TopicTrie } from '../../common/topic/trie.js';
import { Classes, type ClassTable } from './classes.js';

/** One set's interest in one filter. */
export interface Entry<S> extends Readonly<Want> {
  readonly set: S;
  /** The last result of `describe`, because changes come tenant by tenant. */
  described?: { readonly tenant: string; readonly text: string };
}

/** The filters that one announcer has sent from one point on. A `FilterTrie` holds them together with those of others. */
export abstract class FilterSet {
  /** The number of entries in each tenant. */
  readonly sizes = new Map<string, number>();
  /** All ordinary filters with the same interest and weight share one entry, whose `filter` is empty. */
  readonly ordinary = new Map<number, Entry<this>>();
  isDropped = false;

  /** Names the receiver of the set's topics in a tenant. Sets with the same name are interchangeable. */
  abstract receiverIn(tenant: string): string;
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
 * Holds many filter sets in one trie for each tenant, and keeps the classes of their filters current.
 * An ordinary filter costs 80 to 120 bytes in the pages of the trie (test/unit/common/topic/memory.test.ts).
 *
 * A class names receivers and not sets, so a set that repeats the ordinary filters of another one changes no class. The
 * entries of a dropped set are removed by `sweep`, in steps, and the ordinary ones count until then.
 */
export class FilterTrie<S extends FilterSet> {
  private readonly keys: HashKeys;
  private readonly tenants = new Map<string, TenantFilters<S>>();
  private readonly withGarbage = new Set<string>();
  private readonly classes: Classes<Entry<S>>;

  constructor(keys: HashKeys, table: ClassTable) {
    this.keys = keys;
    this.classes = new Classes<Entry<S>>(table, describe);
  }

  /** The number of entries, including those that await the sweep. */
  get size(): number {
    let size = 0;
    for (const { trie } of this.tenants.values()) size += trie.sizeValues;
    return size;
  }

  /** Records a set's current interest in a filter. */
  put(set: S, tenant: string, want: Want): void {
    assert(!set.isDropped, 'a dropped set gets no more changes');
    let filters = this.tenants.get(tenant);
    if (filters === undefined) {
      if (want.wants === 0) return;
      this.tenants.set(tenant, (filters = new TenantFilters(this.keys)));
    }
    const { trie } = filters;
    const { filter } = want;
    const before = trie.get(filter);
    const previous = before.find(entry => entry.set === set && isOfSameGroup(entry, want));
    if (previous === undefined ? want.wants === 0 : isEqual(previous, want)) return;
    const after = before.filter(entry => entry !== previous);
    if (want.wants !== 0) {
      const entry = entryOf(set, want);
      trie.add(filter, entry);
      after.push(entry);
    }
    if (previous !== undefined) trie.remove(filter, previous);
    count(set, tenant, after.length - before.length);
    if (trie.sizeFilters === 0) this.tenants.delete(tenant);
    if (want.group === '') this.setOrdinary(tenant, filter, before, after);
    else this.setGroups(tenant, filter, after);
  }

  private setOrdinary(tenant: string, filter: string, before: Entry<S>[], after: Entry<S>[]): void {
    this.classes.setOrdinary(tenant, filter, before.filter(isOrdinary), after.filter(isOrdinary));
  }

  private setGroups(tenant: string, filter: string, entries: readonly Entry<S>[]): void {
    const groups = entries.filter(entry => !isOrdinary(entry));
    const list = () => groups.filter(entry => !isGarbage(entry));
    this.classes.setGroups(tenant, filter, groups.length > 0 ? list : null);
  }

  /** Returns the entries of a signature. An ordinary one may stand for an equal entry of another set. */
  match(tenant: string, signature: readonly number[]): Entry<S>[] {
    return this.classes.receiversOf(tenant, signature);
  }

  drop(set: S): void {
    assert(!set.isDropped, 'a set is dropped once');
    set.isDropped = true;
    for (const [tenant, size] of set.sizes) {
      this.tenants.get(tenant)!.garbage += size;
      this.withGarbage.add(tenant);
    }
  }

  get hasGarbage(): boolean {
    return this.withGarbage.size > 0;
  }

  /** Removes some entries of dropped sets. */
  sweep(): void {
    let nodesLeft = SWEEP_NODES;
    for (const tenant of this.withGarbage) {
      const filters = this.tenants.get(tenant)!;
      const { trie } = filters;
      const found: string[] = [];
      nodesLeft -= trie.nodeCount;
      filters.cursor = trie.listFilters(filters.cursor, SWEEP_NODES, isGarbage, found);
      for (const filter of found) this.removeGarbage(filters, tenant, filter);
      assert(
        filters.garbage >= 0 && filters.garbage <= trie.sizeValues,
        'the garbage of a tenant is counted',
      );
      if (filters.garbage === 0) this.withGarbage.delete(tenant);
      if (trie.sizeFilters === 0) this.tenants.delete(tenant);
      if (nodesLeft <= 0) return;
    }
  }

  private removeGarbage(filters: TenantFilters<S>, tenant: string, filter: string): void {
    const before = filters.trie.get(filter);
    const garbage = before.filter(isGarbage);
    const after = before.filter(entry => !isGarbage(entry));
    for (const entry of garbage) filters.trie.remove(filter, entry);
    filters.garbage -= garbage.length;
    if (garbage.some(isOrdinary)) this.setOrdinary(tenant, filter, before, after);
    if (!garbage.every(isOrdinary)) this.setGroups(tenant, filter, after);
  }
}

function describe(tenant: string, entry: Entry<FilterSet>): string {
  if (entry.described?.tenant !== tenant)
    entry.described = { tenant, text: [entry.set.receiverIn(tenant), entry.wants, entry.weight].join(' ') };
  return entry.described.text;
}

function isOrdinary({ group }: Readonly<Want>): boolean {
  return group === '';
}

function isGarbage({ set }: Entry<FilterSet>): boolean {
  return set.isDropped;
}

function count({ sizes }: FilterSet, tenant: string, by: number): void {
  const size = (sizes.get(tenant) ?? 0) + by;
  assert(size >= 0, 'a set loses only entries that it has');
  if (size === 0) sizes.delete(tenant);
  else sizes.set(tenant, size);
}

function entryOf<S extends FilterSet>(
  set: S,
  { filter, wants, group, ordered, weight, list }: Want,
): Entry<S> {
  if (group !== '') return { set, filter, wants, group, ordered, weight, list };
  const key = weight * 256 + wants;
  let entry = set.ordinary.get(key);
  if (entry === undefined)
    set.ordinary.set(key, (entry = { set, filter: '', wants, group, ordered, weight, list }));
  return entry;
}

function isOfSameGroup(one: Readonly<Want>, other: Readonly<Want>): boolean {
  return one.group === other.group && one.ordered === other.ordered;
}

function isEqual(one: Readonly<Want>, other: Readonly<Want>): boolean {
  return one.wants === other.wants && one.weight === other.weight && one.list === other.list;
}
