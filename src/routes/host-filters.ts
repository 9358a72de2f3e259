import type { RemoteHost } from '../contract/hosts.js';
import type { Want } from '../contract/interest.js';
import type { HostRoute } from '../contract/routes.js';
import type { HashKeys } from '../topic/hash.js';
import { TopicTrie } from '../topic/trie.js';

/** What the members of a shared group on a node want. */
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
 * The filters that one other node has announced, by tenant. What an ordinary filter wants is a small number, so a
 * million of them cost no object, but 70 to 110 bytes each in the pages of a trie (test/topic/memory.test.ts).
 * A set of its own for each node: it goes in one piece with the node, and what a topic finds in ten sets takes ten short walks.
 */
export class HostFilters {
  private readonly keys: HashKeys;
  private readonly tenants = new Map<string, TopicTrie<number | GroupWant>>();

  constructor(keys: HashKeys) {
    this.keys = keys;
  }

  /** Filters of all tenants. */
  get size(): number {
    let size = 0;
    for (const { sizeFilters } of this.tenants.values()) size += sizeFilters;
    return size;
  }

  /** Whether exactly this is wanted already. */
  has(tenant: string, want: Want): boolean {
    const trie = this.tenants.get(tenant);
    const held = trie === undefined ? undefined : heldOf(trie, want);
    if (held === undefined) return want.wants === 0;
    return isSame(held, want);
  }

  /** Takes in what is wanted of a filter now; false if exactly this was wanted already. */
  put(tenant: string, want: Want): boolean {
    let trie = this.tenants.get(tenant);
    if (trie === undefined) {
      if (want.wants === 0) return false;
      this.tenants.set(tenant, (trie = new TopicTrie(this.keys)));
    }
    const held = heldOf(trie, want);
    if (held === undefined ? want.wants === 0 : isSame(held, want)) return false;
    if (held !== undefined) trie.remove(want.filter, held);
    if (want.wants !== 0) trie.add(want.filter, want.group === '' ? want.wants : new GroupWant(want));
    else if (trie.sizeFilters === 0) this.tenants.delete(tenant);
    return true;
  }

  /** Appends what the host wants of a topic; what is in `out` of it already is put together with it. */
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

function heldOf(trie: TopicTrie<number | GroupWant>, want: Want): number | GroupWant | undefined {
  for (const held of trie.get(want.filter)) {
    if (typeof held === 'number' ? want.group === '' : isOfGroup(held, want)) return held;
  }
  return undefined;
}

function isOfGroup(held: GroupWant, { group, ordered }: Want): boolean {
  return held.group === group && held.ordered === ordered;
}

function isSame(held: number | GroupWant, { wants, weight }: Want): boolean {
  return typeof held === 'number' ? held === wants : held.wants === wants && held.weight === weight;
}

function putGroup(out: HostRoute[], route: HostRoute): void {
  const at = out.findIndex(
    ({ host, group, filter, ordered }) =>
      host === route.host && group === route.group && filter === route.filter && ordered === route.ordered,
  );
  if (at < 0) out.push(route);
  else out[at] = route;
}
