/** The publishers, the workers and the sink's target of one history. The clients reconnect to any node. */
import type { IPublishPacket } from 'mqtt-packet';
import { connect, sleep, type TestClient, type Version } from '../../e2e/client/client.js';
import type { ClusterHost } from '../../e2e/cluster-host.js';
import { HttpServer } from '../../e2e/http-target.js';
import type { SeededRandom } from '../../sim/random.js';

export const FAULTS = ['is slow', 'refuses some', 'refuses all', 'is down'] as const;
export type Behaviour = (typeof FAULTS)[number] | 'takes all';

const PUBLISH_EVERY_MS = 40;
const SLOW_MS = 400;
const BAD_SHARE = 0.03;

export const isBad = (text: string) => text.startsWith('bad');

/** The target, or all workers together. */
export class Receiver {
  behaviour: Behaviour = 'refuses some';
  readonly delivered = new Set<string>();

  /** Returns whether the messages are taken. */
  async offer(texts: readonly string[]): Promise<boolean> {
    if (this.behaviour === 'is slow') await sleep(SLOW_MS);
    const { behaviour } = this;
    if (behaviour === 'refuses all' || behaviour === 'is down') return false;
    if (behaviour !== 'takes all' && texts.some(isBad)) return false;
    for (const text of texts) this.delivered.add(text);
    return true;
  }
}

export class Parties {
  readonly acknowledged = new Set<string>();
  readonly target = new Receiver();
  readonly workers = new Receiver();
  readonly server = new HttpServer();
  /** While this is true, nothing is published, and late acknowledgements do not count. */
  isPaused = true;
  private isEnded = false;
  private lastNumber = 0;
  private running: Promise<void>[] = [];
  private readonly hosts: readonly ClusterHost[];
  private readonly random: SeededRandom;

  constructor(hosts: readonly ClusterHost[], random: SeededRandom) {
    this.hosts = hosts;
    this.random = random;
    this.server.statusOf = async records => {
      if (await this.target.offer(records.map(({ payload }) => `${payload}`))) return 200;
      return this.target.behaviour === 'is down' ? 503 : 400;
    };
  }

  /** `name` is that of the queue, and the first level of all topics. */
  async start(name: string): Promise<void> {
    await this.server.start();
    this.running = ([4, 5] as const).flatMap(version => [
      this.keepConnected(version, client => this.publish(client, name)),
      this.keepConnected(5, client => this.work(client, name)),
    ]);
  }

  async end(): Promise<void> {
    this.isEnded = true;
    await Promise.all([...this.running, this.server.remove()]);
  }

  private async keepConnected(version: Version, use: (client: TestClient) => Promise<void>): Promise<void> {
    for (; !this.isEnded; await sleep(300)) {
      const client = await connect(this.random.pick(this.hosts).broker, { version }).catch(() => undefined);
      if (client !== undefined) await use(client);
      client?.drop();
    }
  }

  private async publish(client: TestClient, name: string): Promise<void> {
    const open = new Map<number, string>();
    client.handler = packet => {
      if (packet.cmd !== 'puback') return;
      if (!this.isPaused && (packet.reasonCode ?? 0) < 0x80)
        this.acknowledged.add(open.get(packet.messageId!)!);
      open.delete(packet.messageId!);
    };
    for (; !this.isEnded && client.closed === undefined; await sleep(PUBLISH_EVERY_MS)) {
      if (this.isPaused || open.size >= 50) continue;
      const text = `${this.random.chance(BAD_SHARE) ? 'bad' : 'good'} ${++this.lastNumber}`;
      open.set(client.post(`${name}/${this.random.below(4)}`, text, { qos: 1 }), text);
    }
  }

  private async work(client: TestClient, name: string): Promise<void> {
    const isUp = () => !this.isEnded && client.closed === undefined && this.workers.behaviour !== 'is down';
    const onJob = async ({ payload, messageId }: IPublishPacket) => {
      const reasonCode = (await this.workers.offer([`${payload}`])) ? 0 : 0x83;
      if (isUp()) client.send({ cmd: 'puback', messageId: messageId!, reasonCode });
    };
    client.handler = packet => packet.cmd === 'publish' && onJob(packet);
    const subscriptions = [{ topic: `$share/${name}/${name}/#`, qos: 1 as const }];
    if (isUp()) client.send({ cmd: 'subscribe', messageId: 1, subscriptions });
    while (isUp()) await sleep(50);
  }
}
