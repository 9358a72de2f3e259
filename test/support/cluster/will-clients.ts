import { expect, onTestFinished } from 'vitest';
import { connect, sleep } from '../e2e/client/client.js';
import { Member } from '../e2e/crash-load.js';
import { eventually } from '../e2e/deadline.js';
import type { Choice } from './roaming-clients.js';

const TOPIC = 'crash/wills';
const CONCURRENT = 4;
const CONNECTED_MS = 100;

/** Persistent clients connect with a will and drop their connection. `watcher` must receive each will exactly once. */
export class WillClients {
  private readonly received = new Map<string, Set<number>>();
  /** The caller keeps this subscriber connected. */
  readonly watcher = new Member('watcher', TOPIC, this.received);
  /** The numbers of the clients that were accepted and have dropped their connection. */
  readonly dropped: number[] = [];
  private count = 0;
  private runs: Promise<void>[] = [];
  private isOver = false;

  start(where: Choice): void {
    onTestFinished(() => {
      this.isOver = true;
    });
    this.runs = Array.from({ length: CONCURRENT }, async () => {
      while (!this.isOver) await this.connectAndDrop(this.count++, where);
    });
  }

  private async connectAndDrop(number: number, where: Choice): Promise<void> {
    const properties = { willDelayInterval: number % 2 };
    const will = { topic: TOPIC, payload: `will ${number}`, qos: 2, retain: number % 3 === 0, properties };
    // The first letter spreads the sessions over the ranges of a split key space.
    const clientId = `${'aoz'[number % 3]}-will${number}`;
    const client = await connect(where(), { version: 5, clientId, expiry: 5, will }).catch(() => undefined);
    await sleep(CONNECTED_MS);
    client?.drop();
    if (client !== undefined) this.dropped.push(number);
  }

  /** Starts no further clients and waits for all wills. Returns a description of each will that is missing. */
  async settle(): Promise<string[]> {
    this.isOver = true;
    await Promise.all(this.runs);
    const missing = () => this.dropped.filter(number => !this.received.get('will')?.has(number));
    await eventually(() => expect(missing()).toEqual([])).catch(() => undefined);
    return missing().map(number => `will ${number} has not arrived`);
  }
}
