import type { RemoteHost } from '../contract/hosts.js';
import type { Want } from '../contract/interest.js';
import type { HostRoute } from '../contract/routes.js';
import type { HashKeys } from '../topic/hash.js';
import { type Entry, FilterSet, FilterTrie } from './filter-trie.js';

type Host = Pick<RemoteHost, 'number' | 'name'>;

class HostSet extends FilterSet {
  readonly owner: AnnouncedFilters;

  constructor(owner: AnnouncedFilters) {
    super();
    this.owner = owner;
  }

  isTwinOf(other: this): boolean {
    return this.owner === other.owner;
  }
}

/** The filter set of another node. While the node resends its set, both the previous and the new one are matched. */
export class AnnouncedFilters {
  readonly host: Host;
  private readonly trie: FilterTrie<HostSet>;
  private current = new HostSet(this);
  next: HostSet | null = null;
  /** The union of the node's interests in the topic that is being matched. It is 0 between two matches. */
  matchedWants = 0;

  constructor(trie: FilterTrie<HostSet>, host: Host) {
    this.trie = trie;
    this.host = host;
  }

  get isReceivingSet(): boolean {
    return this.next !== null;
  }

  /** Starts receiving a new set. */
  begin(): void {
    this.abandon();
    this.next = new HostSet(this);
  }

  /** Replaces the set with the one that has just been completed. */
  complete(): void {
    if (this.next === null) return;
    this.trie.drop(this.current);
    this.current = this.next;
    this.next = null;
  }

  /** Drops a new set that will never be completed. */
  abandon(): void {
    if (this.next !== null) this.trie.drop(this.next);
    this.next = null;
  }

  /** Drops both sets, because the node has left. The caller empties all topic caches. */
  close(): void {
    if (this.next !== null) this.trie.drop(this.next, true);
    this.trie.drop(this.current, true);
  }

  /** Applies one announced filter. Returns true if the topics that it matches may have other receivers now. */
  put(tenant: string, want: Want): boolean {
    return this.trie.put(this.next ?? this.current, tenant, want);
  }
}

/** The filters that the other nodes have announced for their live subscriptions. */
export class HostFilters {
  readonly trie: FilterTrie<HostSet>;
  private readonly hosts = new Map<number, AnnouncedFilters>();
  private readonly matched: Entry<HostSet>[] = [];

  constructor(keys: HashKeys) {
    this.trie = new FilterTrie(keys);
  }

  /** Returns the filters of a node, which are empty if it is new. */
  of(host: Host): AnnouncedFilters {
    let filters = this.hosts.get(host.number);
    if (filters === undefined) this.hosts.set(host.number, (filters = new AnnouncedFilters(this.trie, host)));
    return filters;
  }

  remove(number: number): void {
    this.hosts.get(number)?.close();
    this.hosts.delete(number);
  }

  /**
   * Appends the nodes that want a topic to `out`, and returns the union of their interests in its ordinary
   * subscriptions. Equal receivers come in the same order, so that topics can share them (mqtt/routing/topic-cache.ts).
   */
  match(tenant: string, topic: string, out: HostRoute[]): number {
    const { matched } = this;
    this.trie.match(tenant, topic, matched);
    if (matched.length === 0) return 0;
    const owners: AnnouncedFilters[] = [];
    let groups: Map<string, HostRoute> | undefined;
    for (const entry of matched) {
      const { owner } = entry.set;
      if (entry.group !== '') addGroup((groups ??= new Map()), entry);
      else if (owner.matchedWants === 0) owners.push(owner);
      if (entry.group === '') owner.matchedWants |= entry.wants;
    }
    matched.length = 0;
    let all = 0;
    for (const owner of owners.sort(byNumber)) {
      const { host, matchedWants: wants } = owner;
      out.push({
        host: host.number,
        wants,
        group: '',
        filter: '',
        ordered: false,
        weight: 0,
        name: host.name,
      });
      all |= wants;
      owner.matchedWants = 0;
    }
    if (groups !== undefined) for (const key of [...groups.keys()].sort()) out.push(groups.get(key)!);
    return all;
  }
}

function byNumber(one: AnnouncedFilters, other: AnnouncedFilters): number {
  return one.host.number - other.host.number;
}

/** Adds a node's interest in a shared group. A set that is being received overrides the previous one. */
function addGroup(groups: Map<string, HostRoute>, entry: Entry<HostSet>): void {
  const { set, wants, group, filter, ordered, weight } = entry;
  const { host, next } = set.owner;
  const key = `${host.number}\0${ordered}\0${group}\0${filter}`;
  if (set === next || !groups.has(key))
    groups.set(key, { host: host.number, wants, group, filter, ordered, weight, name: host.name });
}
