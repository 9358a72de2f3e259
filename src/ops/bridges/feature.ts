import { NO_BYTES } from '../../base/bytes.js';
import type { Clock } from '../../base/env.js';
import { everyTick } from '../../base/io/every-tick.js';
import type { Closable } from '../../base/scope.js';
import type { Bridges } from '../../config/bridges.js';
import { isClustered } from '../../config/cluster.js';
import type { Config } from '../../config/config.js';
import { type BridgeStatus, noFlowCounts, shownUrl } from '../../contract/bridges.js';
import type { ClusterContext, ClusterPart } from '../../control/cluster.js';
import type { Thread } from '../../node/threads/threads.js';
import type { Agent, AgentMember } from '../../overlay/agent.js';

/** A node registers one member under this agent for each bridge that it can run. */
const AGENT = 'bridges';
const TICK_MS = 250;
/** A standalone node delays its listeners at most this long for the local sessions of its bridges. */
const START_MS_MAX = 5_000;

export interface BridgeControlOptions {
  readonly config: Config;
  readonly clock: Clock;
  readonly mqtt: () => readonly Pick<Thread, 'index' | 'send' | 'ended'>[];
  /** Returns whether this node accepts clients, as `/readyz` does. */
  readonly isReady: () => boolean;
}

/** Throws a ShoalError if a file of a bridge cannot be used. */
export async function checkBridgeFiles({ bridges }: Config): Promise<void> {
  for (const [name, settings] of Object.entries(bridges))
    await (await import('../../bridge/io/secrets.js')).readSecrets(name, settings);
}

/**
 * Decides which bridges this node runs, and gives them to its mqtt threads. In a cluster, every ready node that has a
 * bridge in its configuration is a candidate for it, and the one that registered first runs it. A node that joins or
 * returns therefore disturbs no bridge. While views differ, two nodes may both try: bridge/bridge.ts says why that is safe.
 */
export class BridgeControl implements ClusterPart, Closable {
  private readonly options: BridgeControlOptions;
  private configured: Bridges = {};
  private context: ClusterContext | undefined;
  private agent: Agent | undefined;
  private readonly registered = new Set<string>();
  /** The bridges that each mqtt thread was given, as JSON. The key stands for one incarnation of the thread. */
  private readonly assigned = new WeakMap<object, string>();
  /** The latest report of each incarnation, so that a dead thread's report does not outlive it. */
  private readonly reports = new WeakMap<object, readonly BridgeStatus[]>();
  private ticking: Closable | undefined;
  private isClosed = false;
  private configuredAtMs = 0;
  private onReported: () => void = () => undefined;

  constructor(options: BridgeControlOptions) {
    this.options = options;
  }

  /** The status of every configured bridge. It is `unassigned` for those that this node does not run. */
  get statuses(): BridgeStatus[] {
    const running = this.running;
    return Object.entries(this.configured).map(
      ([name, { tenant, url }]) =>
        running.find(status => status.name === name) ?? {
          name,
          tenant,
          url: shownUrl(url[0]!),
          state: 'unassigned',
          sinceMs: this.configuredAtMs,
          connects: 0,
          in: noFlowCounts(),
          out: noFlowCounts(),
        },
    );
  }

  get running(): BridgeStatus[] {
    return this.options.mqtt().flatMap(({ ended }) => this.reports.get(ended) ?? []);
  }

  /** On a standalone node it resolves when the bridges have subscribed, so that they miss no client's first message. */
  async start(): Promise<void> {
    const { config, mqtt } = this.options;
    this.configure(config.bridges);
    if (this.ticking === undefined || isClustered(config) || mqtt().length === 0) return;
    await new Promise<void>(resolve => {
      const timer = setTimeout(resolve, START_MS_MAX);
      this.onReported = () => {
        if (this.statuses.some(({ state }) => state === 'unassigned' || state === 'starting')) return;
        clearTimeout(timer);
        resolve();
      };
    });
  }

  configure(bridges: Bridges): void {
    if (this.isClosed) return;
    // A reload changes the configuration in place.
    this.configured = structuredClone(bridges);
    this.configuredAtMs = this.options.clock.wallMs();
    if (Object.keys(bridges).length > 0) this.ticking ??= everyTick(TICK_MS, () => this.update());
    this.update();
  }

  onReport({ ended }: Pick<Thread, 'ended'>, statuses: readonly BridgeStatus[]): void {
    this.reports.set(ended, statuses);
    this.onReported();
  }

  private update(): void {
    const { config, mqtt } = this.options;
    const threads = mqtt();
    const isOwn = isClustered(config) ? this.elect(threads.length > 0) : () => true;
    const own = Object.entries(this.configured).filter(([name]) => isOwn(name));
    for (const thread of threads) {
      const bridges = Object.fromEntries(
        own.filter(([name]) => sumOf(name) % threads.length === thread.index),
      );
      const text = JSON.stringify(bridges);
      if (text === (this.assigned.get(thread.ended) ?? '{}')) continue;
      this.assigned.set(thread.ended, text);
      thread.send({ kind: 'bridges', bridges });
    }
  }

  /** Updates this node's candidacies, and returns a test of whether it has won a bridge. */
  private elect(servesClients: boolean): (name: string) => boolean {
    const { context, registered } = this;
    const wanted = servesClients && this.options.isReady() ? Object.keys(this.configured) : [];
    if (context === undefined || wanted.length + registered.size === 0) return () => false;
    const agent = (this.agent ??= context.overlay.host(AGENT));
    for (const name of new Set([...registered, ...wanted])) {
      if (registered.has(name) === wanted.includes(name)) continue;
      if (registered.delete(name)) agent.deregister(name);
      else {
        registered.add(name);
        agent.register(name, NO_BYTES);
      }
      context.overlayUsed();
    }
    const members = [...agent.members()].sort(byAge);
    return name => members.find(member => member.name === name)?.host === context.self.id;
  }

  join(context: ClusterContext): void {
    this.context = context;
    // The other nodes' members are then known by the time this node is ready.
    if (Object.keys(this.options.config.bridges).length > 0) this.agent = context.overlay.host(AGENT);
  }

  onAgentOutput(): void {}

  leftCluster(): void {
    if (this.agent !== undefined) this.context?.overlay.unhost(AGENT);
    this.context = this.agent = undefined;
    this.registered.clear();
  }

  /** Stops the bridges, so that another node takes over while this one shuts down. */
  close(): void {
    this.configure({});
    this.isClosed = true;
    void this.ticking?.close();
  }
}

function byAge(one: AgentMember, other: AgentMember): number {
  return one.hlc - other.hlc || one.host - other.host;
}

/** Spreads bridges over threads by their names, so that a reload moves none of them. */
function sumOf(name: string): number {
  return Buffer.from(name).reduce((sum, byte) => sum + byte, 0);
}
