import { HELD_AMOUNTS } from './admissions.js';
import {
  addStatistics,
  NO_STATISTICS,
  type QuotaShortage,
  STATISTICS_LENGTH,
  type Statistics,
  trimStatistics,
  type UsageReport,
  type UsageRow,
} from './tenants.js';

/** A node's report to another. The receiver of `wantsAll` answers with all its figures. */
export interface NodeReport extends UsageReport {
  readonly wantsAll: boolean;
}

export interface ExchangeOptions {
  /** Sends an mqtt thread the sums of all other sources, without the amounts that it reads in shared memory. */
  readonly toThread: (thread: string, rows: readonly UsageRow[]) => void;
  /** Sends a report to a node, in order. Returns false if the link is full. */
  readonly toNode: (host: number, report: NodeReport) => boolean;
  /** Tells this node's stores of the quotas that are short on any node. */
  readonly toStores?: (shortages: readonly QuotaShortage[]) => void;
}

/** A report to a node ends after this many characters of names and figures, which keeps it far below 1 MiB. */
const REPORT_LENGTH_MAX = 64 * 1024;

/** The figures of several sources, and their sum for each tenant. */
class Ledger<Source> {
  readonly sums = new Map<string, Statistics>();
  /** The sum over all tenants. */
  total = NO_STATISTICS;
  /** The tenants whose sums have changed since this set was last cleared. */
  readonly changed = new Set<string>();
  private readonly sources = new Map<Source, Map<string, Statistics>>();

  sumOf(tenant: string): Statistics {
    return this.sums.get(tenant) ?? NO_STATISTICS;
  }

  statisticsOf(source: Source, tenant: string): Statistics {
    return this.sources.get(source)?.get(tenant) ?? NO_STATISTICS;
  }

  take(source: Source, { rows, isFirst }: UsageReport): void {
    if (isFirst) this.drop(source);
    const known = this.sources.getOrInsertComputed(source, () => new Map());
    for (const [tenant, statistics] of rows) {
      this.add(tenant, addStatistics(statistics, known.get(tenant) ?? NO_STATISTICS, -1), 1);
      put(known, tenant, statistics);
    }
  }

  drop(source: Source): void {
    for (const [tenant, statistics] of this.sources.get(source) ?? []) this.add(tenant, statistics, -1);
    this.sources.delete(source);
  }

  private add(tenant: string, statistics: Statistics, factor: number): void {
    put(this.sums, tenant, addStatistics(this.sumOf(tenant), statistics, factor));
    this.total = addStatistics(this.total, statistics, factor);
    this.changed.add(tenant);
  }
}

function put(map: Map<string, Statistics>, tenant: string, statistics: Statistics): void {
  if (statistics.length === 0) map.delete(tenant);
  else map.set(tenant, statistics);
}

function heldPartOf(statistics: Statistics): Statistics {
  return trimStatistics(statistics.map((statistic, at) => (HELD_AMOUNTS.includes(at) ? statistic : 0)));
}

/** Sums the reports of a node's threads and of the other nodes, and passes the changes on at each `flush`. */
export class UsageExchange {
  private readonly options: ExchangeOptions;
  private readonly local = new Ledger<string>();
  /** The part of `local` that the mqtt threads read from each other (admissions.ts). */
  private readonly held = new Ledger<string>();
  private readonly remote = new Ledger<number>();
  /** The mqtt threads, each with whether it needs all figures. */
  private readonly threads = new Map<string, boolean>();
  /** The other nodes, each with whether it needs all figures and whether it is to be asked for all of its own. */
  private readonly nodes = new Map<number, { needsAll: boolean; wantsAll: boolean }>();

  constructor(options: ExchangeOptions) {
    this.options = options;
  }

  /** The usage of this node, by tenant. */
  get ofNode(): ReadonlyMap<string, Statistics> {
    return this.local.sums;
  }

  /** The tenants that have figures on any node. */
  get tenants(): Set<string> {
    return new Set([...this.local.sums.keys(), ...this.remote.sums.keys()]);
  }

