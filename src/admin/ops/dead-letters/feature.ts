/** Shows the dead letters that bridges, sinks and queues keep (contract/dead-letters.ts), and deletes those that are too old. */

import { servesTenant } from '../../../broker/config/bridge-tenants.js';
import { sinkKindOf } from '../../../broker/config/bridge-urls.js';
import { STATISTIC } from '../../../broker/tenants/tenants.js';
import type { Dates } from '../../../common/base/dates.js';
import { everyTick } from '../../../common/base/io/every-tick.js';
import { DROP, DROPS } from '../../../common/base/metrics.js';
import type { Closable } from '../../../common/base/scope.js';
import { PAGE_ITEMS_MAX } from '../../../common/clients/clients.js';
import { QUEUE_SOURCE_PREFIX } from '../../../common/contract/dead-letters.js';
import { overlaps } from '../../../common/topic/topic.js';
import { type FeatureContext, feature, type Hooks } from '../../control/control.js';
import type { Finding } from '../../control/finding.js';
import { bridgesFeature } from '../bridges/feature.js';
import { clientsFeature } from '../clients/feature.js';
import { queuesFeature } from '../queues/feature.js';
import { tenantsFeature } from '../tenants/feature.js';
import type { LetterSources, SourceKind } from './commands.js';
import type { SourceName, SourceRow } from './report.js';

const SWEEP_SECONDS = 60;

export const deadLettersFeature = feature({
  name: 'dead-letters',
  start: context => new DeadLetterControl(context),
  routes: async letters => (await import('./routes.js')).deadLetterRoutes(letters),
  metrics: async letters => (await import('./metrics.js')).deadLetterMetrics(letters),
  findings: (letters, _, isThorough) => letters.findings(isThorough),
});

export class DeadLetterControl implements Hooks, LetterSources {
  readonly access;
  private readonly context: FeatureContext;
  private readonly bridges;
  private readonly queues;
  private ticking: Closable | undefined;
  private isSweeping = false;
  /** The first sweep under new limits also sets the expiry of the sessions that are empty. */
  private hasSwept = false;
  private hadLetters = false;

  constructor(context: FeatureContext) {
    this.context = context;
    this.access = context.use(clientsFeature).access;
    this.bridges = context.use(bridgesFeature);
    this.queues = context.use(queuesFeature);
  }

  get dates(): Dates {
    return this.context.time.dates;
  }

  get limits(): LetterSources['limits'] {
    return this.context.config.limits;
  }

  /** A node that runs a bridge, a sink or a queue sweeps and measures all dead letters. */
  get runsSource(): boolean {
    return this.bridges.running.length > 0 || this.queues.own().some(one => one.status);
  }

  /** False if the cluster had no dead letter a moment ago, which saves a search through all tenants. */
  get mayHaveLetters(): boolean {
    return (this.context.use(tenantsFeature).exchange.total[STATISTIC.LETTER_BYTES] ?? 0) > 0;
  }

  async kindOf({ tenant, source }: SourceName): Promise<SourceKind | undefined> {
    if (source.startsWith(QUEUE_SOURCE_PREFIX))
      return (await this.declaredFilters({ tenant, source })).length > 0 ? 'queue' : undefined;
    const row = (await this.bridges.report(tenant)).items.find(({ name }) => name === source);
    return row && (sinkKindOf(row.url) === undefined ? 'bridge' : 'sink');
  }

  async filtersOf(name: SourceName): Promise<string[]> {
    const group = name.source.slice(QUEUE_SOURCE_PREFIX.length);
    const prefix = `$share/${group}/`;
    const declared = await this.declaredFilters(name);
    const { clients } = this.context.use(clientsFeature);
    const { items } = await clients.subscriptions({ tenant: name.tenant, group, limit: PAGE_ITEMS_MAX });
    const shared = items.flatMap(({ filter }) =>
      filter.startsWith(prefix) ? filter.slice(prefix.length) : [],
    );
    return [
      ...new Set([...declared, ...shared.filter(filter => declared.some(one => overlaps(one, filter)))]),
    ];
  }

  /** Returns the filter of a queue as each node has it. */
  private async declaredFilters({ tenant, source }: SourceName): Promise<string[]> {
    const { responses } = await this.queues.requestAll(tenant);
    return responses.flatMap(({ value }) =>
      value.flatMap(({ queue }) => (QUEUE_SOURCE_PREFIX + queue.name === source ? queue.filter : [])),
    );
  }

  async findings(isThorough: boolean): Promise<Finding[]> {
    if (!isThorough && !this.hadLetters && this.bridges.statuses.length + this.queues.own().length === 0)
      return [];
    const { letterFindings, reportLetters } = await import('./report.js');
    const { items } = await reportLetters(this.access);
    this.hadLetters = items.length > 0;
    return letterFindings(await this.withoutRemovedSinks(items));
  }

  /** Nothing is left to repair about a removed bridge or sink. Its dead letters stay, and can still be listed. */
  private async withoutRemovedSinks(rows: readonly SourceRow[]): Promise<readonly SourceRow[]> {
    const isQueue = ({ source }: SourceRow) => source.startsWith(QUEUE_SOURCE_PREFIX);
    if (rows.every(isQueue)) return rows;
    const { items, leftovers = [], missing } = await this.bridges.report();
    const isKnown = ({ tenant, source }: SourceRow) =>
      [...items, ...leftovers].some(one => servesTenant(one, tenant) && one.name === source);
    return missing.length > 0 ? rows : rows.filter(row => isQueue(row) || isKnown(row));
  }

  open(): void {
    this.close();
    this.hasSwept = false;
    const seconds = Math.min(SWEEP_SECONDS, this.limits.deadLetterSecondsMax ?? SWEEP_SECONDS);
    this.ticking = everyTick(seconds * 1_000, () => void this.sweep());
  }

  reload(): void {
    if (this.ticking !== undefined) this.open();
  }

  close(): void {
    void this.ticking?.close();
    this.ticking = undefined;
  }

  private async sweep(): Promise<void> {
    if (this.isSweeping || !this.runsSource || (this.hasSwept && !this.mayHaveLetters)) return;
    this.hasSwept = true;
    const { threads, env } = this.context;
    this.isSweeping = true;
    const onExpired = (name: SourceName, messages: number) => {
      threads.block.values[DROPS + DROP.EXPIRED]! += messages;
      env.log.warn(
        { ...name, messages },
        'dead letters have reached limits.deadLetterSecondsMax, and are deleted',
      );
    };
    const { expireLetters } = await import('./commands.js');
    await expireLetters(this, onExpired).catch(error =>
      env.log.error({ err: String(error) }, 'old dead letters could not be deleted'),
    );
    this.isSweeping = false;
  }
}
