/** Plays a load against running nodes, and leaves no session and no retained message behind. */
import { readFileSync } from 'node:fs';
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises';
import { expect } from 'vitest';
import type { Broker } from '../../e2e/broker.js';
import { eventually, until } from '../../e2e/deadline.js';
import { type Habit, isLossless, type Load, MEMORY_BYTES_MAX } from './load.js';
import { LoadClient, type LoadClientOptions, numberedPayload } from './load-client.js';

const SAMPLE_MS = 5;
const BYSTANDER_MS = 50;
const WAVE_CLIENTS = 40;
/** A publisher has this much under way. uWebSockets.js cannot stop reading, and closes a client that sends more. */
const WINDOW_BYTES = { stream: 32_000_000, webSocket: 4_000_000 };
const WINDOW_MESSAGES = 1000;

/** Rejects if a thread dies, a client is disconnected, a message is missing or a node exceeds its memory. Returns the peak. */
export async function playLoad(nodes: readonly Broker[], name: string, load: Load): Promise<number> {
  let peakBytes = 0;
  const sampling = setInterval(() => {
    peakBytes = Math.max(peakBytes, ...nodes.map(anonymousBytesOf));
  }, SAMPLE_MS);
  const play = new Play(nodes, name, load);
  try {
    await Promise.race([play.run(), play.failed]);
  } finally {
    clearInterval(sampling);
    play.close();
  }
  expect(peakBytes, 'the peak of anonymous memory').toBeLessThan(MEMORY_BYTES_MAX);
  return peakBytes;
}

export function anonymousBytesOf({ process }: Broker): number {
  const status = process === undefined ? '' : readFileSync(`/proc/${process.pid}/status`, 'latin1');
  return 1024 * Number(/RssAnon:\s+(\d+)/.exec(status)?.[1] ?? 0);
}

async function inWaves<T>(count: number, make: (index: number) => Promise<T>): Promise<T[]> {
  const made: T[] = [];
  while (made.length < count) {
    const length = Math.min(WAVE_CLIENTS, count - made.length);
    made.push(...(await Promise.all(Array.from({ length }, (_, at) => make(made.length + at)))));
  }
  return made;
}

/** Message number n goes to the topic n % topics, and comes from the publisher n % publishers. */
class Play {
  private fail!: (why: string) => void;
  readonly failed = new Promise<never>((_, reject) => {
    this.fail = why => reject(new Error(why));
  });
  private readonly nodes: readonly Broker[];
  private readonly name: string;
  private readonly load: Load;
  private readonly clients: LoadClient[] = [];
  private isOver = false;

  constructor(nodes: readonly Broker[], name: string, load: Load) {
    this.nodes = nodes;
    this.name = name;
    this.load = load;
  }

  async run(): Promise<void> {
    const { transport, receivers, publishers, retain } = this.load;
    const [restarts, drops] = [await this.total('shoalmq_thread_restarts_total'), await this.drops()];
    const bystanders = await inWaves(2 * this.nodes.length, at =>
      this.connect('bystander', at, { isPersistent: at % 2 === 0 }),
    );
    const all = await inWaves(receivers, at => this.openReceiver(at));
    const senders = await inWaves(publishers, at => this.connect('publisher', at, { transport }));
    const echoes = Promise.all(bystanders.map((client, at) => this.echo(client, at))).catch(error =>
      this.fail(String(error)),
    );
    await Promise.all(senders.map((client, at) => this.publishShare(client, at)));
    await inWaves(receivers, at => this.wake(all[at]!, at));
    await this.expectDelivered(all, drops);
    this.isOver = true;
    await echoes;
    await Promise.all(this.clients.map(client => client.disconnect()));
    for (const [at, client] of all.entries()) this.expectInOrder(client, at);
    if (retain) await this.takeRetained();
    expect(await this.total('shoalmq_thread_restarts_total'), 'the restarts of threads').toBe(restarts);
  }

  close(): void {
    this.isOver = true;
    for (const client of this.clients) client.destroy();
  }

  private connect(role: string, index: number, options: LoadClientOptions): Promise<LoadClient> {
    const client = new LoadClient(`${this.name}-${role}-${index}`, options, this.fail);
    this.clients.push(client);
    return client.connect(this.nodes[index % this.nodes.length]!);
  }

  private topicOf(index: number): string {
    return `${this.name}/${index % this.load.topics}`;
  }

  private habitOf(index: number): Habit {
    return this.load.habits[index % this.load.habits.length]!;
  }

  private goesOffline(index: number): boolean {
    return this.habitOf(index) === 'late' && this.load.isPersistent && this.load.qos > 0;
  }

