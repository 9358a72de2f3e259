/** The tasks that the main thread gives to the archive thread. */
import { performance } from 'node:perf_hooks';
import { setTimeout as sleep } from 'node:timers/promises';
import type { MessagePort } from 'node:worker_threads';
import type { Pool } from '../../../common/base/io/pool.js';
import { SteadyClock, type TimeOrigin } from '../../../common/base/io/steady-clock.js';
import type { Gap, Retention, Selection, TenantPlan } from '../archive.js';
import type { Coverage, Peer } from '../gaps.js';
import type { SeriesQuery } from '../series.js';
import type { PageQuery } from '../slices.js';
import { type ArchiveStatus, NodeArchive, type NodeArchiveOptions } from './node-archive.js';
import { Search } from './search.js';
import type { TenantFolder } from './tenant-folder.js';

/** The node that has fixed the end of a range may be this far ahead. */
const CLOCKS_APART_MS = 1000;
/** An mqtt thread hands over its messages twice a second, unless it is overloaded. */
const HANDOVER_MS = 3000;
const POLL_MS = 20;

/** Selects the messages before `toMs`, and with `limits` only those in the files that these would delete. */
export interface CountQuery extends Selection {
  readonly limits?: Retention | undefined;
}

export interface OpenOptions extends Omit<NodeArchiveOptions, 'warn' | 'nowMs' | 'dateMs'> {
  readonly origin: TimeOrigin;
}

export interface Tick {
  /** The other nodes that serve clients, and those that record only the events of their queues. */
  readonly peers: readonly string[];
  readonly stores: readonly string[];
}

/** The main thread writes these entries to the log. */
export type Warning = readonly [fields: object, message: string];

/** The result of a query, with all that is needed to name its gaps. Only `peers` is present if the tenant has no folder. */
export interface Found<Result> {
  readonly result?: Result;
  readonly coverage?: Coverage;
  readonly peers: readonly Peer[];
}

export class ArchiveTasks {
  private readonly search = new Search();
  private readonly warnings: Warning[] = [];
  private archive!: NodeArchive;
  private dateMs!: () => number;

  open({ origin, ...options }: OpenOptions): void {
    const clock = new SteadyClock(origin);
    this.dateMs = () => clock.nowMs() + origin.dateAheadMs[0]!;
    this.archive = new NodeArchive({
      ...options,
      warn: (fields, message) => this.warnings.push([fields, message]),
      nowMs: () => clock.nowMs(),
      dateMs: this.dateMs,
    });
  }

  configure({ plans, atMs }: { readonly plans: readonly TenantPlan[]; readonly atMs: number }): void {
    this.archive.configure(plans, atMs);
  }

  attach(port: MessagePort): void {
    this.archive.attach(port);
  }

  tick({ peers, stores }: Tick): ArchiveStatus & { readonly warnings: readonly Warning[] } {
    this.archive.tick(peers, stores);
    return { ...this.archive.status, warnings: this.warnings.splice(0) };
  }

  status(_: undefined): ArchiveStatus {
    return this.archive.status;
  }

  page(query: PageQuery) {
    const beganMs = performance.now();
    return this.find(query, ({ files }, damaged) =>
      this.search.page(files, query, damaged, performance.now() - beganMs),
    );
  }

  series({ serialMax, ...query }: SeriesQuery & { readonly serialMax: number }) {
    return this.find(query, ({ files }, damaged) => this.search.series(files, query, serialMax, damaged));
  }

  count(query: CountQuery & { readonly serialMax: number }) {
    return this.find(query, (folder, damaged) => {
      const chosen = query.limits === undefined ? folder.files.all : folder.filesLostTo(query.limits);
      return this.search.count(folder.files, chosen, query, damaged);
    });
  }

  close(_: undefined): Promise<void> {
    return this.archive.close();
  }

  private async find<Result>(
    { tenant, toMs }: Selection,
    search: (folder: TenantFolder, damaged: Gap[]) => Promise<Result>,
  ): Promise<Found<Result>> {
    const { archive } = this;
    const folder = archive.folderOf(tenant);
    if (folder === undefined) return { peers: archive.peers };
    const gaps = await this.awaitMessages(toMs);
    const result = await search(folder, gaps);
    // Files may have been deleted during the search, so the gaps are read afterwards.
    const coverage = archive.coverageOf(folder);
    return { result, coverage: { ...coverage, gaps: [...coverage.gaps, ...gaps] }, peers: archive.peers };
  }

  /**
   * Waits until the mqtt threads have handed over their messages from before a date, so that every later query of the same
   * range finds the same ones. Returns a gap if that takes too long. A range that ends in the future does not wait.
   */
  private async awaitMessages(toMs: number): Promise<Gap[]> {
    const { watermark } = this.archive;
    if (toMs > this.dateMs() + CLOCKS_APART_MS) return [];
    const deadlineMs = performance.now() + HANDOVER_MS;
    while (watermark.receivedUntilMs < toMs) {
      if (performance.now() > deadlineMs)
        return [{ fromMs: watermark.receivedUntilMs, toMs, reason: 'overload' }];
      await sleep(POLL_MS);
    }
    return [];
  }
}

export type TaskName = keyof ArchiveTasks;
export type TaskInput<Name extends TaskName> = Parameters<ArchiveTasks[Name]>[0];
export type TaskOutput<Name extends TaskName> = Awaited<ReturnType<ArchiveTasks[Name]>>;

export interface ArchiveTask {
  readonly name: TaskName;
  readonly input: unknown;
}

export type ArchivePool = Pool<ArchiveTask, unknown>;
