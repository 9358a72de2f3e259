/**
 * Component `control` is what the features for operators (`ops/`) share. It knows none of them. This file defines a
 * feature, and runs a list of them in the main thread.
 *
 * | file | contents |
 * | --- | --- |
 * | nodes.ts | questions and messages to the other nodes |
 * | threads.ts, worker.ts | questions and messages between the main thread and its workers: one file for each side |
 * | cluster.ts | the membership, RPC and the overlay themselves, for the few parts that need more than nodes.ts |
 * | clock.ts | cluster time, and the dates in which it leaves the broker |
 * | election.ts | the choice of the one node that runs a task, such as a bridge |
 * | route.ts, invoke.ts, answer.ts | a route of the HTTP API; the checks of rights and schemas; a handler's response |
 * | setting.ts, setting-route.ts, consequences.ts | the definition of a kind of stored settings; its routes; what a change costs |
 * | finding.ts | a problem with its remedy, and the helpers that phrase it |
 * | metrics.ts | a family of metrics that is read at each scrape |
 *
 * A node starts its features in the order of their list, before any worker thread runs or the cluster is joined. It
 * opens them when the stores serve, just before the listeners open, and closes them in reverse order.
 *
 * Invariants
 * - Nothing here is on the path of a PUBLISH.
 * - A node without a cluster is a cluster of one, so a feature needs no second code path for it.
 * - A feature loads its routes, metrics and findings with `import()`, so they cost nothing until somebody asks.
 * - Text from another machine passes through `clean` before it reaches a terminal.
 */

import type { Config } from '../../broker/config/config.js';
import { assert } from '../../common/base/assert.js';
import type { Env } from '../../common/base/env.js';
import type { TimeOrigin } from '../../common/base/io/steady-clock.js';
import type { WatchedFile } from '../../common/base/io/watched-file.js';
import type { MemoryShare } from '../../common/base/memory-share.js';
import { type Closable, Scope } from '../../common/base/scope.js';
import type { HostList } from '../../common/contract/hosts.js';
import type { ArchivePool } from '../../integrations/archive/io/tasks.js';
import type { StoreGroups } from '../../storage/store/relay/store-groups.js';
import type { NodeClock } from './clock.js';
import type { ChainAnnouncements, ClusterState } from './cluster.js';
import type { Finding } from './finding.js';
import type { CollectedMetric } from './metrics.js';
import type { Nodes } from './nodes.js';
import type { Route } from './route.js';
import type { Threads } from './threads.js';

export interface Feature<Running = unknown, Routes extends readonly Route[] = readonly Route[]> {
  readonly name: string;
  /** Throws a ShoalError if the feature could not use this configuration. A start or a reload is then refused. */
  check?(config: Config): Promise<void>;
  /** Returns the feature's part in the main thread. The node calls the members of {@link Hooks} that the part has. */
  start(context: FeatureContext): Running | Promise<Running>;
  /** Only the handlers may use `running`, so that the routes can be listed without a node. */
  routes?(running: Running, context: FeatureContext): Promise<Routes>;
  metrics?(running: Running, context: FeatureContext): Promise<readonly CollectedMetric[]>;
  /**
   * Returns what is wrong in the whole cluster, as this node sees it. Unless `isThorough`, the feature leaves out the
   * probes of things that look well, because a dashboard asks every few seconds.
   */
  findings?(running: Running, context: FeatureContext, isThorough: boolean): Promise<readonly Finding[]>;
}

/** The optional members of a feature's part in the main thread. */
export interface Hooks {
  /** Called when the stores serve. The listeners open after it has resolved. */
  open?(): Promise<void> | void;
  /** Called when a reload has changed the configuration in place. It must not fail. */
  reload?(): void;
  /** Called when the node begins to shut down, while it still has its clients and its cluster. */
  stop?(): void;
  close?(): Promise<void> | void;
  /** The reason why the node is not ready for clients. */
  readonly unready?: string | undefined;
  /** A problem that `/readyz` names although the node stays ready. */
  readonly fault?: string | undefined;
  /** The reason why the node cannot serve stored sessions, for `/readyz?strict=1`. */
  readonly unserved?: string | undefined;
}

/** The node as a feature sees it. */
export interface FeatureContext {
  /** A reload changes this object in place. */
  readonly config: Config;
  readonly env: Env;
  readonly origin: TimeOrigin;
  /** Cluster time and its dates. `env.clock` is the wall clock of this machine. */
  readonly time: NodeClock;
  readonly nodes: Nodes;
  readonly threads: Threads;
  readonly groups: StoreGroups;
  /** Undefined on a standalone node. */
  readonly cluster: ClusterState | undefined;
  readonly node: LocalNode;
  readonly announcements: ChainAnnouncements;
  /** Returns the modules and store groups of the other nodes. */
  hosts(): HostList;
  /** Returns the part of another feature. During `start`, that feature must come earlier in the list. */
  use<Running>(feature: Feature<Running>): Running;
  /** Returns the findings of all features. */
  findings(isThorough: boolean): Promise<NamedFinding[]>;
}

