/** The tasks that the main thread gives to the archive thread. */
import type { MessagePort } from 'node:worker_threads';
import type { Piscina } from 'piscina';
import { SteadyClock, type TimeOrigin } from '../../base/io/steady-clock.js';
import type { Gap, TenantPlan } from '../archive.js';
import type { Coverage, Peer } from '../gaps.js';
import type { SeriesQuery } from '../series.js';
import type { PageQuery } from '../slices.js';
import { type ArchiveStatus, NodeArchive, type NodeArchiveOptions } from './node-archive.js';
import { Search } from './search.js';
import type { TenantFiles } from './tenant-files.js';

export interface OpenOptions extends Omit<NodeArchiveOptions, 'warn' | 'nowMs' | 'dateMs'> {
  readonly origin: TimeOrigin;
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

  open({ origin, ...options }: OpenOptions): void {
    const clock = new SteadyClock(origin);
    this.archive = new NodeArchive({
      ...options,
      warn: (fields, message) => this.warnings.push([fields, message]),
      nowMs: () => clock.nowMs(),
      dateMs: () => clock.nowMs() + origin.dateAheadMs[0]!,
    });
  }

  configure({ plans, atMs }: { readonly plans: readonly TenantPlan[]; readonly atMs: number }): void {
    this.archive.configure(plans, atMs);
  }

  attach(port: MessagePort): void {
    this.archive.attach(port);
  }

  tick(peers: readonly string[]): ArchiveStatus & { readonly warnings: readonly Warning[] } {
    this.archive.tick(peers);
    return { ...this.archive.status, warnings: this.warnings.splice(0) };
  }

  status(_: undefined): ArchiveStatus {
    return this.archive.status;
  }

  page(query: PageQuery) {
    return this.find(query.tenant, (files, damaged) => this.search.page(files, query, damaged));
  }

  series({ serialMax, ...query }: SeriesQuery & { readonly serialMax: number }) {
    return this.find(query.tenant, (files, damaged) => this.search.series(files, query, serialMax, damaged));
  }

  close(_: undefined): Promise<void> {
    return this.archive.close();
  }

  private async find<Result>(
    tenant: string,
    search: (files: TenantFiles, damaged: Gap[]) => Promise<Result>,
  ): Promise<Found<Result>> {
    const { archive } = this;
    const folder = archive.folderOf(tenant);
    if (folder === undefined) return { peers: archive.peers };
    const damaged: Gap[] = [];
    const result = await search(folder.files, damaged);
    // Files may have been deleted during the search, so the gaps are read afterwards.
    const coverage = archive.coverageOf(folder);
    return { result, coverage: { ...coverage, gaps: [...coverage.gaps, ...damaged] }, peers: archive.peers };
  }
}

export type TaskName = keyof ArchiveTasks;
export type TaskInput<Name extends TaskName> = Parameters<ArchiveTasks[Name]>[0];
export type TaskOutput<Name extends TaskName> = Awaited<ReturnType<ArchiveTasks[Name]>>;

export interface ArchiveTask {
  readonly name: TaskName;
  readonly input: unknown;
}

export type ArchivePool = Piscina<ArchiveTask, unknown>;
