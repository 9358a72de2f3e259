/** Publishers and unreliable workers for the ordered queue `ordered`, and a ledger of what breaks its guarantees. */
import type { IPublishPacket } from 'mqtt-packet';
import { connect, sleep, type TestClient, unique, VERSIONS, type Version } from '../e2e/client/client.js';
import type { ClusterHost } from '../e2e/cluster-host.js';
import { eventually } from '../e2e/deadline.js';
import type { SeededRandom } from '../sim/random.js';

const PUBLISHERS = 8;
const PUBLISH_EVERY_MS = 60;

interface Worker {
  readonly client: TestClient;
  readonly held: IPublishPacket[];
  /** The checks that wait for a PINGRESP. */
  readonly pings: (() => void)[];
}

/** A job's payload is its publisher and its number. */
const keyOf = ({ payload }: IPublishPacket) => String(payload).split(' ')[0]!;

export class OrderedFleet {
  /** Publishers and the faults of workers stop when the fleet is draining. */
  phase: 'faults' | 'draining' | 'ended' = 'faults';
  readonly accepted = new Set<string>();
  readonly done = new Set<string>();
  readonly violations: string[] = [];
  readonly faults = { refuse: 0, crash: 0, leave: 0, hang: 0 };
  deliveries = 0;
  private readonly hosts: readonly ClusterHost[];
  private readonly random: SeededRandom;
  private readonly workers = new Set<Worker>();
  private readonly lastDone = new Map<string, number>();

  constructor(hosts: readonly ClusterHost[], random: SeededRandom) {
    this.hosts = hosts;
    this.random = random;
  }

  async run(workers: number): Promise<void> {
    const publishing = Array.from({ length: PUBLISHERS }, () => this.publish());
    await Promise.all([...publishing, ...Array.from({ length: workers }, () => this.work())]);
  }

  private connect(version: Version, clientId: string): Promise<TestClient> {
    return eventually(() => connect(this.random.pick(this.hosts).broker, { version, clientId }));
  }

  private async publish(): Promise<void> {
    while (this.phase === 'faults') {
      const key = unique('device');
      const client = await this.connect(5, key);
      const open = new Map<number, string>();
      client.handler = packet => {
        if (packet.cmd !== 'puback') return;
        if ((packet.reasonCode ?? 0) < 0x80) this.accepted.add(open.get(packet.messageId!)!);
        open.delete(packet.messageId!);
      };
      for (let number = 1; this.phase === 'faults' && client.closed === undefined; number++) {
        const text = `${key} ${number}`;
        if (open.size < 20) open.set(client.post(`ordered/${number % 7}`, text, { qos: 1 }), text);
        await sleep(PUBLISH_EVERY_MS);
      }
      client.drop();
    }
  }

  private async work(): Promise<void> {
    while (this.phase !== 'ended') {
      const version = this.random.pick(VERSIONS);
      const client = await this.connect(version, unique('worker'));
      const worker: Worker = { client, held: [], pings: [] };
      this.workers.add(worker);
      client.handler = packet => {
        if (packet.cmd === 'publish') this.onJob(worker, packet);
        if (packet.cmd === 'pingresp') worker.pings.shift()!();
      };
      client.send({ cmd: 'subscribe', messageId: 1, subscriptions: [{ topic: '$queue/ordered', qos: 1 }] });
      await this.doJobs(worker, version);
      this.workers.delete(worker);
      client.drop();
      await sleep(this.random.below(500));
    }
  }

  /** A worker may not have noticed yet that it is disconnected, so only its PINGRESP shows that it still holds the key. */
  private onJob(worker: Worker, job: IPublishPacket): void {
    this.deliveries++;
    worker.held.push(job);
    for (const other of this.workers) {
      if (other === worker || !other.held.some(one => keyOf(one) === keyOf(job))) continue;
      other.pings.push(() => this.violations.push(`two workers hold the key of ${job.payload}`));
      other.client.send({ cmd: 'pingreq' });
    }
  }

  /** Does one job after the other, until the connection has ended. */
  private async doJobs({ client, held }: Worker, version: Version): Promise<void> {
    const { random } = this;
    let isHanging = false;
    while (this.phase !== 'ended' && client.closed === undefined) {
      await sleep(1 + random.below(10));
      const [job] = held;
      if (job === undefined || isHanging || client.closed !== undefined) continue;
      if (this.phase !== 'faults' || !random.chance(0.02)) {
        this.onDone(job);
        void client.acknowledge(held.shift()!);
        continue;
      }
      const fault = random.pick(['crash', 'leave', 'hang', 'refuse', 'refuse', 'refuse'] as const);
      this.faults[fault]++;
      if (fault === 'crash') return;
      if (fault === 'hang') isHanging = true;
      else if (fault === 'leave' || version < 5) return client.send({ cmd: 'disconnect' });
      else client.send({ cmd: 'puback', messageId: held.shift()!.messageId!, reasonCode: 0x80 });
    }
  }

  private onDone(job: IPublishPacket): void {
    const text = String(job.payload);
    if (this.done.has(text)) return;
    const [number, last = 0] = [Number(text.split(' ')[1]), this.lastDone.get(keyOf(job))];
    if (number < last) this.violations.push(`${text} is first done after ${last}`);
    this.lastDone.set(keyOf(job), number);
    this.done.add(text);
  }
}