export interface LocalNode {
  /** True if the broker runs inside another program. */
  readonly isEmbedded: boolean;
  status(): NodeStatus;
  hasQuorum(): boolean;
  host(): HostState;
  /** Describes the disk of the data directory while it is full. */
  fullDisk(): string | undefined;
  /** Returns the node's share of the fullest control group that has other processes. */
  sharedMemory(): MemoryShare | undefined;
  /** Returns the main thread's largest event-loop delay of the last ten seconds. */
  loopDelayMs(): number;
  listeners(): readonly BoundListener[];
  /** Starts the archive thread. The caller destroys the pool. */
  openArchivePool(): Promise<ArchivePool>;
  /** The files that the main thread watches. Whoever opens one adds it, so that the monitor reports its faults. */
  readonly watchedFiles: WatchedFile[];
}

/** The faults of the host that the main thread has observed in its own process. */
export interface HostState {
  readonly stalledThreads: readonly StalledThread[];
  /** True while the process cannot open a file or accept a connection. */
  readonly lacksDescriptors: boolean;
  /** The number of log lines that were dropped since the start. */
  readonly droppedLogLines: number;
}

/** A worker thread whose event loop has not run for some time. */
export interface StalledThread {
  readonly name: string;
  readonly seconds: number;
  /** True if the thread is waiting for a disk. */
  readonly isInDiskWait: boolean;
}

export interface BoundListener {
  readonly name: string;
  readonly kind: string;
  readonly host: string;
  readonly port: number;
  /** The memory of the listener's counts (mqtt/connection/listener-slots.ts). */
  readonly memory: SharedArrayBuffer;
}

/** The status that `/healthz` and `/readyz` report. */
export interface NodeStatus {
  /** False when the node cannot recover by itself and must be restarted. */
  readonly healthy: boolean;
  /** False while clients should go elsewhere, for example during start-up, shutdown or the restart of a thread. */
  readonly ready: boolean;
  /** Describes each problem. Empty when there is none. */
  readonly reasons: readonly string[];
}

/** A finding that has no name of its own is named after its feature. */
export type NamedFinding = Finding & { readonly name: string };

/** Infers the types of a feature's part and of its routes. */
export function feature<Running, Routes extends readonly Route[] = never[]>(
  definition: Feature<Running, Routes>,
): Feature<Running, Routes> {
  return definition;
}

/** The features of a running node. */
export class Features implements Closable {
  context!: FeatureContext;
  private readonly list: readonly Feature[];
  private readonly running = new Map<Feature, unknown>();
  private readonly hooks: Hooks[] = [];
  private readonly scope = new Scope();

  constructor(list: readonly Feature[]) {
    this.list = list;
  }

  async check(config: Config): Promise<void> {
    for (const feature of this.list) await feature.check?.(config);
  }

  async start(node: Omit<FeatureContext, 'use' | 'findings'>): Promise<void> {
    this.context = { ...node, use: one => this.use(one), findings: isThorough => this.findings(isThorough) };
    for (const feature of this.list) {
      const running = await feature.start(this.context);
      const hooks: Hooks = running ?? {};
      this.running.set(feature, running);
      this.hooks.push(hooks);
      this.scope.own({ close: () => hooks.close?.() });
    }
  }

  private use<Running>(feature: Feature<Running>): Running {
    assert(this.running.has(feature), `the feature ${feature.name} starts before those that use it`);
    return this.running.get(feature) as Running;
  }

  async open(): Promise<void> {
    for (const hooks of this.hooks) await hooks.open?.();
  }

  notify(hook: 'reload' | 'stop'): void {
    for (const hooks of this.hooks) hooks[hook]?.();
  }

  reasons(kind: 'unready' | 'fault' | 'unserved'): string[] {
    return this.hooks.flatMap(hooks => hooks[kind] ?? []);
  }

  async metrics(): Promise<CollectedMetric[]> {
    const families = this.list.map(async one => (await one.metrics?.(this.use(one), this.context)) ?? []);
    return (await Promise.all(families)).flat();
  }

  private async findings(isThorough: boolean): Promise<NamedFinding[]> {
    const lists = this.list.map(async one => {
      const found = (await one.findings?.(this.use(one), this.context, isThorough)) ?? [];
      return found.map(finding => ({ ...finding, name: finding.name ?? one.name }));
    });
    return (await Promise.all(lists)).flat();
  }

  close(): Promise<void> {
    return this.scope.close();
  }
}
