/** The real nodes of a plan, with their disks, their configuration file and the load balancer in front of them. */
import { mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect } from 'vitest';
import { freePort, get, type Settings } from '../../e2e/broker.js';
import type { Target } from '../../e2e/client/wire.js';
import {
  ClusterHost,
  expectReplicated,
  expectSessionDictionary,
  expectWhole,
} from '../../e2e/cluster-host.js';
import { Operator } from '../../e2e/operator.js';
import { spreadTestSessions } from '../../e2e/shapes.js';
import { SlowDisk } from '../../e2e/slow-disk.js';
import { commandOf, PREVIOUS_RELEASE } from '../../long/old-releases.js';
import { now } from './client.js';
import { timeOf } from './evidence.js';
import { type NodePair, pairsOf } from './history.js';
import { type Plan, TENANTS, type Tenant } from './plan.js';

export const GROUP = 'gold';
const NODE_LOST = /a host is lost|a link to another node makes no progress/;

export class Site {
  readonly folder = mkdtempSync(join(tmpdir(), 'shoalmq-site-'));
  readonly disk = new SlowDisk(this.folder, 'all');
  readonly hosts: ClusterHost[] = [];
  /** The nodes to which the load balancer sends clients. */
  readonly serving = new Set<ClusterHost>();
  /** The operator's actions with their times, for the report of a failure. */
  readonly events: string[] = [];
  readonly isCluster: boolean;
  private readonly plan: Plan;
  private readonly configFile = join(this.folder, 'shoalmq.yaml');
  /** The last count of time-outs that was read from each process. */
  private readonly timeoutsByPid = new Map<number, number>();
  private todaysCommand = '';
  private copies = 0;

  constructor(plan: Plan) {
    this.plan = plan;
    this.isCluster = plan.topology === 'cluster';
  }

  get nodes(): number[] {
    return [...this.hosts.keys()];
  }

  get hasGroup(): boolean {
    return this.plan.steps.some(({ action }) => action === 'move');
  }

  async start(): Promise<void> {
    const { nodes, steps, stopTimeoutMs, queuesQos0 } = this.plan;
    this.writeLimits({});
    for (const [at, { mqtt, stores }] of nodes.entries()) {
      const set: Record<string, Settings[string]> = {
        'cluster.enabled': this.isCluster,
        'threads.mqtt': mqtt,
        'threads.apply': stores,
        'shutdown.timeoutMs': stopTimeoutMs,
        'features.queueQos0': queuesQos0,
      };
      if (this.hasGroup) {
        set['storage.groups'] = GROUP;
        // The group takes one of the stores.
        set['threads.apply'] = stores + 1;
      }
      for (const tenant of TENANTS) {
        set[`listeners.${tenant}.port`] = await freePort();
        set[`listeners.${tenant}.kind`] = 'tcp';
        set[`listeners.${tenant}.host`] = '127.0.0.1';
        set[`listeners.${tenant}.tenant`] = tenant;
      }
      const env = { ...this.disk.env, SHOALMQ_CONFIG: this.configFile };
      const host = await ClusterHost.make(`n${at}`, this.hosts[0], set, env, []);
      this.hosts.push(host);
      this.todaysCommand = host.broker.cli;
      this.install(host, steps[0]!.hasOldRelease ? 'previous' : 'today');
    }
    await this.onAll(({ broker }) => broker.start());
    await this.whole();
    await spreadTestSessions(this.hosts[0]!.dataDir, Math.max(...nodes.map(({ stores }) => stores)));
    await this.whole();
    this.admitClients();
  }

  note(event: string): void {
    this.events.push(`${timeOf(now())} ${event}`);
  }

  route(tenant: Tenant, preferred: number): { node: number; target: Target } | undefined {
    const order = this.hosts.map((_, at) => (preferred + at) % this.hosts.length);
    const node = order.find(at => this.serving.has(this.hosts[at]!));
    if (node === undefined) return undefined;
    const { host, options } = this.hosts[node]!.broker;
    return { node, target: { host, ports: { tcp: Number(options.set![`listeners.${tenant}.port`]) } } };
  }

  admitClients(): void {
    for (const host of this.hosts) this.serving.add(host);
  }

  api(node = 0): Operator {
    return new Operator(this.hosts[node]!);
  }

  /** Waits for all nodes even if one fails, so that no process starts after the site is removed. */
  async onAll(work: (host: ClusterHost) => Promise<unknown>): Promise<void> {
    const results = await Promise.allSettled(this.hosts.map(work));
    for (const result of results) if (result.status === 'rejected') throw result.reason;
  }

