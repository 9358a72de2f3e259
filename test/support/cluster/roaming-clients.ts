/**
 * Clients that keep working while nodes come and go: each reconnects as soon as its connection ends. Persistent
 * subscribers must receive all messages of persistent publishers, in order, and exactly once at QoS 2
 * (e2e/crash-load.ts). Listeners have clean sessions, and must receive every message published while they are connected.
 */
import { expect, onTestFinished } from 'vitest';
import { connect, type Received, sleep, type TestClient } from '../e2e/client/client.js';
import type { Target } from '../e2e/client/wire.js';
import { Member, Publisher, Subscriber } from '../e2e/crash-load.js';
import { eventually } from '../e2e/deadline.js';

const POLL_MS = 10;
/** Under a light load, each publisher fills its window at this interval. */
const LIGHT_LOAD_MS = 200;
const FAULTS_SHOWN = 20;
/** Progress means that each publisher has sent this many further messages, which is more than its window holds. */
const PROGRESS_MESSAGES = 40;

function filterOf(group: string): string {
  return `crash/flow/${group}/+`;
}

/** Chooses the node for a client's next connection. */
export type Choice = () => Target;

interface RoamingClient {
  readonly name: string;
  readonly faults: readonly string[];
  readonly isConnected: boolean;
  connect(target: Target): Promise<void>;
  leave(): void;
}

/** A clean session that subscribes again on each connection. */
class Listener implements RoamingClient {
  readonly name: string;
  readonly group: string;
  readonly faults: string[] = [];
  received = 0;
  private client: TestClient | undefined;
  /** The highest index that this connection has received from each publisher. */
  private last = new Map<string, number>();

  constructor(name: string, group: string) {
    this.name = name;
    this.group = group;
  }

  get isConnected(): boolean {
    return this.client !== undefined && this.client.closed === undefined;
  }

  async connect(target: Target): Promise<void> {
    const client = await connect(target, { version: 5, clientId: this.name });
    this.client = client;
    this.last = new Map();
    await client.subscribe(filterOf(this.group), { qos: 1 });
    for (const packet of client.unread.splice(0)) this.take(client, packet);
    client.handler = packet => this.take(client, packet);
  }

  private take(client: TestClient, packet: Received): void {
    if (packet.cmd !== 'publish') return;
    client.send({ cmd: 'puback', messageId: packet.messageId! });
    const [publisher, number] = packet.payload.toString().split(' ') as [string, string];
    const index = Number(number);
    const last = this.last.get(publisher) ?? index - 1;
    if (index > last + 1) this.faults.push(`${this.name}: "${publisher} ${index}" comes right after ${last}`);
    this.last.set(publisher, Math.max(last, index));
    this.received++;
  }

  leave(): void {
    this.client?.drop();
  }
}

/** Publishers, subscribers and listeners in named groups. A subscriber receives from the publishers of its group. */
export class RoamingClients {
  /** The milliseconds between each lost connection and the next CONNACK. */
  readonly absencesMs: number[] = [];
  private readonly publishers: Publisher[] = [];
  private readonly subscribers = new Map<Subscriber, string>();
  private readonly listeners: Listener[] = [];
  private readonly choices = new Map<RoamingClient, Choice>();
  private readonly runs: Promise<void>[] = [];
  private isOver = false;

  /** Must be called inside a test. The clients stop when that test ends, also if it fails. */
  constructor() {
    onTestFinished(() => {
      this.isOver = true;
      for (const publisher of this.publishers) publisher.end();
    });
  }

  /** Starts a persistent publisher. */
  publisher(group: string, qos: 1 | 2, where: Choice): void {
    const publisher = new Publisher(`${group}/${this.publishers.length}`, qos);
    this.publishers.push(publisher);
    this.start(publisher, where);
  }

  /** Starts a persistent subscriber. Await its SUBACK before starting the publishers of its group. */
  async subscriber(group: string, where: Choice): Promise<void> {
    await this.add(new Subscriber(`reader-${group}-${this.subscribers.size}`, filterOf(group)), group, where);
  }

  /** Starts two persistent members of a shared subscription. Their ids sort far apart, so a split separates them. */
  async sharedGroup(group: string, where: Choice): Promise<void> {
    const received = new Map();
    for (const name of ['a', 'z'])
      await this.add(new Member(`${name}-${group}`, `$share/g/${filterOf(group)}`, received), group, where);
  }

  async add(subscriber: Subscriber, group: string, where: Choice): Promise<void> {
    await eventually(() => subscriber.connect(where()));
    this.subscribers.set(subscriber, group);
    this.start(subscriber, where);
  }

