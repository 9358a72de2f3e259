import { connect, type MqttClient } from 'mqtt';

/** A real client with a persistent session, which records the statuses of all devices. */
export class StatusWatch {
  /** The times at which each device's wills have arrived. */
  readonly wills = new Map<string, number[]>();
  /** The devices whose last status is "online". */
  readonly online = new Set<string>();
  private client: MqttClient | undefined;

  /** Begins or resumes the session. */
  async connect(port: number): Promise<void> {
    await this.close();
    const client = connect(`mqtt://127.0.0.1:${port}`, {
      clientId: 'backend',
      protocolVersion: 5,
      clean: false,
      keepalive: 0,
      resubscribe: false,
      properties: { sessionExpiryInterval: 3600 },
    });
    this.client = client.on('error', () => undefined);
    client.on('message', (topic, payload) => this.onStatus(topic.slice('state/'.length), String(payload)));
    await client.subscribeAsync('state/#', { qos: 1, rh: 2 });
  }

  private onStatus(device: string, status: string): void {
    if (status === 'online') return void this.online.add(device);
    this.online.delete(device);
    this.wills.set(device, [...(this.wills.get(device) ?? []), performance.now()]);
  }

  async close(): Promise<void> {
    await this.client?.endAsync(true);
  }
}