  private async openReceiver(index: number): Promise<LoadClient> {
    const { transport, isPersistent, qos } = this.load;
    const habit = this.habitOf(index);
    const client = await this.connect('receiver', index, {
      transport,
      isPersistent,
      isSlow: habit === 'slow',
    });
    await client.subscribe(this.topicOf(index), qos);
    if (this.goesOffline(index)) await client.disconnect(true);
    else if (habit === 'stalled' || habit === 'late') client.setReading(false);
    return client;
  }

  /** The offline receivers all return to one node. */
  private async wake(client: LoadClient, index: number): Promise<void> {
    if (this.goesOffline(index)) await client.connect(this.nodes.at(-1)!);
    else if (this.habitOf(index) === 'late') client.setReading(true);
  }

  /** A bystander pings and sends itself small messages, all of which must arrive. */
  private async echo(client: LoadClient, index: number): Promise<void> {
    const topic = `${this.name}/bystander/${index}`;
    await client.subscribe(topic, 1);
    let sent = 0;
    while (!this.isOver) {
      expect(await client.publish(topic, numberedPayload(sent++, 16), 1), 'a bystander may publish').toBe(
        true,
      );
      await client.ping();
      await sleep(BYSTANDER_MS);
    }
    await until('a bystander has its messages', () => client.received.length === sent);
  }

  private async publishShare(client: LoadClient, index: number): Promise<void> {
    const { payloadBytes, qos, retain, transport, topics, messages, publishers } = this.load;
    const windowBytes = transport.startsWith('ws') ? WINDOW_BYTES.webSocket : WINDOW_BYTES.stream;
    const window = Math.min(WINDOW_MESSAGES, Math.floor(windowBytes / payloadBytes));
    for (let number = index; number < topics * messages;) {
      const answers: Promise<boolean>[] = [];
      for (; number < topics * messages && answers.length < window; number += publishers) {
        answers.push(
          client.publish(this.topicOf(number), numberedPayload(number, payloadBytes), qos, retain),
        );
        if (payloadBytes > WINDOW_BYTES.stream / WINDOW_MESSAGES) await nextTurn();
      }
      const refused = (await Promise.all(answers)).filter(isAccepted => !isAccepted);
      if (isLossless(this.load)) expect(refused.length, 'the refused messages').toBe(0);
      await client.ping();
    }
  }

  /** Waits until the receivers that read have all messages, except those which the nodes may drop and have counted. */
  private async expectDelivered(all: readonly LoadClient[], dropsBefore: number): Promise<void> {
    const readers = all.filter((_, at) => this.habitOf(at) !== 'stalled');
    await eventually(async () => {
      if (this.isOver) return;
      const dropped = isLossless(this.load) ? 0 : (await this.drops()) - dropsBefore;
      const missing = readers.reduce((sum, { received }) => sum + this.load.messages - received.length, 0);
      expect(missing, 'the missing deliveries').toBeLessThanOrEqual(dropped);
    });
    await Promise.all(readers.map(client => client.ping()));
  }

  private expectInOrder({ received }: LoadClient, index: number): void {
    const { payloadBytes, topics, publishers } = this.load;
    const latest = new Map<number, number>();
    for (const { number, bytes } of received) {
      const before = latest.get(number % publishers) ?? -1;
      if (bytes !== payloadBytes || number % topics !== index % topics || number <= before)
        throw new Error(
          `receiver ${index} got message ${number} with ${bytes} bytes after message ${before}`,
        );
      latest.set(number % publishers, number);
    }
  }

  private async takeRetained(): Promise<void> {
    const { topics, payloadBytes, qos } = this.load;
    const reader = await this.connect('retained', 1, {});
    await reader.subscribe(`${this.name}/+`, 1);
    // A store that is behind may refuse QoS 0 messages, but not the first ones.
    await until('the retained messages have arrived', () => reader.received.length >= (qos > 0 ? topics : 1));
    await reader.disconnect();
    expect(new Set(reader.received.map(({ bytes }) => bytes))).toEqual(new Set([payloadBytes]));
    const cleaner = await this.connect('cleaner', 0, {});
    await inWaves(topics, at => cleaner.publish(this.topicOf(at), Buffer.alloc(0), 1, true));
  }

  /** Returns the deliveries that the counted drops stand for. A link drops a message for all receivers behind it. */
  private async drops(): Promise<number> {
    const behindLink = Math.ceil(this.load.receivers / this.load.topics);
    const onLinks = this.nodes.length > 1 ? await this.total('shoalmq_link_drops_total') : 0;
    return behindLink * onLinks + (await this.total('shoalmq_drops_total', /queue_full|slow_consumer/));
  }

  private async total(metric: string, labels?: RegExp): Promise<number> {
    const values = await Promise.all(this.nodes.map(node => node.metric(metric, labels)));
    return values.reduce((sum, value) => sum + value);
  }
}
