import type { Config } from '../../broker/config/config.js';
import { memoryBytesOf } from '../../broker/config/memory.js';
import { within } from '../../common/base/io/timeout.js';
import { modulesOf } from './modules.js';
import { openFilesMax } from './process/file-limit.js';
import { extraStoresIn, storeFolder } from './store-folders.js';
import { cpuShare } from './threads/cpus.js';
import { planThreads, type ThreadPlan } from './threads/plan.js';
import type { Thread } from './threads/threads.js';

/** A store of the default group besides `apply-0`. It holds ranges of sessions, and nothing else. */
export interface ExtraStore {
  /** The store's number within the group, from 1. */
  readonly number: number;
  /** True if the store is no longer configured, and runs only to hand its ranges over. */
  readonly isRetiring: boolean;
}

export interface StorePlan {
  readonly plan: ThreadPlan;
  /** The stores that are configured, and then the others that are on the disk. */
  readonly extra: readonly ExtraStore[];
  /** The number of all store threads. */
  readonly apply: number;
}

/** Plans the threads of a node. `stores` holds the configuration of each group's first store. */
export function planWithStores({ threads, storage, node }: Config, stores: readonly Config[]): StorePlan {
  const modules = stores.reduce((all, store) => all | modulesOf(store), 0);
  // A store in memory restarts empty. Nothing would recreate its ranges while the other stores hold the rest.
  const maySpread = stores[0]!.services.inbox.enabled && storage.kind === 'disk';
  const plan = planThreads(
    threads,
    { ...cpuShare(), memoryBytesMax: memoryBytesOf(node.memoryBytesMax), filesMax: openFilesMax() },
    modules,
    stores.length,
    maySpread,
  );
  const onDisk = storage.kind === 'disk' ? extraStoresIn(node.dataDir) : [];
  const extra = [
    ...Array.from({ length: plan.extra }, (_, at) => ({ number: at + 1, isRetiring: false })),
    ...onDisk.filter(number => number > plan.extra).map(number => ({ number, isRetiring: true })),
  ];
  return { plan, extra, apply: extra.length === 0 ? plan.apply : stores.length + extra.length };
}

/** Returns the configuration of an extra store's thread, given that of `apply-0`. */
export function configOfExtraStore(config: Config, { number, isRetiring }: ExtraStore): Config {
  const { node, services, storage } = config;
  return {
    ...config,
    node: { ...node, dataDir: storeFolder(node.dataDir, number) },
    services: { ...services, inbox: { enabled: true }, retain: { enabled: false } },
    storage: isRetiring ? { ...storage, kind: 'disk' } : storage,
  };
}

const STORED_MS_MAX = 10_000;

/**
 * Divides the mqtt threads among the stores. A thread cannot change its store without disconnecting its sessions, so
 * this is done once, before the listeners open.
 */
export class Gateways {
  /** The mesh indexes of the stores among which the mqtt threads are divided. It is empty while all use `apply-0`. */
  peers: readonly number[] = [];
  private stored: Promise<unknown> = Promise.resolve();
  private threads: readonly Thread[] = [];

  /** `threads` are `apply-0` and the configured extra stores. Call this before they start. */
  watch(threads: readonly Thread[]): void {
    this.threads = threads;
    const reports = threads.slice(1).map(thread => {
      const { onReport } = thread;
      return new Promise<void>(resolve => {
        thread.onReport = report => (report.kind === 'stored' ? resolve() : onReport(report));
      });
    });
    this.stored = Promise.all(reports);
  }

  /** Call this once `apply-0` can serve. */
  async assign(mqtt: readonly Thread[]): Promise<void> {
    if (this.threads.length < 2 || mqtt.length < 2) return;
    await within(STORED_MS_MAX, this.stored);
    this.peers = this.threads.map(({ peer }) => peer);
    for (const thread of mqtt) thread.send({ kind: 'gateway', peer: this.of(thread.index)! });
  }

  /** Returns the store of an mqtt thread, or undefined while all use `apply-0`. */
  of(shard: number): number | undefined {
    return this.peers[shard % this.peers.length];
  }
}
