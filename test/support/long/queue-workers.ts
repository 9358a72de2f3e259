/** Publishers and unreliable workers for the queue `crew`, and a reader of its dead letters in the queue `failed`. */
import type { IPublishPacket } from 'mqtt-packet';
import { connect, sleep, type TestClient, VERSIONS, type Version } from '../e2e/client/client.js';
import type { ClusterHost } from '../e2e/cluster-host.js';
import { eventually } from '../e2e/deadline.js';
import type { SeededRandom } from '../sim/random.js';

const FILTERS = ['$share/crew/jobs/#', '$queue/crew', '$queue/crew/jobs/#'];
const PUBLISH_EVERY_MS = 20;
const POISON_EVERY = 100;

export class Fleet {
  /** Publishers and the faults of workers stop when the fleet is draining. */
  phase: 'faults' | 'draining' | 'ended' = 'faults';
  /** The jobs that were acknowledged to their publishers, that workers have acknowledged, and that were given up. */
  readonly accepted = new Set<string>();
  readonly done = new Set<string>();
  readonly dead = new Set<string>();
  deliveries = 0;
  private readonly hosts: readonly ClusterHost[];
  private readonly random: SeededRandom;
  private lastNumber = 0;

  constructor(hosts: readonly ClusterHost[], random: SeededRandom) {
    this.hosts = hosts;
    this.random = random;
  }

  async run(workers: number): Promise<void> {
    const all = Array.from({ length: workers }, () => this.work());
    await Promise.all([...all, this.publish(), this.publish(), this.readDeadLetters()]);
  }

  unfinished(): string[] {
    return [...this.accepted].filter(text => !this.done.has(text) && !this.dead.has(text));
  }

  private connect(version: Version): Promise<TestClient> {
    return eventually(() => connect(this.random.pick(this.hosts).broker, { version }));
  }

  private async join(
    filter: string,
    version: Version,
    onJob: (job: IPublishPacket, client: TestClient) => void,
  ) {
    const client = await this.connect(version);
    client.handler = packet => packet.cmd === 'publish' && onJob(packet, client);
    client.send({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: filter, qos: 1 }] });
    return client;
  }

  private async stay(client: TestClient, holds: () => boolean): Promise<void> {
    while (this.phase !== 'ended' && client.closed === undefined && holds()) await sleep(50);
    client.drop();
  }

  private async publish(): Promise<void> {
    while (this.phase === 'faults') {
      const client = await this.connect(5);
      const open = new Map<number, string>();
      client.handler = packet => {
        if (packet.cmd !== 'puback') return;
        if ((packet.reasonCode ?? 0) < 0x80) this.accepted.add(open.get(packet.messageId!)!);
        open.delete(packet.messageId!);
      };
      for (; this.phase === 'faults' && client.closed === undefined; await sleep(PUBLISH_EVERY_MS)) {
        if (open.size >= 50) continue;
        const number = ++this.lastNumber;
        const text = `${number % POISON_EVERY === 0 ? 'poison' : 'job'} ${number}`;
        open.set(client.post(`jobs/${number % 7}`, text, { qos: 1 }), text);
      }
      client.drop();
    }
  }

  /** Each run of a worker has a new clean session. It works, may hang, and dies. No worker acknowledges poison. */
  private async work(): Promise<void> {
    const { random } = this;
    while (this.phase !== 'ended') {
      const hangsMs = performance.now() + random.below(8000);
      const diesMs = hangsMs + random.pick([0, 1000, 5000]);
      const onJob = async (job: IPublishPacket, client: TestClient) => {
        const text = String(job.payload);
        this.deliveries++;
        await sleep(random.below(20));
        const isHanging = this.phase === 'faults' && performance.now() > hangsMs;
        if (isHanging || client.closed !== undefined || text.startsWith('poison')) return;
        this.done.add(text);
        await client.acknowledge(job);
      };
      const client = await this.join(random.pick(FILTERS), random.pick(VERSIONS), onJob);
      await this.stay(client, () => this.phase !== 'faults' || performance.now() < diesMs);
      await sleep(random.below(1500));
    }
  }

  private async readDeadLetters(): Promise<void> {
    const onLetter = (letter: IPublishPacket, client: TestClient) => {
      this.dead.add(String(letter.payload));
      void client.acknowledge(letter);
    };
    while (this.phase !== 'ended') await this.stay(await this.join('$queue/failed', 5, onLetter), () => true);
  }
}
