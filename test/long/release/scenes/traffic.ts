/** Plays the publishers, the receivers and the queue of one tenant on one build. */
import { sleep } from '../../../e2e/client/client.js';
import type { Clients } from './clients.js';
import type { Deployment } from './deployment.js';
import { type Publisher, type Receiver, returnsLater, type Tenant } from './scene.js';
import type { SceneClient } from './scene-client.js';
import { jobStreamName, loadStreamName } from './streams.js';

/** A publisher waits for its acknowledgements after each batch. */
const BATCH_MESSAGES_MAX = 200;
const BATCHES_PER_SECOND = 5;
/** Nodes learn within this time that a queue is full. If they are late, its publishers only wait less. */
const QUEUE_FULL_MS = 2000;

export class Traffic {
  /** The time from the first message to the last acknowledgement. */
  loadMs = 0;
  private readonly tenant: Tenant;
  private readonly deployment: Deployment;
  private readonly clients: Clients;
  private readonly receivers: (SceneClient | undefined)[] = [];
  private readonly publishers: (SceneClient | undefined)[] = [];

  constructor(tenant: Tenant, deployment: Deployment, clients: Clients) {
    this.tenant = tenant;
    this.deployment = deployment;
    this.clients = clients;
  }

  async connect(): Promise<void> {
    for (const [at, { habit, qos }] of this.tenant.receivers.entries()) {
      const client = await this.connectReceiver(at, 'first', habit);
      await client?.subscribe('load/+', qos);
      if (habit === 'away') await client?.disconnect();
      this.receivers.push(client);
    }
    await this.fillQueue();
    for (const [at, { version, keepalive }] of this.tenant.publishers.entries())
      this.publishers.push(await this.open(`publisher ${at}`, at + 1, { version, keepalive }));
  }

  /** Publishes the load. After that, the receivers that stay connected acknowledge all that they get. */
  async publish(): Promise<void> {
    const startMs = performance.now();
    await Promise.all([this.work(), ...this.tenant.publishers.map((one, at) => this.publishAs(one, at))]);
    this.loadMs = performance.now() - startMs;
    for (const [at, receiver] of this.tenant.receivers.entries())
      if (!returnsLater(receiver)) this.receivers[at]?.catchUp();
  }

  /** Ends the connections that the rest of the scene does not need, and those of stalled sessions. */
  leave(): void {
    for (const client of [...this.publishers, ...this.receivers]) client?.drop();
  }

  async resumeSessions(): Promise<void> {
    for (const [at, receiver] of this.tenant.receivers.entries())
      if (returnsLater(receiver)) await this.connectReceiver(at, 'second', 'prompt');
  }

  private open(name: string, turn: number, role: Parameters<Clients['connect']>[2] = {}) {
    const { tenant } = this;
    return this.clients.connect(
      `${name} of tenant "${tenant.name}"`,
      this.deployment.listenerOf(tenant, turn),
      role,
    );
  }

  private connectReceiver(at: number, visit: 'first' | 'second', habit: Receiver['habit']) {
    const { version, isPersistent } = this.tenant.receivers[at];
    return this.open(`${visit} connection of receiver ${at}`, at + 2, {
      clientId: `receiver-${at}`,
      version,
      isPersistent,
      habit,
      streamOf: ({ topic }) => loadStreamName(this.tenant, at, Number(topic.split('/')[1])),
    });
  }

  private async fillQueue(): Promise<void> {
    const { queue } = this.tenant;
    if (queue === undefined) return;
    const client = await this.open('first publisher of jobs', 0);
    for (let at = 0; at < queue.messagesMax; at++) client?.publish('jobs', String(at), 1);
    await client?.answered();
    await sleep(QUEUE_FULL_MS);
  }

  private async work(): Promise<void> {
    const { name, queue } = this.tenant;
    if (queue === undefined) return;
    await sleep(1000 * queue.fullSeconds);
    const worker = await this.open('worker', 0, { streamOf: () => jobStreamName(this.tenant) });
    await worker?.subscribe(`$share/${name}/jobs`, 1);
  }

  private async publishAs(publisher: Publisher, index: number): Promise<void> {
    const { qos, count, bytes, firstBytes, seconds, sendsJob, ending } = publisher;
    const client = this.publishers[index];
    if (client === undefined) return;
    if (sendsJob) client.publish('jobs', 'last', 1);
    const batch = Math.min(BATCH_MESSAGES_MAX, Math.ceil(count / (seconds * BATCHES_PER_SECOND || 1)));
    const startMs = performance.now();
    for (let first = 0; first < count && !client.isClosed; first += batch) {
      await sleep(Math.max(0, startMs + (1000 * seconds * first) / count - performance.now()));
      for (let at = first; at < Math.min(count, first + batch); at++) {
        const payload = Buffer.alloc(at === 0 ? firstBytes : bytes);
        payload.write(`${index}:${at}`);
        client.publish(`load/${index}`, payload, qos);
      }
      if (qos > 0) await client.answered();
    }
    await client.answered();
    if (ending !== 'stays') client.leave(ending === 'disconnects');
  }
}
