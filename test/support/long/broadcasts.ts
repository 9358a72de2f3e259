/** Large messages for several persistent sessions, whose payloads a range may store only once. */
import { expect } from 'vitest';
import type { Broker } from '../e2e/broker.js';
import { connect, type TestClient } from '../e2e/client/client.js';

const TOPIC = 'firmware';
const PAYLOAD_BYTES = 100_000;

interface Reader {
  readonly clientId: string;
  readonly broker: Broker;
  client?: TestClient;
  receivedCount: number;
}

const payloadOf = (number: number) => Buffer.alloc(PAYLOAD_BYTES, `${number} `);

/** Each node has one session that reads along, and one that stays offline until the end. */
export class Broadcasts {
  private readonly brokers: readonly Broker[];
  private readonly connected: readonly Reader[];
  private readonly offline: readonly Reader[];
  private sentCount = 0;

  constructor(brokers: readonly Broker[]) {
    const readers = (kind: string) =>
      brokers.map((broker, at) => ({ clientId: `${kind}-${at}`, broker, receivedCount: 0 }));
    this.brokers = brokers;
    this.connected = readers('connected');
    this.offline = readers('offline');
  }

  async subscribe(): Promise<void> {
    for (const reader of [...this.connected, ...this.offline]) {
      const client = await this.resume(reader);
      await client.subscribe(TOPIC, { qos: 1 });
      await client.disconnect();
    }
  }

  /** Publishes through each node. The last message stays unacknowledged, so the next restart finds it in flight. */
  async send(): Promise<void> {
    for (const reader of this.connected) await this.resume(reader);
    for (const broker of this.brokers) {
      const publisher = await connect(broker, { version: 5 });
      await publisher.publish(TOPIC, payloadOf(this.sentCount++), { qos: 1 });
      await publisher.disconnect();
    }
    for (const reader of this.connected) await this.read(reader, this.sentCount - 1);
  }

  /** The sessions read one after the other, so the last one needs payloads that all others have released. */
  async expectAllDelivered(): Promise<void> {
    for (const reader of [...this.connected, ...this.offline]) {
      await this.resume(reader);
      await this.read(reader, this.sentCount);
    }
  }

  private async resume(reader: Reader): Promise<TestClient> {
    const { broker, clientId } = reader;
    reader.client?.drop();
    return (reader.client = await connect(broker, { version: 5, clientId, clean: false, expiry: 3_600 }));
  }

  /** A message may come again if its acknowledgement was lost, but none may be skipped or damaged. */
  private async read(reader: Reader, count: number): Promise<void> {
    while (reader.receivedCount < count) {
      const payload = (await reader.client!.receive()).payload as Buffer;
      const number = Number.parseInt(payload.toString('latin1', 0, 10), 10);
      expect(number, reader.clientId).toBeLessThanOrEqual(reader.receivedCount);
      expect(payload.equals(payloadOf(number)), `message ${number} for ${reader.clientId} is whole`).toBe(
        true,
      );
      if (number === reader.receivedCount) reader.receivedCount++;
    }
  }
}
