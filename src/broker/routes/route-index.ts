import type { ByteReader, ByteWriter } from '../../common/base/bytes.js';
import { type HostRoute, readMatch, writeMatched } from '../../common/contract/routes.js';
import type { HashKeys } from '../../common/topic/hash.js';
import { isLocal, isUnstored } from '../../common/topic/topic.js';
import { ClassTable } from './classes.js';
import { HostFilters } from './host-filters.js';
import type { Origin } from './origin.js';
import { Routes } from './routes.js';
import { StoredSubscriptions } from './stored.js';

export interface IndexOptions {
  /** The hash keys of the node. The mqtt threads must have the same. */
  readonly keys: HashKeys;
  readonly groupMembersMax: number;
  /** The mesh peers of the store threads that name the key spaces of stored sessions (stored.ts). */
  readonly storePeers: readonly number[];
}

/** The filters that a topic is matched against. */
export class RouteIndex {
  readonly table: ClassTable;
  readonly routes: Routes;
  readonly stored: StoredSubscriptions;
  readonly hosts: HostFilters;

  constructor({ keys, groupMembersMax, storePeers }: IndexOptions, origin: Origin | null) {
    this.table = new ClassTable(keys);
    this.routes = new Routes(this.table, groupMembersMax, origin);
    this.stored = new StoredSubscriptions(keys, this.table, storePeers);
    this.hosts = new HostFilters(keys, this.table);
  }

  /**
   * Reads a ROUTES_MATCH, and writes the signature and the receivers of its topic. They hold for all topics of the tenant
   * that have this signature and are equally stored and local.
   */
  match(request: ByteReader, reply: ByteWriter): void {
    const { tenant, topic } = readMatch(request);
    const signature = this.table.signatureOf(tenant, topic);
    const routes = this.routes.match(tenant, signature);
    const hosts: HostRoute[] = [];
    if (!isLocal(topic)) this.hosts.match(tenant, signature, hosts);
    if (!isUnstored(topic)) this.stored.match(tenant, signature, hosts);
    writeMatched(reply, { signature, routes, hosts, unknownStores: this.stored.unknownStoresOf(tenant) });
  }

  /** True while `sweep` has work. */
  get hasGarbage(): boolean {
    return this.hosts.trie.hasGarbage || this.stored.trie.hasGarbage;
  }

  /** Removes some entries of dropped filter sets. */
  sweep(): void {
    this.hosts.trie.sweep();
    this.stored.trie.sweep();
  }
}
