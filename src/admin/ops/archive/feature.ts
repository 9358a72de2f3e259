/**
 * Records messages in Parquet files, and answers queries about them. archive/archive.ts describes the part on one node.
 *
 * | file | contents |
 * | --- | --- |
 * | record.ts | the settings and deletions of each tenant, from the configuration file and from the records |
 * | runner.ts, thread.ts, recorder-link.ts | the archive thread, and its connections to the threads that record |
 * | service.ts, queries.ts, turns.ts | the answers of one node, their merging, and the tenants' shares of the queries |
 * | commands.ts | the changes of settings, the deletions, the report and its findings |
 * | unconfirmed-limits.ts | the consent to lower limits in the configuration file |
 */
import { isDeepStrictEqual } from 'node:util';
import { prefixOf, type Records } from '../../../broker/records/records.js';
import { TENANT } from '../../../broker/records/tenants.js';
import { type FeatureContext, feature, type Hooks } from '../../control/control.js';
import { recordsFeature } from '../records/feature.js';
import { ARCHIVE, type ArchiveRecord, plansOf, settingsInFile } from './record.js';
import { ArchiveRunner } from './runner.js';
import { type ArchiveService, serveArchive } from './service.js';

export const archiveFeature = feature({
  name: 'archive',
  start: context => new Archive(context),
  routes: async archive => (await import('./routes.js')).archiveRoutes(archive),
  metrics: async ({ runner }) => (await import('./metrics.js')).archiveMetrics(runner),
  findings: async archive =>
    archive.isInUse ? (await import('./commands.js')).archiveFindings(archive) : [],
});

export class Archive implements Hooks {
  readonly context: FeatureContext;
  readonly records: Records;
  readonly runner: ArchiveRunner;
  readonly service: ArchiveService;
  /** The records by tenant. */
  readonly stored = new Map<string, ArchiveRecord>();
  private readonly deleting = new Set<string>();
  /** The tenants whose limits the configuration file has changed, also by no longer naming them. */
  private readonly unconfirmed = new Set<string>();
  private isStarted = false;

  constructor(context: FeatureContext) {
    const { stored, deleting } = this;
    this.context = context;
    this.records = context.use(recordsFeature).records;
    this.runner = new ArchiveRunner(context);
    this.service = serveArchive(context, this.runner, stored);
    this.records.watch(ARCHIVE, (key, record) => {
      if (record !== undefined && !isDeepStrictEqual(record.settings, stored.get(record.tenant)?.settings))
        this.unconfirmed.delete(record.tenant);
      if (record === undefined) stored.delete(key.slice(prefixOf(ARCHIVE).length));
      else stored.set(record.tenant, record);
      if (this.isStarted) this.reload();
    });
    this.records.watch(TENANT, (key, record) => {
      const tenant = key.slice(prefixOf(TENANT).length);
      const hasChanged = record?.state === 'deleting' ? deleting.add(tenant) : deleting.delete(tenant);
      if (hasChanged && this.isStarted) this.reload();
    });
    this.isStarted = true;
    this.reload();
  }

  /** True if this node knows of a recorded tenant, or has files. */
  get isInUse(): boolean {
    const all = [
      ...settingsInFile(this.context.config).values(),
      ...[...this.stored.values()].map(one => one.settings),
    ];
    return (
      this.runner.isRunning || all.some(settings => settings !== undefined && settings.filters.length > 0)
    );
  }

  open(): Promise<void> {
    return this.runner.checkLock();
  }

  /** The tenants in `confirmed` get their configured limits even if those delete files. */
  reload(confirmed: readonly string[] = []): void {
    const { stored, deleting, unconfirmed } = this;
    const inFile = settingsInFile(this.context.config);
    // An embedded broker has no reload that could confirm them.
    if (!this.context.node.isEmbedded) for (const tenant of inFile.keys()) unconfirmed.add(tenant);
    for (const tenant of confirmed) unconfirmed.delete(tenant);
    this.runner.configure(plansOf(stored.values(), inFile, deleting, unconfirmed));
  }

  close(): Promise<void> {
    return this.runner.close();
  }
}
