/** Publishes numbered messages to one persistent session, and checks that each acknowledged one arrives unchanged. */
import { expect, onTestFinished } from 'vitest';
import { connect, sleep, type TestClient } from '../../e2e/client/client.js';
import { eventually } from '../../e2e/deadline.js';
import type { Site } from './site.js';

const LARGE_BYTES = 16_000;
const SMALL_BYTES = 100;
/** So many large messages take one MiB of a disk. */
const WINDOW = 64;
const PASS_MIB = 2;
const FLOW_PAUSE_MS = 50;

const payloadOf = (number: number, bytes: number) => Buffer.alloc(bytes, `${number} `);

export class Ledger {
  /** The session's client id, and the topic of its messages. */
  private readonly name: string;
  private readonly site: Site;
  /** The size of each acknowledged message that has not been read, by its number. */
  private readonly owed = new Map<number, number>();
  private sent = 0;
  private connections = 0;
  private isFlowing = false;
  private flow: Promise<void> | undefined;

  private constructor(name: string, site: Site) {
    this.name = name;
    this.site = site;
    onTestFinished(() => {
      this.isFlowing = false;
    });
  }

  /** Creates the session, whose client is then away. */
  static async open(name: string, site: Site): Promise<Ledger> {
    const ledger = new Ledger(name, site);
    const reader = await ledger.connectReader();
    await reader.subscribe(name, { qos: 1 });
    await reader.disconnect();
    return ledger;
  }

  /** Publishes so much, none of which may be refused. */
  async fill(mib: number): Promise<void> {
    const publisher = await connect(this.nextBroker(), { version: 5 });
    for (let done = 0; done < mib; done++)
      expect(await this.publish(publisher, WINDOW, LARGE_BYTES), `refusals after ${done} MiB`).toEqual([]);
    await publisher.disconnect();
  }

  /** Publishes and reads so much, which adds to the logs and leaves the queue empty. */
  async pass(mib: number): Promise<void> {
    for (let done = 0; done < mib; done += PASS_MIB) {
      await this.fill(PASS_MIB);
      await this.expectAll();
    }
  }

  /** Publishes small messages through any running node, until `stopFlow` or `expectAll`. */
  startFlow(): void {
    this.isFlowing = true;
    this.flow = this.keepFlowing();
  }

  async stopFlow(): Promise<void> {
    this.isFlowing = false;
    await this.flow;
  }

  private async keepFlowing(): Promise<void> {
    let publisher: TestClient | undefined;
    for (; this.isFlowing; await sleep(FLOW_PAUSE_MS))
      try {
        publisher ??= await connect(this.nextBroker(), { version: 5 });
        await this.publish(publisher, 1, SMALL_BYTES);
      } catch {
        // The node has stopped or is drained, and owes nothing for an unanswered message.
        publisher?.drop();
        publisher = undefined;
      }
  }

  /** Reads the queue up to a last message, before which all acknowledged ones must have come. */
  async expectAll(): Promise<void> {
    await this.stopFlow();
    const reader = await this.connectReader();
    expect(reader.connack.sessionPresent).toBe(true);
    const publisher = await connect(this.nextBroker(), { version: 5 });
    const last = this.sent;
    expect(await this.publish(publisher, 1, SMALL_BYTES)).toEqual([]);
    while (this.owed.has(last)) {
      const payload = (await reader.receive()).payload as Buffer;
      const number = Number.parseInt(payload.toString('latin1', 0, 16), 10);
      const bytes = this.owed.get(number) ?? payload.length;
      expect(payload.equals(payloadOf(number, bytes)), `message ${number} is unchanged`).toBe(true);
      this.owed.delete(number);
    }
    expect([...this.owed.keys()], 'acknowledged messages that are missing').toEqual([]);
    await Promise.all([reader.disconnect(), publisher.disconnect()]);
  }

  /** Returns the reason codes of the refused messages. */
  private async publish(publisher: TestClient, count: number, bytes: number): Promise<number[]> {
    const numbers = Array.from({ length: count }, () => this.sent++);
    for (const number of numbers) publisher.post(this.name, payloadOf(number, bytes), { qos: 1 });
    const refusals: number[] = [];
    for (const number of numbers) {
      const { reasonCode = 0 } = await publisher.expect('puback');
      if (reasonCode < 0x80) this.owed.set(number, bytes);
      else refusals.push(reasonCode);
    }
    return refusals;
  }

  private connectReader(): Promise<TestClient> {
    return eventually(() => connect(this.nextBroker(), { version: 4, clientId: this.name, clean: false }));
  }

  private nextBroker() {
    const { running } = this.site;
    return running[this.connections++ % running.length]!.broker;
  }
}
