/** Runs the nodes of a scene with one build. Each tenant has a listener of its own. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { findAdmin, requestAdmin } from '../../../../src/api/io/client.js';
import { loadConfig } from '../../../../src/config/config.js';
import { Broker, freePort, get, type Settings } from '../../../e2e/broker.js';
import { connect, sleep } from '../../../e2e/client/client.js';
import type { Target } from '../../../e2e/client/wire.js';
import {
  ClusterHost,
  expectReplicated,
  expectSessionDictionary,
  expectWhole,
  PRODUCTION_TIMING,
} from '../../../e2e/cluster-host.js';
import { eventually } from '../../../e2e/deadline.js';
import { SimulatedContainer } from './container.js';
import { PROBE_ALL } from './exceptions.js';
import type { Scene, Tenant } from './scene.js';

/** A change of a tenant or of the container reaches all nodes within this time. If it is late, they only refuse less. */
const SPREAD_MS = 2500;
const LINK_TIMED_OUT = /"why":"(no answer|it has fallen silent)","msg":"a link to another node broke"/;

export class Deployment {
  readonly brokers: Broker[] = [];
  private readonly scene: Scene;
  private readonly cli: string;
  private container: SimulatedContainer | undefined;

  constructor(scene: Scene, cli: string) {
    this.scene = scene;
    this.cli = cli;
  }

  async start(): Promise<void> {
    const { nodes, container } = this.scene;
    this.container = container && new SimulatedContainer(container);
    const env = { ...PRODUCTION_TIMING, ...this.container?.env };
    const shared = { ...this.scene.settings, ...(await this.probeSettings()), 'admin.port': 0 };
    const hosts: ClusterHost[] = [];
    for (const name of 'abc'.slice(0, nodes)) {
      const set = { ...shared, ...(await this.tenantSettings()) };
      if (nodes > 1) hosts.push(await ClusterHost.make(name, hosts[0], set, env));
      this.brokers.push(hosts.at(-1)?.broker ?? new Broker({ set, env }));
    }
    for (const broker of this.brokers) broker.cli = this.cli;
    await Promise.all(this.brokers.map(broker => broker.start()));
    if (nodes === 1) return;
    await expectWhole(hosts);
    await expectReplicated(hosts);
    await expectSessionDictionary(hosts);
    for (const broker of this.brokers) broker.clearLog();
  }

  /** True if a link between running nodes has timed out since the cluster was formed. */
  get wasStarved(): boolean {
    return this.brokers.some(broker => LINK_TIMED_OUT.test(broker.log()));
  }

  /** Gives the tenants their quotas and limits, and starts the neighbour. */
  async constrain(): Promise<void> {
    const set = [`node.dataDir=${this.brokers[0].settings()['node.dataDir']}`];
    const admin = findAdmin(loadConfig({ set, env: {} }), {});
    for (const { name, quotas, limits } of this.scene.tenants)
      await eventually(() => requestAdmin(admin, 'PUT', `/api/v1/tenants/${name}`, { quotas, limits }));
    this.container?.setNeighbour(true);
    await sleep(SPREAD_MS);
  }

  /** Returns the listener of a tenant on one of the running nodes. Different values of `turn` choose different nodes. */
  listenerOf({ name }: Tenant, turn: number): Target {
    const running = this.brokers.filter(broker => broker.process !== undefined);
    const broker = running[turn % running.length];
    return { host: broker.host, ports: { tcp: Number(broker.settings()[`listeners.${name}.port`]) } };
  }

  /** Ends the last node and starts it again as the scene says. Calls `reconnect` as soon as a node serves. */
  async stopLast(reconnect: () => Promise<void>): Promise<void> {
    const { nodes, stop } = this.scene;
    const broker = this.brokers.at(-1)!;
    await (stop === 'kill' ? broker.kill9() : broker.stop());
    if (nodes > 1) await reconnect();
    if (stop === 'stop') return;
    this.container?.setNeighbour(false);
    await broker.launch();
    this.container?.setNeighbour(true);
    if (nodes === 1) await reconnect();
  }

  /** Ends the neighbour, and returns the retained payloads of the default tenant by topic. */
  async readRetained(): Promise<Map<string, string>> {
    this.container?.setNeighbour(false);
    const reader = await eventually(() => connect(this.brokers[0]));
    await reader.publish('end', '.', { qos: 1, retain: true });
    await reader.subscribe('+/+');
    await reader.subscribe('end');
    const payloads = new Map<string, string>();
    for (let next = await reader.receive(); next.topic !== 'end'; next = await reader.receive())
      if (next.retain) payloads.set(next.topic, next.payload.toString());
    await reader.disconnect();
    return payloads;
  }

  /** Returns the counts of dropped messages and the warnings of all nodes. */
  async diagnosis(): Promise<string[]> {
    const lines: string[] = [];
    for (const broker of this.brokers) {
      const { body } = await get(broker.metricsPort, '/metrics').catch(() => ({ body: '' }));
      lines.push(...(body.match(/^shoalmq_drops_total\S+ [1-9]\d*$/gm) ?? []));
      lines.push(...(broker.log().match(/^.*"level":[456]0.*$/gm) ?? []));
    }
    return lines;
  }

  async remove(): Promise<void> {
    await Promise.all(this.brokers.map(broker => broker.kill9()));
    for (const broker of this.brokers) broker.removeFiles();
    this.container?.remove();
  }

  private async probeSettings(): Promise<Settings> {
    if (!this.scene.hasMiddlebox) return {};
    const { stdout } = await promisify(execFile)(process.execPath, [this.cli, 'config-keys']);
    return stdout.includes(PROBE_ALL.key) ? { [`listeners.tcp.${PROBE_ALL.key}`]: PROBE_ALL.value } : {};
  }

  private async tenantSettings(): Promise<Settings> {
    const set: Record<string, string | number> = {};
    for (const { name, queue } of this.scene.tenants) {
      set[`listeners.${name}.kind`] = 'tcp';
      set[`listeners.${name}.port`] = await freePort();
      set[`listeners.${name}.tenant`] = name;
      if (queue === undefined) continue;
      set[`queues.${name}.tenant`] = name;
      set[`queues.${name}.filter`] = 'jobs';
      set[`queues.${name}.messagesMax`] = queue.messagesMax;
      set[`queues.${name}.whenFull`] = 'wait';
    }
    return set;
  }
}
