/** Programs on MQTT.js with persistent sessions. They reconnect by themselves, to any node, and resend what is unacknowledged. */
import mqtt from 'mqtt';
import { onTestFinished } from 'vitest';
import { until } from '../../e2e/deadline.js';
import { PASSWORD } from './plant.js';

const NEVER = 0xffff_ffff;

export class Program {
  /** The payloads that this program has received. */
  readonly received = new Set<string>();
  /** The payloads of this program that a broker has acknowledged with success. */
  readonly acknowledged: string[] = [];
  private readonly options;
  private client;
  private published = 0;

  constructor(name: string, version: 4 | 5, servers, username = name) {
    this.options = {
      servers: servers.map(({ host, ports }) => ({ host, port: ports.tcp })),
      clientId: name,
      username,
      password: PASSWORD,
      protocolVersion: version,
      clean: false,
      // The nodes' clocks jump, and this one does not.
      keepalive: 0,
      reconnectPeriod: 100,
      reconnectOnConnackError: true,
      // A lost session must show as missing messages.
      resubscribe: false,
      ...(version === 5 && { properties: { sessionExpiryInterval: NEVER, receiveMaximum: 100 } }),
    };
    onTestFinished(() => this.client?.endAsync(true));
  }

  async connect(filter?: string): Promise<void> {
    const client = (this.client = mqtt.connect({ ...this.options }));
    client.on('message', (_, payload) => this.received.add(String(payload))).on('error', () => undefined);
    await until(`${this.options.clientId} is connected`, () => client.connected);
    if (filter !== undefined) await client.subscribeAsync(filter, { qos: 1 });
  }

  async leave(): Promise<void> {
    await this.client.endAsync(true);
  }

  /** Publishes `count` messages, twenty at a time. It fails if one is refused. */
  async publish(topic: string, count: number, suffix = ''): Promise<void> {
    const end = this.published + count;
    const next = async () => {
      while (this.published < end) {
        const payload = `${this.options.clientId} ${++this.published}${suffix}`;
        await this.client.publishAsync(topic, payload, { qos: 1 });
        this.acknowledged.push(payload);
      }
    };
    await Promise.all(Array.from({ length: 20 }, next));
  }
}
