import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { WANTS } from '../contract/interest.js';
import { type HostRoute, readMatch, writeMatchedHosts } from '../contract/routes.js';
import type { HashKeys } from '../topic/hash.js';
import { isLocal, isReserved } from '../topic/topic.js';
import type { ChangedFilters } from './filter-trie.js';
import { HostFilters } from './host-filters.js';
import type { Origin } from './origin.js';
import { Routes } from './routes.js';
import { StoredSubscriptions } from './stored.js';

export interface IndexOptions {
  readonly keys: HashKeys;
  readonly groupMembersMax: number;
  /** Mesh index of each mqtt shard, by shard number. */
  readonly shardPeers: readonly number[];
  /** The mesh peers of the store threads that report the filters of stored sessions (stored.ts). */
  readonly storePeers: readonly number[];
}

/** The filters that a topic is matched against. */
export class RouteIndex {
  readonly routes: Routes;
  readonly stored: StoredSubscriptions;
  readonly hosts: HostFilters;
  private readonly matched: HostRoute[] = [];

  constructor({ keys, groupMembersMax, storePeers }: IndexOptions, origin: Origin | null) {
    this.routes = new Routes(keys, groupMembersMax, origin);
    this.stored = new StoredSubscriptions(keys, storePeers);
    this.hosts = new HostFilters(keys);
  }

  /** Reads a ROUTES_MATCH, and writes the receivers of its topic. */
  match(request: ByteReader, reply: ByteWriter): void {
    const { matched } = this;
    const { tenant, topic } = readMatch(request);
    let wants = this.routes.match(tenant, topic, reply);
    if (!isLocal(topic)) wants |= this.hosts.match(tenant, topic, matched);
    if (!isReserved(topic)) this.stored.match(tenant, topic, (wants & WANTS.STORED) !== 0, matched);
    writeMatchedHosts(reply, matched);
    matched.length = 0;
  }

  /** True while `sweep` has work. */
  get hasGarbage(): boolean {
    return this.hosts.trie.hasGarbage || this.stored.trie.hasGarbage;
  }

  /** Removes some entries of dropped filter sets, and adds the filters that caches must forget to `changed`. */
  sweep(changed: ChangedFilters): void {
    this.hosts.trie.sweep(changed);
    this.stored.trie.sweep(changed);
  }
}
