/** Plays the devices of a scene on one build, and the monitor that gets their wills. They belong to the default tenant. */
import { sleep } from '../../../e2e/client/client.js';
import type { Target } from '../../../e2e/client/wire.js';
import type { Clients } from './clients.js';
import type { Deployment } from './deployment.js';
import { Middlebox } from './middlebox.js';
import type { Scene } from './scene.js';
import type { SceneClient } from './scene-client.js';
import { commandStreamName, willStreamName } from './streams.js';

/** This is longer than the minute after which nodes probe a connection, or publish the wills of a stop. */
const SILENCE_MS = 75_000;

export class Fleet {
  private readonly scene: Scene;
  private readonly deployment: Deployment;
  private readonly clients: Clients;
  private readonly middlebox: Middlebox | undefined;
  private readonly devices: (SceneClient | undefined)[] = [];

  constructor(scene: Scene, deployment: Deployment, clients: Clients) {
    this.scene = scene;
    this.deployment = deployment;
    this.clients = clients;
    this.middlebox = scene.hasMiddlebox ? new Middlebox() : undefined;
  }

  /** Connects the devices to the node that the scene stops. */
  async connect(): Promise<void> {
    await this.connectMonitor('first');
    await this.connectDevices('first', this.deployment.brokers.at(-1)!);
  }

  /** Stops the node. Without a stop, the devices that die lose their connections. */
  async fail(): Promise<void> {
    if (this.scene.stop === 'none') {
      for (const [at, { dies }] of this.scene.devices.entries()) if (dies) this.devices[at]?.drop();
      return;
    }
    await this.deployment.stopLast(async () => {
      await this.connectDevices('second', this.deployment.brokers[0]);
      if (this.scene.nodes === 1) await this.connectMonitor('second');
    });
  }

  /** Lets the devices be silent if time can change anything, and then sends each a command. */
  async command(): Promise<void> {
    if (this.middlebox !== undefined) await this.middlebox.forgetIdleAfter(SILENCE_MS);
    else if (this.scene.stop !== 'none') await sleep(SILENCE_MS);
    const client = await this.clients.connect('publisher of commands', this.deployment.brokers[0]);
    for (const at of this.scene.devices.keys()) client?.publish(`commands/${at}`, 'open', 1);
    await client?.answered();
  }

  close(): void {
    this.middlebox?.close();
  }

  private async connectMonitor(visit: 'first' | 'second'): Promise<void> {
    const monitor = await this.clients.connect(
      `${visit} connection of the monitor`,
      this.deployment.brokers[0],
      {
        clientId: 'monitor',
        isPersistent: true,
        streamOf: ({ topic }) => willStreamName(Number(topic.split('/')[1])),
      },
    );
    await monitor?.subscribe('wills/+', 1);
  }

  private async connectDevices(visit: 'first' | 'second', node: Target): Promise<void> {
    const target = (await this.middlebox?.before(node)) ?? node;
    const connections = this.scene.devices.map(async (device, at) => {
      const { version, keepalive, id, isPersistent, retainsWill, dies } = device;
      if (dies && visit === 'second') return;
      this.devices[at] = await this.clients.connect(`${visit} connection of device ${at}`, target, {
        clientId: { fixed: `device-${at}`, random: `device-${at}-${visit}`, assigned: '' }[id],
        version,
        keepalive,
        isPersistent,
        will: { topic: `wills/${at}`, payload: Buffer.from('offline'), qos: 1, retain: retainsWill },
        streamOf: () => commandStreamName(at),
      });
      await this.devices[at]?.subscribe(`commands/${at}`, 1);
    });
    await Promise.all(connections);
  }
}
