import type { MessagePort } from 'node:worker_threads';
import type { Config } from '../../../broker/config/config.js';
import type { Env } from '../../../common/base/env.js';
import { ShoalError } from '../../../common/base/errors.js';
import type { SteadyClock } from '../../../common/base/io/steady-clock.js';
import type { Closable } from '../../../common/base/scope.js';
import { TENANT_SERVICES } from '../../../storage/kv/keys.js';
import type { StoreProxy } from '../../../storage/store/proxy/proxy.js';
import type { StoreRanges } from '../../../storage/store/store.js';
import type { Migration } from '../migrate/migration.js';
import { modulesOf, servicesOf } from '../modules.js';
import { post, type StoreWorkerInput } from './store-control.js';

/** A quorum counts as lost after this long without a leader, which is longer than an election takes. */
const LEADERLESS_SECONDS = 5;

/**
 * Tells the main thread whether a store can serve sessions and retained messages: `migrating` while it copies the data
 * of an older release, `stored` once all data is available, and from then on each loss or return of the `quorum`.
 */
export class StoreAvailability implements Closable {
  /** Defined if the data directory had data to migrate. The store's turns drive it. */
  migration: Migration | undefined;
  private readonly config: Config;
  private readonly port: MessagePort;
  private readonly ranges: StoreRanges;
  private readonly proxy: StoreProxy | undefined;
  private isMigrated: boolean;
  /** The number of migration steps that were applied a second ago. */
  private migratedSteps = 0;
  private isStored = false;
  private leaderlessSeconds = 0;

  constructor({ config, port }: StoreWorkerInput, ranges: StoreRanges, proxy: StoreProxy | undefined) {
    this.config = config;
    this.port = port;
    this.ranges = ranges;
    this.proxy = proxy;
    this.isMigrated = config.storage.kind === 'memory';
  }

  /** Starts to migrate the data of an older release, if there is any. */
  async startMigration({ clock, log }: Env, time: SteadyClock): Promise<void> {
    const { dataDir } = this.config.node;
    const { V2Store } = await import('../migrate/v2-store.js');
    const v2Store = V2Store.open(dataDir);
    if (v2Store === undefined) {
      this.isMigrated = true;
      this.reportStored();
      return;
    }
    if (servicesOf(modulesOf(this.config)).size < TENANT_SERVICES.size)
      throw new ShoalError(
        'SHOAL_CONFIG_INVALID',
        `${dataDir} holds sessions and retained messages of an older release, which only a node with all modules can migrate: start it once with services.inbox.enabled and services.retain.enabled`,
      );
    const { Migration } = await import('../migrate/migration.js');
    const clocks = { nowMs: () => time.nowMs(), monotonicMs: () => clock.monotonicMs() };
    this.migration = new Migration(v2Store, this.ranges, log, clocks);
    post(this.port, { kind: 'migrating' });
  }

  /** Called after each turn. */
  reportStored(): void {
    if (this.migration?.isDone === true) this.isMigrated = true;
    if (this.isStored || !this.isMigrated || !this.ranges.isStored) return;
    if (this.proxy?.isStored === false) return;
    this.isStored = true;
    post(this.port, { kind: 'stored' });
  }

  /** Called once a second. */
  second(): void {
    if (this.isStored) this.reportQuorum();
    else if (this.isMigrated) post(this.port, { kind: 'starting', isCatchingUp: this.isCatchingUp });
    else this.reportProgress();
  }

  /** True if all local replicas hear their leaders, and some are behind them. */
  private get isCatchingUp(): boolean {
    const replicas = [...this.ranges.raft.replicas];
    return (
      replicas.some(one => one.lag.isBehind || one.isCatchingUp) &&
      replicas.every(one => one.leaderStore !== 0)
    );
  }

  private reportQuorum(): void {
    const hadQuorum = this.leaderlessSeconds < LEADERLESS_SECONDS;
    const isLed = (this.ranges.isLed || this.isCatchingUp) && this.proxy?.isLed !== false;
    this.leaderlessSeconds = isLed ? 0 : this.leaderlessSeconds + 1;
    const hasQuorum = this.leaderlessSeconds < LEADERLESS_SECONDS;
    if (hasQuorum !== hadQuorum) post(this.port, { kind: 'quorum', hasQuorum });
  }

  private reportProgress(): void {
    if (this.migration === undefined) return;
    const { done } = this.migration;
    if (done > this.migratedSteps) post(this.port, { kind: 'migrating' });
    this.migratedSteps = done;
  }

  async close(): Promise<void> {
    await this.migration?.close();
  }
}
