import type { RemoteHost } from '../../common/contract/hosts.js';
import type { Want } from '../../common/contract/interest.js';
import type { HostRoute } from '../../common/contract/routes.js';
import type { HashKeys } from '../../common/topic/hash.js';
import type { ClassTable } from './classes.js';
import { type Entry, FilterSet, FilterTrie } from './filter-trie.js';

type Host = Pick<RemoteHost, 'number' | 'name'>;

class HostSet extends FilterSet {
  readonly owner: AnnouncedFilters;

  constructor(owner: AnnouncedFilters) {
    super();
    this.owner = owner;
  }

  receiverIn(): string {
    return this.owner.id;
  }
}

/** The filter set of another node. While the node resends its set, both the previous and the new one are matched. */
export class AnnouncedFilters {
  readonly host: Host;
  /** Differs from that of all earlier objects, also if a node is listed again. */
  readonly id: string;
  /** True once the node has left. */
  isClosed = false;
  private readonly trie: FilterTrie<HostSet>;
  private current = new HostSet(this);
  next: HostSet | null = null;
  /** The union of the node's interests in the topic that is being matched. It is 0 between two matches. */
  matchedWants = 0;

  constructor(trie: FilterTrie<HostSet>, host: Host, id: string) {
    this.trie = trie;
    this.id = id;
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

  /** Drops both sets, because the node has left. The caller has the mqtt threads forget their replies. */
  close(): void {
    this.isClosed = true;
    this.abandon();
    this.trie.drop(this.current);
  }

  /** Applies one announced filter. */
  put(tenant: string, want: Want): void {
    this.trie.put(this.next ?? this.current, tenant, want);
  }
}

/** The filters that the other nodes have announced for their live subscriptions. */
export class HostFilters {
  readonly trie: FilterTrie<HostSet>;
  private readonly hosts = new Map<number, AnnouncedFilters>();
  private lastId = 0;

  constructor(keys: HashKeys, table: ClassTable) {
    this.trie = new FilterTrie(keys, table);
  }

  /** Returns the filters of a node, which are empty if it is new. */
  of(host: Host): AnnouncedFilters {
    let filters = this.hosts.get(host.number);
    if (filters === undefined)
      this.hosts.set(host.number, (filters = new AnnouncedFilters(this.trie, host, `${++this.lastId}`)));
    return filters;
  }

  remove(number: number): void {
    this.hosts.get(number)?.close();
    this.hosts.delete(number);
  }

  /** Appends the nodes of a signature to `out`, and returns the union of their interests in ordinary subscriptions. */
  match(tenant: string, signature: readonly number[], out: HostRoute[]): number {
    const owners: AnnouncedFilters[] = [];
    let groups: Map<string, HostRoute> | undefined;
    for (const entry of this.trie.match(tenant, signature)) {
      const { owner } = entry.set;
      if (owner.isClosed) continue;
      if (entry.group !== '') addGroup((groups ??= new Map()), entry);
      else if (owner.matchedWants === 0) owners.push(owner);
      if (entry.group === '') owner.matchedWants |= entry.wants;
    }
    let all = 0;
    for (const owner of owners) {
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
    if (groups !== undefined) for (const route of groups.values()) out.push(route);
    return all;
  }
}

/** Adds a node's interest in a shared group. A set that is being received overrides the previous one. */
function addGroup(groups: Map<string, HostRoute>, entry: Entry<HostSet>): void {
  const { set, wants, group, filter, ordered, weight, list } = entry;
  const { host, next } = set.owner;
  const key = `${host.number}\0${ordered}\0${group}\0${filter}`;
  if (set !== next && groups.has(key)) return;
  const route = { host: host.number, wants, group, filter, ordered, weight, name: host.name };
  groups.set(key, ordered ? { ...route, lists: [list] } : route);
}
