/**
 * Clients that go on while nodes come and go: each is connected wherever it may be, and goes elsewhere as soon as its
 * connection ends. What persistent publishers send, persistent subscribers have to get whole, in order, and once at QoS 2
 * (crash-load.ts). Listeners keep nothing: they have to get all that is published while their connection stands.
 */
import { onTestFinished } from 'vitest';
import { connect, type Received, sleep, type TestClient } from '../e2e/client/client.js';
import type { Target } from '../e2e/client/wire.js';
import { eventually, Member, Publisher, Subscriber } from '../e2e/crash-load.js';

const LOOK_MS = 10;
const DRAIN_MS = 30_000;

function topicsOf(group: string): string {
  return `crash/flow/${group}/+`;
}

/** Where a client may go now. */
export type Choice = () => Target;

interface Wanderer {
  readonly name: string;
  readonly faults: readonly string[];
  readonly isConnected: boolean;
  connect(target: Target): Promise<void>;
  leave(): void;
}

/** Subscribes anew with each connection. */
export class Listener implements Wanderer {
  readonly name: string;
  readonly faults: string[] = [];
  came = 0;
  readonly group: string;
  private readonly filter: string;
  private client: TestClient | undefined;
  /** Of this connection, by publisher. */
  private last = new Map<string, number>();

  constructor(name: string, group: string) {
    this.name = name;
    this.group = group;
    this.filter = topicsOf(group);
  }

  get isConnected(): boolean {
    return this.client !== undefined && this.client.closed === undefined;
  }

  async connect(target: Target): Promise<void> {
    const client = await connect(target, { version: 5, clientId: this.name });
    this.client = client;
    this.last = new Map();
    await client.subscribe(this.filter, { qos: 1 });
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
    this.came++;
  }

  leave(): void {
    this.client?.drop();
  }
}

export class Wanderers {
  /** Each time that one was without a connection, from its end to the next CONNACK. */
  readonly absencesMs: number[] = [];
  private readonly publishers: Publisher[] = [];
  private readonly subscribers = new Map<Subscriber, string>();
  private readonly listeners: Listener[] = [];
  private readonly choices = new Map<Wanderer, Choice>();
  private readonly runs: Promise<void>[] = [];
  private isOver = false;

  /** Within a test: if that fails, they stop as well. */
  constructor() {
    onTestFinished(() => {
      this.isOver = true;
      for (const publisher of this.publishers) publisher.end();
    });
  }

  /** Persistent; its name begins with that of the group whose subscribers get what it sends. */
  publisher(group: string, qos: 1 | 2, where: Choice): void {
    const publisher = new Publisher(`${group}/${this.publishers.length}`, qos);
    this.publishers.push(publisher);
    this.start(publisher, where);
  }

  /** Persistent. Resolves when it has subscribed: to be awaited before there are publishers of its group. */
  async subscriber(group: string, where: Choice): Promise<void> {
    await this.add(new Subscriber(`reader-${group}-${this.subscribers.size}`, topicsOf(group)), group, where);
  }

  /** The same for two that share a subscription. */
  async sharers(group: string, where: Choice): Promise<void> {
    const got = new Map();
    for (const name of ['a', 'z'])
      await this.add(new Member(`${name}-${group}`, `$share/g/${topicsOf(group)}`, got), group, where);
  }

  async add(subscriber: Subscriber, group: string, where: Choice): Promise<void> {
    await subscriber.connect(where());
    this.subscribers.set(subscriber, group);
    this.start(subscriber, where);
  }

  listener(group: string, where: Choice): void {
    const listener = new Listener(`listener-${group}-${this.listeners.length}`, group);
    this.listeners.push(listener);
    this.start(listener, where);
  }

  private start(one: Wanderer, where: Choice): void {
    this.choices.set(one, where);
    this.runs.push(this.wander(one));
  }

  private async wander(one: Wanderer): Promise<void> {
    /** It had a connection until then. */
    let sinceMs: number | undefined;
    while (!this.isOver) {
      if (one.isConnected) {
        await sleep(LOOK_MS);
        if (!one.isConnected) sinceMs = performance.now();
        continue;
      }
      if (one instanceof Publisher) one.pause();
      const isThere = await one.connect(this.choices.get(one)!()).then(
        () => true,
        () => false,
      );
      if (!isThere) {
        await sleep(LOOK_MS);
        continue;
      }
      if (sinceMs !== undefined) this.absencesMs.push(performance.now() - sinceMs);
      if (one instanceof Publisher) one.run();
    }
  }

  /** All go where `where` says, now and from now on. */
  move(where: Choice): void {
    for (const one of this.choices.keys()) {
      this.choices.set(one, where);
      one.leave();
    }
  }

  get sent(): number {
    return this.publishers.reduce((sum, { sent }) => sum + sent, 0);
  }

  /** Publishes no more, and waits until all has come. What is wrong, in words; nothing, if all went well. */
  async settle(): Promise<string[]> {
    const { publishers, subscribers, listeners } = this;
    for (const publisher of publishers) publisher.end();
    await eventually(() => publishers.every(({ isIdle }) => isIdle), DRAIN_MS);
    const of = (group: string) => publishers.filter(({ name }) => name.startsWith(`${group}/`));
    const lacking = () =>
      [...subscribers].flatMap(([subscriber, group]) =>
        of(group)
          .filter(({ name, sent }) => subscriber.count(name) !== sent)
          .map(
            ({ name, sent }) => `${subscriber.name} has ${subscriber.count(name)} of ${sent} from ${name}`,
          ),
      );
    await eventually(() => lacking().length === 0, DRAIN_MS);
    this.isOver = true;
    await Promise.all(this.runs);
    const owed = publishers.filter(({ isIdle }) => !isIdle).map(publisher => publisher.owed);
    const faults = [...publishers, ...subscribers.keys(), ...listeners].flatMap(one => one.faults);
    const deaf = listeners
      .filter(({ came, group }) => came === 0 && of(group).length > 0)
      .map(({ name }) => `${name} has got nothing`);
    return [...owed, ...lacking(), ...faults.slice(0, 20), ...deaf];
  }

  /** Of all absences, the one that so many percent are not longer than. */
  absenceMs(percent: number): number {
    return percentile(this.absencesMs, percent);
  }
}

export function percentile(values: readonly number[], percent: number): number {
  return values.toSorted((a, b) => a - b)[Math.ceil((values.length * percent) / 100) - 1] ?? 0;
}
