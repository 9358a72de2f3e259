import { open, type Received, sleep, type TestClient } from '../../e2e/client/client.js';
import type { Target } from '../../e2e/client/wire.js';

const PING_MS = 500;

export interface DeviceOptions {
  readonly clientId: string;
  readonly isPersistent: boolean;
  readonly where: () => Target;
  /** The device gives up a node that is silent for this long. */
  readonly timeoutMs: number;
}

/**
 * A device that announces itself under `state/ID` by a retained "online" and a will, and reconnects when its connection
 * ends. It subscribes to `stored` if its session is persistent, and otherwise to `live`.
 */
export class AnnouncingDevice {
  readonly options: DeviceOptions;
  readonly received = new Set<string>();
  /** The reason strings of the DISCONNECT packets that it has got. */
  readonly reasons: string[] = [];
  isOnline = false;
  private isOver = false;
  private readonly running: Promise<void>;

  constructor(options: DeviceOptions) {
    this.options = options;
    this.running = this.run();
  }

  private async run(): Promise<void> {
    const { where, timeoutMs, clientId, isPersistent } = this.options;
    while (!this.isOver) {
      const client = await open(where(), { version: 5 });
      let heardMs = performance.now();
      client.handler = packet => {
        heardMs = performance.now();
        this.take(client, packet);
      };
      const will = {
        topic: `state/${clientId}`,
        payload: Buffer.from('offline'),
        qos: 1,
        retain: true,
      } as const;
      client.sendConnect({ clientId, will, clean: !isPersistent, expiry: isPersistent ? 3_600 : 0 });
      while (!this.isOver && client.closed === undefined && performance.now() - heardMs < timeoutMs) {
        if (this.isOnline) client.send({ cmd: 'pingreq' });
        await sleep(PING_MS);
      }
      this.isOnline = false;
      client.drop();
    }
  }

  private take(client: TestClient, packet: Received): void {
    const { clientId, isPersistent } = this.options;
    if (packet.cmd === 'connack' && packet.reasonCode === 0) {
      const subscriptions = [{ topic: isPersistent ? 'stored' : 'live', qos: 1 } as const];
      client.send({ cmd: 'subscribe', messageId: client.nextId(), subscriptions });
    } else if (packet.cmd === 'suback' || (packet.cmd === 'puback' && (packet.reasonCode ?? 0) >= 0x80))
      client.post(`state/${clientId}`, 'online', { qos: 1, retain: true });
    else if (packet.cmd === 'puback') this.isOnline = true;
    else if (packet.cmd === 'disconnect') this.reasons.push(packet.properties?.reasonString ?? '');
    else if (packet.cmd === 'publish') {
      this.received.add(packet.payload.toString());
      client.send({ cmd: 'puback', messageId: packet.messageId! });
    }
  }

  async stop(): Promise<void> {
    this.isOver = true;
    await this.running;
  }
}
