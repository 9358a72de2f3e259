import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { type HostRoute, readMatch, writeMatchedHosts } from '../contract/routes.js';
import type { HashKeys } from '../topic/hash.js';
import { isLocal, isReserved } from '../topic/topic.js';
import type { AnnouncedFilters } from './announced-filters.js';
import type { Origin } from './origin.js';
import { Routes } from './routes.js';
import { StoredSubscriptions } from './stored.js';

export interface IndexOptions {
  readonly keys: HashKeys;
  readonly groupMembersMax: number;
  /** Mesh index of each mqtt shard, by shard number. */
  readonly shardPeers: readonly number[];
  /** The mesh peers of the store threads, which report the filters of stored sessions. */
  readonly storePeers: readonly number[];
}

/** The filters that a topic is matched against. Each match thread has its own copy. */
export class RouteIndex {
  readonly routes: Routes;
  readonly stored: StoredSubscriptions;
  /** The filters of the other nodes, by host number. */
  readonly hosts = new Map<number, AnnouncedFilters>();
  private readonly matched: HostRoute[] = [];

  constructor({ keys, groupMembersMax, storePeers }: IndexOptions, origin: Origin | null) {
    this.routes = new Routes(keys, groupMembersMax, origin);
    this.stored = new StoredSubscriptions(keys, storePeers);
  }

  /** Reads a ROUTES_MATCH, and writes the receivers of its topic. */
  match(request: ByteReader, reply: ByteWriter): void {
    const { matched } = this;
    const { tenant, topic } = readMatch(request);
    this.routes.match(tenant, topic, reply);
    if (!isReserved(topic)) this.stored.match(tenant, topic, matched);
    if (!isLocal(topic)) for (const filters of this.hosts.values()) filters.match(tenant, topic, matched);
    writeMatchedHosts(reply, matched);
    matched.length = 0;
  }
}
