/** A cluster whose nodes run in network namespaces, while the test reaches all their ports through relays. */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll } from 'vitest';
import type { Settings } from '../../e2e/broker.js';
import { cutAllClients } from '../../e2e/client/client.js';
import type { Target } from '../../e2e/client/wire.js';
import { expectWhole } from '../../e2e/cluster-host.js';
import { ipOf, Network, type Place } from './network.js';
import { ADMIN_PORT, NetnsNode, Relay } from './node.js';

const MQTT_PORT = 1883;
/** Only the first two nodes are seeds, so one side of a cut may have none. */
const SEEDS = [ipOf(1), ipOf(2)];

export class NetnsCluster {
  network!: Network;
  readonly nodes: NetnsNode[] = [];
  private readonly relays: Relay[] = [];

  /** Starts the nodes n1, n2, … with one element of `settings` each, and waits until they see each other. */
  async open(settings: readonly Settings[]): Promise<void> {
    const network = await Network.make();
    this.network = network;
    for (const [at, set] of settings.entries()) {
      const name = `n${at + 1}`;
      const place = await network.add(name, at + 1);
      await network.plugIn(place);
      this.nodes.push(this.nodeAt(name, place, set));
    }
    const ips = this.nodes.map(({ place }) => place.ip);
    mkdirSync(this.mqttSockets);
    this.relays.push(await Relay.open(network.bridge, network.files, ips, ADMIN_PORT));
    this.relays.push(await Relay.open(network.bridge, this.mqttSockets, ips, MQTT_PORT));
    await Promise.all(this.nodes.map(node => node.start()));
    await expectWhole(this.nodes);
  }

  protected nodeAt(name: string, place: Place, set: Settings): NetnsNode {
    const listener = { 'listeners.tcp.host': place.ip, 'auth.anonymous': true };
    return new NetnsNode(this.network, name, place, SEEDS, { ...listener, ...set });
  }

  private get mqttSockets(): string {
    return join(this.network.files, 'mqtt');
  }

  /** Returns the address at which test clients reach `node`, even while it is cut off from the other nodes. */
  targetOf({ place }: NetnsNode): Target {
    return { host: join(this.mqttSockets, `${place.ip}.sock`), ports: { tcp: MQTT_PORT } };
  }

  /** Drops all packets between `victims` and the other nodes. */
  async isolate(victims: readonly NetnsNode[]): Promise<void> {
    await this.network.cut(placesOf(victims), placesOf(this.others(victims)));
  }

  others(nodes: readonly NetnsNode[]): NetnsNode[] {
    return this.nodes.filter(node => !nodes.includes(node));
  }

  printLogs(): void {
    for (const node of this.nodes) console.error(`log of ${node.name}:\n${node.log()}`);
  }

  async close(): Promise<void> {
    await Promise.all(this.nodes.map(node => node.kill9()));
    await Promise.all(this.relays.map(relay => relay.close()));
    await this.network?.close();
  }
}

export const placesOf = (nodes: readonly NetnsNode[]) => nodes.map(({ place }) => place);

/** Starts `count` nodes in network namespaces for the tests of the surrounding block. */
export function useNetnsCluster(set: Settings = {}, count = 3, cluster = new NetnsCluster()): NetnsCluster {
  beforeAll(() => cluster.open(Array(count).fill(set)));
  afterEach(async context => {
    cutAllClients();
    if (context.task.result?.state === 'fail') cluster.printLogs();
    for (const node of cluster.nodes) node.signal('SIGCONT');
    await cluster.network.heal();
  });
  afterAll(() => cluster.close());
  return cluster;
}
