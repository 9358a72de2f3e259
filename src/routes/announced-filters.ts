import type { RemoteHost } from '../contract/hosts.js';
import type { Want } from '../contract/interest.js';
import type { HostRoute } from '../contract/routes.js';
import type { HashKeys } from '../topic/hash.js';
import { HostFilters } from './host-filters.js';

/** The filter set of another node. While the node resends its set, both the previous and the new one are matched. */
export class AnnouncedFilters {
  private readonly host: Pick<RemoteHost, 'number' | 'name'>;
  private readonly keys: HashKeys;
  private filters: HostFilters;
  private next: HostFilters | null = null;

  constructor(keys: HashKeys, host: Pick<RemoteHost, 'number' | 'name'>) {
    this.keys = keys;
    this.host = host;
    this.filters = new HostFilters(keys);
  }

  get isReceivingSet(): boolean {
    return this.next !== null;
  }

  /** Starts receiving a new set. */
  begin(): void {
    this.next = new HostFilters(this.keys);
  }

  /** Replaces the set with the one that has just been completed. */
  complete(): void {
    if (this.next !== null) this.filters = this.next;
    this.next = null;
  }

  /** Drops a new set that will never be completed. */
  abandon(): void {
    this.next = null;
  }

  /** Applies one announced filter. Returns true if the topics that it matches may have other receivers now. */
  put(tenant: string, want: Want): boolean {
    const { next, filters } = this;
    if (next === null) return filters.put(tenant, want);
    return next.put(tenant, want) && !filters.has(tenant, want);
  }

  match(tenant: string, topic: string, out: HostRoute[]): void {
    this.filters.match(tenant, topic, this.host, out);
    this.next?.match(tenant, topic, this.host, out);
  }
}