  /** The usage of all tenants together, on the whole cluster. */
  get total(): Statistics {
    return addStatistics(this.local.total, this.remote.total);
  }

  ofCluster(tenant: string): Statistics {
    const [local, remote] = [this.local.sumOf(tenant), this.remote.sumOf(tenant)];
    // Several features read all tenants every few seconds, and most tenants are on one side only.
    if (local.length === 0 || remote.length === 0) return local.length === 0 ? remote : local;
    return addStatistics(local, remote);
  }

  fromThread(thread: string, report: UsageReport, isMqtt: boolean): void {
    this.local.take(thread, report);
    if (!isMqtt) return;
    const rows = report.rows.map(([tenant, statistics]): UsageRow => [tenant, heldPartOf(statistics)]);
    this.held.take(thread, { ...report, rows });
    if (report.isFirst) this.threads.set(thread, true);
    if (report.shortages !== undefined) this.spread(report.shortages);
  }

  /** Any node may store a tenant's sessions. A full link loses the report, which is repeated while the shortage lasts. */
  private spread(shortages: readonly QuotaShortage[]): void {
    const { toStores, toNode } = this.options;
    toStores?.(shortages);
    for (const host of this.nodes.keys())
      toNode(host, { rows: [], isFirst: false, wantsAll: false, shortages });
  }

  private elsewhere(thread: string, tenant: string): Statistics {
    const { local, held } = this;
    const heldByOthers = addStatistics(held.sumOf(tenant), held.statisticsOf(thread, tenant), -1);
    return addStatistics(
      this.ofCluster(tenant),
      addStatistics(local.statisticsOf(thread, tenant), heldByOthers),
      -1,
    );
  }

  /** Begins the exchange with a node. It is asked for all figures, because it may not have noticed a partition. */
  nodeJoined(host: number): void {
    this.nodes.set(host, { needsAll: true, wantsAll: true });
  }

  nodeLeft(host: number): void {
    this.nodes.delete(host);
    this.remote.drop(host);
  }

  fromNode(host: number, report: NodeReport): void {
    const node = this.nodes.get(host);
    if (node === undefined) return;
    this.remote.take(host, report);
    node.needsAll ||= report.wantsAll;
    if (report.shortages !== undefined) this.options.toStores?.(report.shortages);
  }

  /** Sends the changes. Returns false if a link was full, and `flush` must be called again later. */
  flush(): boolean {
    const { local, remote, threads, options } = this;
    const changed = new Set([...local.changed, ...remote.changed]);
    for (const [thread, needsAll] of threads) {
      const rows = Array.from(
        needsAll ? this.tenants : changed,
        (tenant): UsageRow => [tenant, this.elsewhere(thread, tenant)],
      );
      if (rows.length > 0) options.toThread(thread, rows);
      threads.set(thread, false);
    }
    const isSent = this.reportToNodes();
    local.changed.clear();
    this.held.changed.clear();
    remote.changed.clear();
    return isSent;
  }

  private reportToNodes(): boolean {
    const { local, options } = this;
    let isAllSent = true;
    for (const [host, node] of this.nodes) {
      const { needsAll, wantsAll } = node;
      if (!needsAll && local.changed.size === 0) continue;
      const isSent = this.partsOf(needsAll ? local.sums.keys() : local.changed).every((rows, at) =>
        options.toNode(host, { rows, isFirst: needsAll && at === 0, wantsAll: wantsAll && at === 0 }),
      );
      node.needsAll = !isSent;
      node.wantsAll &&= !isSent;
      isAllSent &&= isSent;
    }
    return isAllSent;
  }

  private partsOf(tenants: Iterable<string>): UsageRow[][] {
    const parts: UsageRow[][] = [[]];
    let length = 0;
    for (const tenant of tenants) {
      if (length >= REPORT_LENGTH_MAX) {
        parts.push([]);
        length = 0;
      }
      parts.at(-1)!.push([tenant, this.local.sumOf(tenant)]);
      length += tenant.length + STATISTICS_LENGTH;
    }
    return parts;
  }
}
