import type { ByteReader } from '../base/bytes.js';
import { readChanges } from '../contract/interest.js';
import { PLACEMENT_FILTER } from '../contract/placement.js';
import { type HostRoute, STORED_PART } from '../contract/routes.js';
import { overlap } from '../kv/kv.js';
import type { HashKeys } from '../topic/hash.js';
import type { ClassTable } from './classes.js';
import { FilterTrie } from './filter-trie.js';
import { ALL_SESSIONS, keysOf, RangeSets, StoredSet } from './range-sets.js';
import { addStoredRoutes } from './topic-spans.js';

/** The state of the report of one store thread. */
class Report {
  filters: StoredSet | undefined;
  /**
   * The previous filter set, which is matched until `filters` is complete. A shared group gets only the messages that
   * are known to match it.
   */
  previous: StoredSet | undefined;
  /** True once the store has reported all its filters. */
  isComplete = false;
  /** The key space whose range sets have taken the place of the report, or 0 while the store reports. */
  genesis = 0;
  /** For each tenant that has been moved, whether this store serves it. */
  readonly serves = new Map<string, boolean>();
}

const EVERYWHERE = [ALL_SESSIONS];

/**
 * Holds the filters of the cluster's stored sessions. They come in two ways.
 *
 * From range version 7 on, the leader of each range announces them as a range set (range-sets.ts).
 *
 * Below that version, and on a lone node with one store, each store of this node has replicas of all its ranges and
 * reports all their filters (inbox/service/stored-filters.ts). Until its report is complete, every topic counts as
 * stored. So does a topic whose live route says WANTS.STORED, because a SUBACK then waits only for that route.
 *
 * At the change-over both count. A store ends its report by naming its key space, whose unknown keys then want every
 * topic. The report is kept for its shared groups until no key is unknown. When all stores have ended their reports,
 * WANTS.STORED is ignored: a subscription is either older than the version, and thus in every complete set, or it has
 * passed the barrier of its range's leader.
 *
 * The methods that return a boolean tell whether topics may have other receivers now although their classes are the same.
 */
export class StoredSubscriptions {
  readonly trie: FilterTrie<StoredSet>;
  private readonly ranges: RangeSets;
  private readonly reports: ReadonlyMap<number, Report>;

  /** `stores` are the mesh peers of the store threads that report. */
  constructor(keys: HashKeys, table: ClassTable, stores: readonly number[]) {
    this.trie = new FilterTrie(keys, table);
    this.ranges = new RangeSets(this.trie);
    this.reports = new Map(stores.map(peer => [peer, new Report()]));
  }

  /** True if the filters of all stored sessions are known. */
  get isKnown(): boolean {
    return this.ranges.unknown.length === 0 && [...this.reports.values()].every(isSufficient);
  }

  // -- Reports -------------------------------------------------------------------------------------------------

  /** Applies ROUTES_STORED. */
  takeReport(store: number, body: ByteReader): boolean {
    const report = this.reports.get(store);
    if (report === undefined) return false;
    const part = body.u8();
    if (part === STORED_PART.RANGE_SETS) return this.endReport(report, body.u53());
    const isFirst = (part & STORED_PART.FIRST) !== 0;
    if (isFirst) this.beginReport(report);
    const filters = (report.filters ??= new StoredSet(ALL_SESSIONS));
    let isMoved = false;
    readChanges(body, (tenant, want) => {
      if (want.filter === PLACEMENT_FILTER) {
        report.serves.set(tenant, want.wants !== 0);
        isMoved = true;
      } else this.trie.put(filters, tenant, want);
    });
    if ((part & STORED_PART.COMPLETE) === 0 || report.isComplete) return isFirst || isMoved;
    if (report.previous !== undefined) this.trie.drop(report.previous);
    report.previous = undefined;
    report.isComplete = true;
    return true;
  }

  private beginReport(report: Report): void {
    if (report.previous === undefined) report.previous = report.filters;
    else if (report.filters !== undefined) this.trie.drop(report.filters);
    report.filters = undefined;
    report.isComplete = false;
    report.genesis = 0;
    report.serves.clear();
  }

  private endReport(report: Report, genesis: number): boolean {
    if (report.genesis === genesis) return false;
    report.genesis = genesis;
    report.serves.clear();
    this.dropObsolete();
    return true;
  }

  /** Marks a dead store's report as incomplete until its replacement has reported again. */
  lost(store: number): boolean {
    const report = this.reports.get(store);
    if (report === undefined || report.genesis !== 0) return false;
    report.isComplete = false;
    return true;
  }

  /** Drops the reports that range sets have replaced, and the key spaces that no store uses. */
  private dropObsolete(): void {
    const geneses: number[] = [];
    for (const report of this.reports.values()) {
      geneses.push(report.genesis);
      if (report.genesis === 0 || !this.ranges.isKnown(report.genesis)) continue;
      for (const set of [report.filters, report.previous]) if (set !== undefined) this.trie.drop(set);
      report.filters = report.previous = undefined;
    }
    if (!geneses.includes(0)) this.ranges.retain(geneses);
  }

  // -- Range sets ----------------------------------------------------------------------------------------------

  /** Applies a RangePart from `source`, which is a host number or OWN_NODE. */
  takeRange(source: number, part: ByteReader): boolean {
    const { unknown } = this.ranges;
    if (this.ranges.take(source, part) !== 0) this.dropObsolete();
    return this.ranges.unknown !== unknown;
  }

  /** Records that the range sets of a host get no more changes. */
  endRanges(host: number): boolean {
    const { unknown } = this.ranges;
    this.ranges.end(host);
    this.dropObsolete();
    return this.ranges.unknown !== unknown;
  }

  // -- Matching ------------------------------------------------------------------------------------------------

  /** Appends the stored receivers of a signature to `out`. `hasStoredRoute` is true if a live route says WANTS.STORED. */
  match(tenant: string, signature: readonly number[], hasStoredRoute: boolean, out: HostRoute[]): void {
    const unknown = this.mayLack(tenant, hasStoredRoute) ? EVERYWHERE : this.ranges.unknown;
    const matched = this.trie.match(tenant, signature);
    if (matched.length + unknown.length > 0) addStoredRoutes(tenant, matched, unknown, out);
  }

  /** Returns whether the filters of all stored sessions of a tenant are known. */
  knowsAllOf(tenant: string): boolean {
    return !this.mayLack(tenant, false) && !this.ranges.unknown.some(keys => overlap(keys, keysOf(tenant)));
  }

  /**
   * Returns whether the reports may lack a subscription to a topic. That includes a tenant that has left one store and
   * not fully arrived in the next.
   */
  private mayLack(tenant: string, hasStoredRoute: boolean): boolean {
    let hasLeft = false;
    let isServed = false;
    for (const { genesis, isComplete, serves } of this.reports.values()) {
      if (genesis !== 0) continue;
      if (!isComplete || hasStoredRoute) return true;
      const isHere = serves.get(tenant);
      if (isHere === true) isServed = true;
      if (isHere === false) hasLeft = true;
    }
    return hasLeft && !isServed;
  }
}

function isSufficient({ isComplete, genesis }: Report): boolean {
  return isComplete || genesis !== 0;
}
