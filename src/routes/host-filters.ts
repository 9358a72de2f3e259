import type { RemoteHost } from '../contract/hosts.js';
import type { Want } from '../contract/interest.js';
import type { HostRoute } from '../contract/routes.js';
import type { HashKeys } from '../topic/hash.js';
import { TopicTrie } from '../topic/trie.js';

/** The interest of a shared group's members on one node. */
class GroupWant {
  readonly filter: string;
  readonly group: string;
  readonly ordered: boolean;
  readonly wants: number;
  readonly weight: number;

  constructor({ filter, group, ordered, wants, weight }: Want) {
    this.filter = filter;
    this.group = group;
    this.ordered = ordered;
    this.wants = wants;
    this.weight = weight;
  }
}

/**
 * The filters that one other node has announced, by tenant. The interest of an ordinary filter is a small number, so it
 * needs no object and costs 70 to 110 bytes in the pages of a trie (test/topic/memory.test.ts). Each node has its own
 * set, which is dropped as a whole when the node leaves. Matching a topic against ten nodes takes ten short walks.
 */
export class HostFilters {
  private readonly keys: HashKeys;
  private readonly tenants = new Map<string, TopicTrie<number | GroupWant>>();

  constructor(keys: HashKeys) {
    this.keys = keys;
  }

  /** The number of filters of all tenants. */
  get size(): number {
    let size = 0;
    for (const { sizeFilters } of this.tenants.values()) size += sizeFilters;
    return size;
  }

  /** Returns whether exactly this interest is already recorded. */
  has(tenant: string, want: Want): boolean {
    const trie = this.tenants.get(tenant);
    const existing = trie === undefined ? undefined : existingOf(trie, want);
    if (existing === undefined) return want.wants === 0;
    return isSame(existing, want);
  }

  /** Records the current interest in a filter. Returns false if nothing changed. */
  put(tenant: string, want: Want): boolean {
    let trie = this.tenants.get(tenant);
    if (trie === undefined) {
      if (want.wants === 0) return false;
      this.tenants.set(tenant, (trie = new TopicTrie(this.keys)));
    }
    const existing = existingOf(trie, want);
    if (existing === undefined ? want.wants === 0 : isSame(existing, want)) return false;
    if (existing !== undefined) trie.remove(want.filter, existing);
    if (want.wants !== 0) trie.add(want.filter, want.group === '' ? want.wants : new GroupWant(want));
    else if (trie.sizeFilters === 0) this.tenants.delete(tenant);
    return true;
  }

  /** Appends the host's interest in a topic to `out`, merging it with any entry that the host already has there. */
  match(
    tenant: string,
    topic: string,
    { number: host, name }: Pick<RemoteHost, 'number' | 'name'>,
    out: HostRoute[],
  ): void {
    const trie = this.tenants.get(tenant);
    if (trie === undefined) return;
    MATCHED.length = 0;
    trie.match(topic, MATCHED);
    let wants = 0;
    for (const want of MATCHED) {
      if (typeof want === 'number') wants |= want;
      else putGroup(out, { host, name, ...want });
    }
    MATCHED.length = 0;
    if (wants === 0) return;
    const known = out.find(route => route.host === host && route.group === '');
    if (known !== undefined) known.wants |= wants;
    else out.push({ host, wants, group: '', filter: '', ordered: false, weight: 0, name });
  }
}

const MATCHED: (number | GroupWant)[] = [];

function existingOf(trie: TopicTrie<number | GroupWant>, want: Want): number | GroupWant | undefined {
  for (const existing of trie.get(want.filter)) {
    if (typeof existing === 'number' ? want.group === '' : isOfGroup(existing, want)) return existing;
  }
  return undefined;
}

function isOfGroup(existing: GroupWant, { group, ordered }: Want): boolean {
  return existing.group === group && existing.ordered === ordered;
}

function isSame(existing: number | GroupWant, { wants, weight }: Want): boolean {
  return typeof existing === 'number'
    ? existing === wants
    : existing.wants === wants && existing.weight === weight;
}

function putGroup(out: HostRoute[], route: HostRoute): void {
  const at = out.findIndex(
    ({ host, group, filter, ordered }) =>
      host === route.host && group === route.group && filter === route.filter && ordered === route.ordered,
  );
  if (at < 0) out.push(route);
  else out[at] = route;
}
