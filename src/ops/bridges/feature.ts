import { z } from 'zod';
import { NO_BYTES } from '../../base/bytes.js';
import { everyTick } from '../../base/io/every-tick.js';
import type { Closable } from '../../base/scope.js';
import type { Bridges } from '../../config/bridges.js';
import { isClustered } from '../../config/cluster.js';
import {
  type BridgeRow,
  type BridgeStatus,
  type BridgesReport,
  noFlowCounts,
  shownUrl,
} from '../../contract/bridges.js';
import { type FeatureContext, feature, type Hooks } from '../../control/control.js';
import { NOTHING, objectOf, question } from '../../control/nodes.js';
import type { Agent, AgentMember } from '../../overlay/agent.js';
import { clientsFeature } from '../clients/feature.js';
import {
  bridgeFindings,
  type Losses,
  type NodeBridge,
  reportBridges,
  withBacklogs,
  withLosses,
} from './report.js';
import { ASSIGNED_BRIDGES, BRIDGE_STATUSES } from './thread.js';

/** A node registers one member under this agent for each bridge that it can run. */
const AGENT = 'bridges';
const TICK_MS = 250;
/** A standalone node delays its listeners at most this long for the local sessions of its bridges. */
const START_MS_MAX = 5_000;
/** A node looks this often whether the bridges that it runs have lost messages. */
const LOSSES_EACH_MS = 5_000;

export const bridgesFeature = feature({
  name: 'bridges',
  async check({ bridges }) {
    for (const [name, settings] of Object.entries(bridges))
      await (await import('../../bridge/io/secrets.js')).readSecrets(name, settings);
  },
  start: context => new BridgeControl(context),
  routes: async bridges => (await import('./routes.js')).bridgeRoutes(bridges),
  metrics: async bridges => (await import('./metrics.js')).bridgeMetrics(bridges),
  async findings(bridges, { env, nodes }) {
    const { items, missing } = await bridges.report();
    // A member that does not answer, such as one of an older release, may well run the bridge.
    const isComplete = missing.length === nodes.lost().length;
    const known = items.filter(({ state }) => isComplete || state !== 'unassigned');
    return bridgeFindings({ items: known, missing }, env.clock.wallMs());
  },
});

/**
 * Decides which bridges this node runs, and gives them to its mqtt threads. In a cluster, every ready node that has a
 * bridge in its configuration is a candidate for it, and the one that registered first runs it. A node that joins or
 * returns therefore disturbs no bridge. While views differ, two nodes may both try: bridge/bridge.ts says why that is safe.
 */
export class BridgeControl implements Hooks {
  private readonly context: FeatureContext;
  private readonly questions;
  private configured: Bridges = {};
  private agent: Agent | undefined;
  private readonly registered = new Set<string>();
  /** The last assignment of bridges to threads, as JSON. */
  private assigned = '';
  private readonly losses = new Map<string, Losses | undefined>();
  private lossesDueMs = 0;
  /** The latest report of each incarnation, so that a dead thread's report does not outlive it. */
  private readonly reports = new WeakMap<object, readonly BridgeStatus[]>();
  private ticking: Closable | undefined;
  private isClosed = false;
  private configuredAtMs = 0;
  private onReported: () => void = () => undefined;

  constructor(context: FeatureContext) {
    const { config, nodes, threads } = context;
    this.context = context;
    this.questions = nodes.serve('bridges', {
      list: question({
        request: NOTHING,
        answer: z.array(objectOf<NodeBridge>()),
        handle: () => this.statuses.map(one => ({ ...one, losses: this.losses.get(one.name) })),
      }),
    });
    nodes.follow({
      join: ({ overlay }) => {
        // The other nodes' candidacies are then known by the time this node is ready.
        if (Object.keys(config.bridges).length > 0) this.agent = overlay.host(AGENT);
      },
      leftCluster: () => {
        if (this.agent !== undefined) context.cluster!.machine.unhost(AGENT);
        this.agent = undefined;
        this.registered.clear();
      },
    });
    threads.onReport(BRIDGE_STATUSES, (statuses, { ended }) => {
      this.reports.set(ended, statuses);
      this.watchLosses();
      this.onReported();
    });
  }

  /** Returns the bridges of the whole cluster, or those of one tenant. */
  async report(tenant?: string): Promise<BridgesReport> {
    const { use, env } = this.context;
    const all = await this.questions.list.askAll({});
    return reportBridges(all, use(clientsFeature).clients, env.clock.wallMs(), tenant);
  }

  /** Returns the bridges that this node runs, with their backlogs. */
  readRunning(): Promise<BridgeRow[]> {
    return withBacklogs(this.context.use(clientsFeature).clients, this.running);
  }

  private async watchLosses(): Promise<void> {
    const { clock } = this.context.env;
    const hasStarted = this.running.some(({ state }) => state !== 'starting');
    if (!hasStarted || clock.monotonicMs() < this.lossesDueMs) return;
    this.lossesDueMs = clock.monotonicMs() + LOSSES_EACH_MS;
    const rows = await this.readRunning();
    const before = new Map(this.losses);
    this.losses.clear();
    for (const row of rows) this.losses.set(row.name, withLosses(before.get(row.name), row, clock.wallMs()));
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
    return this.context.threads.mqtt.flatMap(({ ended }) => this.reports.get(ended) ?? []);
  }

  /** On a standalone node it resolves when the bridges have subscribed, so that they miss no client's first message. */
  async open(): Promise<void> {
    const { config, threads } = this.context;
    this.configure(config.bridges);
    if (this.ticking === undefined || isClustered(config) || threads.mqtt.length === 0) return;
    await new Promise<void>(resolve => {
      const timer = setTimeout(resolve, START_MS_MAX);
      this.onReported = () => {
        if (this.statuses.some(({ state }) => state === 'unassigned' || state === 'starting')) return;
        clearTimeout(timer);
        resolve();
      };
    });
  }

  reload(): void {
    this.configure(this.context.config.bridges);
  }

  private configure(bridges: Bridges): void {
    if (this.isClosed) return;
    // A reload changes the configuration in place.
    this.configured = structuredClone(bridges);
    this.configuredAtMs = this.context.env.clock.wallMs();
    if (Object.keys(bridges).length > 0) this.ticking ??= everyTick(TICK_MS, () => this.update());
    this.update();
  }

  private update(): void {
    const { config, threads } = this.context;
    const { mqtt } = threads;
    const isOwn = isClustered(config) ? this.elect(mqtt.length > 0) : () => true;
    const own = Object.entries(this.configured).filter(([name]) => isOwn(name));
    const assigned = mqtt.map(({ index }) =>
      Object.fromEntries(own.filter(([name]) => sumOf(name) % mqtt.length === index)),
    );
    const text = JSON.stringify(assigned);
    if (text !== this.assigned) threads.publish(ASSIGNED_BRIDGES, assigned);
    this.assigned = text;
  }

  /** Updates this node's candidacies, and returns a test of whether it has won a bridge. */
  private elect(servesClients: boolean): (name: string) => boolean {
    const { registered } = this;
    const { context } = this.context.nodes;
    const wanted = servesClients && this.context.node.status().ready ? Object.keys(this.configured) : [];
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

  /** Stops the bridges, so that another node takes over while this one shuts down. */
  stop(): void {
    this.close();
  }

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