  /** Runs a command of `shoalmq`, which must succeed. */
  async run(host: ClusterHost, ...args: string[]): Promise<void> {
    this.note(`${host.name}: shoalmq ${args.join(' ')}`);
    const { code, stdout, stderr } = await host.run(...args);
    if (code !== 0) throw new Error(`"shoalmq ${args.join(' ')}" ended with ${code}: ${stdout}${stderr}`);
    this.note(stdout.trim());
  }

  writeLimits(limits: Settings): void {
    writeFileSync(this.configFile, JSON.stringify({ limits }));
  }

  /** Chooses the release of a node's next start. */
  install({ broker }: ClusterHost, release: 'previous' | 'today'): void {
    broker.cli = release === 'today' ? this.todaysCommand : commandOf(PREVIOUS_RELEASE);
    broker.changed = this.plan.namesStatusTopics ? { 'wills.deviceTopics': 'status/+' } : {};
  }

  /** Returns false if the node has killed itself at `shutdown.timeoutMs`, as it may on a slow disk or a busy machine. */
  async stop(host: ClusterHost): Promise<boolean> {
    await this.takeOut(host, 'SIGTERM');
    const { code, signal } = await host.broker.stop();
    this.note(`${host.name} has ended with ${code ?? signal}`);
    expect([0, 137, 'SIGKILL'], `the end of ${host.name}`).toContain(code ?? signal);
    return code === 0;
  }

  async kill(host: ClusterHost): Promise<void> {
    await this.takeOut(host, 'SIGKILL');
    await host.broker.kill9();
  }

  private async takeOut(host: ClusterHost, signal: string): Promise<void> {
    if (host.broker.process === undefined) throw new Error(`${host.name} has ended by itself`);
    await this.readTimeouts(host);
    this.note(`${host.name} gets ${signal}`);
    this.serving.delete(host);
  }

  async launch(host: ClusterHost): Promise<void> {
    await host.broker.launch();
    this.note(`${host.name} is ready`);
    this.serving.add(host);
    await this.whole();
  }

  /** Starts the stopped nodes on empty directories, without clients. Returns the paths of their former directories. */
  async launchEmpty(): Promise<string[]> {
    const copies = this.hosts.map(({ dataDir }) => {
      const copy = this.newPath();
      renameSync(dataDir, copy);
      return copy;
    });
    this.disk.setDelay(0);
    await this.onAll(({ broker }) => broker.launch());
    await this.whole();
    return copies;
  }

  newPath(): string {
    return join(this.folder, `copy-${++this.copies}`);
  }

  async whole(): Promise<void> {
    if (!this.isCluster) return;
    await expectWhole(this.hosts);
    await expectReplicated(this.hosts);
    await expectSessionDictionary(this.hosts);
  }

  /** Returns the counts of drops by `node/process id/reason`. */
  async drops(): Promise<Map<string, number>> {
    const counts = new Map<string, number>();
    for (const [node, { broker }] of this.hosts.entries()) {
      const { body } = await get(broker.metricsPort, '/metrics');
      for (const [line, value] of body.matchAll(/^shoalmq_(?:link_|limit_)?drops_total\S* (\S+)$/gm)) {
        const key = `${node}/${broker.process!.pid}/${/reason="(\w+)"/.exec(line)?.[1] ?? 'link_congested'}`;
        counts.set(key, (counts.get(key) ?? 0) + Number(value));
      }
    }
    return counts;
  }

  /** Returns the number of waits that have timed out, including those of processes that have ended. */
  async timeouts(): Promise<number> {
    await this.onAll(host => this.readTimeouts(host));
    return [...this.timeoutsByPid.values()].reduce((sum, count) => sum + count, 0);
  }

  private async readTimeouts({ broker }: ClusterHost): Promise<void> {
    const { body } = await get(broker.metricsPort, '/metrics');
    const lines = [...body.matchAll(/^shoalmq_wait_timeouts_total\S* (\S+)$/gm)];
    this.timeoutsByPid.set(
      broker.process!.pid!,
      lines.reduce((sum, [, count]) => sum + Number(count), 0),
    );
  }

  /** Returns the pairs of nodes in which one has logged the loss of the other, or of their link. */
  separated(): NodePair[] {
    const hasLost = ([one, other]: NodePair) =>
      this.hosts[one]!.broker.log()
        .split('\n')
        .some(line => NODE_LOST.test(line) && line.split(/\W/).includes(this.hosts[other]!.name));
    return pairsOf(this.nodes, this.nodes).filter(hasLost);
  }

  logs(): string {
    return this.hosts.map(({ name, broker }) => `The log of ${name}:\n${broker.log()}`).join('\n');
  }

  async remove(): Promise<void> {
    await this.onAll(({ broker }) => broker.kill9());
    for (const { broker } of this.hosts) broker.removeFiles();
    if (process.env.E2E_KEEP === undefined) rmSync(this.folder, { recursive: true });
  }
}