  listener(group: string, where: Choice): void {
    const listener = new Listener(`listener-${group}-${this.listeners.length}`, group);
    this.listeners.push(listener);
    this.start(listener, where);
  }

  private start(client: RoamingClient, where: Choice): void {
    this.choices.set(client, where);
    this.runs.push(this.stayConnected(client));
  }

  private async stayConnected(client: RoamingClient): Promise<void> {
    let lostAtMs: number | undefined;
    while (!this.isOver) {
      if (client.isConnected) {
        await sleep(POLL_MS);
        if (!client.isConnected) lostAtMs = performance.now();
        continue;
      }
      if (client instanceof Publisher) client.pause();
      try {
        await client.connect(this.choices.get(client)!());
      } catch {
        await sleep(POLL_MS);
        continue;
      }
      if (lostAtMs !== undefined) this.absencesMs.push(performance.now() - lostAtMs);
      if (client instanceof Publisher) client.run();
    }
  }

  /** Cuts all connections. From now on `where` chooses the node for every client. */
  move(where: Choice): void {
    for (const client of this.choices.keys()) {
      this.choices.set(client, where);
      client.leave();
    }
  }

  /** Lightens the load during `work`, because publishers with full windows take all the CPU time that they get. */
  async underLightLoad(work: () => Promise<void>): Promise<void> {
    const run = () => {
      for (const publisher of this.publishers) if (publisher.isConnected) publisher.run();
    };
    const timer = setInterval(() => {
      run();
      for (const publisher of this.publishers) publisher.pause();
    }, LIGHT_LOAD_MS);
    await work().finally(() => clearInterval(timer));
    run();
  }

  get sent(): number {
    return this.publishers.reduce((sum, { sent }) => sum + sent, 0);
  }

  /** Waits until every publisher has had further messages acknowledged, and all clients are connected. */
  async expectProgress(): Promise<void> {
    const goals = this.publishers.map(({ sent }) => sent + PROGRESS_MESSAGES);
    await eventually(() => {
      const stuck = this.publishers.filter(({ sent }, at) => sent < goals[at]!);
      expect(stuck.map(({ owed }) => owed)).toEqual([]);
      const away = [...this.choices.keys()].filter(({ isConnected }) => !isConnected);
      expect(away.map(({ name }) => name)).toEqual([]);
    });
  }

  /** Stops publishing and waits until all messages have arrived. Returns a description of each fault. */
  async settle(): Promise<string[]> {
    const { publishers, subscribers, listeners } = this;
    const publishersOf = (group: string) => publishers.filter(({ name }) => name.startsWith(`${group}/`));
    const undelivered = await awaitDelivery(publishers, [...subscribers.keys()], subscriber =>
      publishersOf(subscribers.get(subscriber)!),
    );
    this.isOver = true;
    await Promise.all(this.runs);
    const starved = listeners
      .filter(({ received, group }) => received === 0 && publishersOf(group).length > 0)
      .map(({ name }) => `${name} has received nothing`);
    return [...undelivered, ...faultsOf([...this.choices.keys()]), ...starved];
  }

  /** Returns a percentile of the absences, in whole milliseconds. */
  absenceMs(percent: number): number {
    return percentile(this.absencesMs, percent);
  }
}

/**
 * Ends the publishers and waits until each subscriber has all messages of its sources. Returns a description of
 * whatever is still unacknowledged or undelivered at the deadline.
 */
export async function awaitDelivery(
  publishers: readonly Publisher[],
  subscribers: readonly Subscriber[],
  sourcesOf: (subscriber: Subscriber) => readonly Publisher[] = () => publishers,
): Promise<string[]> {
  for (const publisher of publishers) publisher.end();
  const outstanding = () => [
    ...publishers.filter(({ isIdle }) => !isIdle).map(({ owed }) => owed),
    ...subscribers.flatMap(subscriber =>
      sourcesOf(subscriber)
        .filter(({ name, sent }) => subscriber.count(name) !== sent)
        .map(({ name, sent }) => `${subscriber.name} has ${subscriber.count(name)} of ${sent} from ${name}`),
    ),
  ];
  await eventually(() => expect(outstanding()).toEqual([])).catch(() => undefined);
  return outstanding();
}

/** Returns the first gaps, duplicates and lost sessions that `clients` have noticed. */
export function faultsOf(clients: readonly { readonly faults: readonly string[] }[]): string[] {
  return clients.flatMap(({ faults }) => faults).slice(0, FAULTS_SHOWN);
}

/** Returns the value that `percent` of `values` do not exceed, rounded to a whole number. */
export function percentile(values: readonly number[], percent: number): number {
  return Math.round(values.toSorted((a, b) => a - b)[Math.ceil((values.length * percent) / 100) - 1] ?? 0);
}
