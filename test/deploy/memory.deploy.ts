/** Loads that would fill an enforced memory limit. The kernel must not kill the node, and persistent sessions must lose nothing. */
import { chmodSync, readdirSync } from 'node:fs';
import { basename, join } from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { type Container, startNode } from '../support/deploy/container.js';
import { docker } from '../support/deploy/docker.js';
import { makeCertificates, removeCertificates } from '../support/e2e/certificates.js';
import type { Target, Transport } from '../support/e2e/client/wire.js';
import { eventually, until } from '../support/e2e/deadline.js';
import { LoadClient, type LoadClientOptions, numberedPayload } from '../support/model/loads/load-client.js';

const MIB = 2 ** 20;
/** On a slow engine, shared memory can first fill the container until logins have only this many MiB below the limit. */
const ROOM_MIB = Number(process.env.SHOALMQ_ROOM_MIB ?? Number.POSITIVE_INFINITY);
const REFUSED_FOR_MEMORY = `was refused with ${0x97}`;

/** A node in a container without swap, and the messages that it has acknowledged. */
class LimitedNode {
  readonly container: Container;
  target: Target;
  private readonly acknowledged: number[] = [];
  private sent = 0;

  constructor(container: Container, target: Target) {
    this.container = container;
    this.target = target;
  }

  static async start(mib: number, ...options: readonly string[]): Promise<LimitedNode> {
    const container = await startNode(
      `--memory=${mib}m`,
      `--memory-swap=${mib}m`,
      '--shm-size=1g',
      ...options,
    );
    return new LimitedNode(container, await container.direct());
  }

  /** Connects a client. `ended` resolves with the reason as soon as it is refused or disconnected. */
  async connect(id: string, options: LoadClientOptions = {}) {
    let resolve!: (why: string) => void;
    const ended = new Promise<string>(settle => {
      resolve = why => settle((client.fault ||= why));
    });
    const client = Object.assign(new LoadClient(id, options, resolve), { ended, fault: '' });
    onTestFinished(() => client.destroy());
    await Promise.race([client.connect(this.target).catch(error => resolve(String(error))), ended]);
    return client;
  }

  async subscriber(id: string, qos: 0 | 1, options: LoadClientOptions = {}) {
    const client = await this.connect(id, options);
    expect(client.fault).toBe('');
    await client.subscribe('all', qos);
    return client;
  }

  async publish(publisher: Client, count: number, bytes: number): Promise<void> {
    for (let left = count; left > 0; left--) {
      const number = this.sent++;
      const answer = publisher.publish('all', numberedPayload(number, bytes), 1);
      expect(await Promise.race([answer, publisher.ended])).toBe(true);
      this.acknowledged.push(number);
    }
  }

  /** Lets a client read, and reconnects it if it was closed, until it has every acknowledged message. */
  async expectAllAt(id: string, first: Client): Promise<void> {
    const clients = [first];
    first.setReading(true);
    await until(`${id} has all messages`, async () => {
      if (clients.at(-1)!.fault !== '') clients.push(await this.connect(id, { isPersistent: true }));
      const numbers = new Set(clients.flatMap(({ received }) => received.map(({ number }) => number)));
      return this.acknowledged.every(number => numbers.has(number));
    });
  }

  /** Expects that the kernel has killed nothing, and prints how near it was. */
  async expectAlive(): Promise<void> {
    expect((await this.container.inspect()).State).toMatchObject({ Running: true, OOMKilled: false });
    console.info((await this.metrics()).match(/^shoalmq_(memory_|connections\b).* [1-9].*$/gm)?.join('\n'));
  }

  private async metrics(): Promise<string> {
    return (await fetch(`${(await this.container.published()).metrics}/metrics`)).text();
  }

  untilSuspended(): Promise<void> {
    const isLogged = async () => (await this.container.log()).includes('socket buffers fill the memory');
    return until('the log names a suspended reader', isLogged);
  }

  /** Takes more and more of the container's memory, as another process in it might, until the node closes a reader. */
  async pressUntilClosing(): Promise<void> {
    for (let step = 0; !/^shoalmq_memory_disconnects_total\S* [1-9]/m.test(await this.metrics()); step++)
      await this.container.exec('fallocate', '--length=6M', `/dev/shm/step-${step}`);
  }

  /** Runs `width` logins at a time until the node has refused one for its memory. */
  async fill(width: number, logIn: (number: number) => Promise<Client>): Promise<void> {
    const metrics = await this.metrics();
    const mibOf = (name: string) =>
      Number(new RegExp(`^shoalmq_memory_${name}_bytes\\S* (.*)`, 'm').exec(metrics)![1]) / MIB;
    const spareMib = Math.floor(mibOf('limit') - mibOf('used') - ROOM_MIB);
    if (spareMib > 0) await this.container.exec('fallocate', `--length=${spareMib}M`, '/dev/shm/spare');
    let count = 0;
    let isFull = false;
    const work = async () => {
      while (!isFull) {
        const { fault } = await logIn(count++);
        if (fault.endsWith(REFUSED_FOR_MEMORY)) isFull = true;
        else if (fault.includes('ECONNREFUSED') || fault.includes('EHOSTUNREACH')) throw new Error(fault);
      }
    };
    await Promise.all(Array.from({ length: width }, work));
    console.info(`${count} logins have filled the node`);
  }
}

type Client = Awaited<ReturnType<LimitedNode['connect']>>;

/** Returns the options of `docker run` for a TLS listener, and the authority of its certificate. */
function tlsListener(): { readonly options: string[]; readonly ca: string } {
  const certificates = makeCertificates();
  const { directory, certFile, keyFile, ca } = certificates;
  onTestFinished(() => removeCertificates(certificates));
  for (const name of ['.', ...readdirSync(directory)]) chmodSync(join(directory, name), 0o755);
  const settings = [
    'ENABLED=true',
    'HOST=0.0.0.0',
    `CERTFILE=/tls/${basename(certFile)}`,
    `KEYFILE=/tls/${basename(keyFile)}`,
  ].map(setting => `--env=SHOALMQ_LISTENERS__TLS__${setting}`);
  return { options: [`--volume=${directory}:/tls:ro`, ...settings], ca };
}

describe.each([256, 512])('a limit of %i MiB', mib => {
  // The process takes the same part of either limit, so the larger one needs four times the sockets to press on it.
  const readerCount = mib === 256 ? 256 : 1024;

  it('holds with stalled readers, and closes some when other memory grows', async () => {
    const { options, ca } = tlsListener();
    const node = await LimitedNode.start(mib, ...options);
    node.target = { ...node.target, ca };
    const transports: Transport[] = ['tcp', 'ws', 'tcp', 'tls'];
    for (let i = 0; i < readerCount; i++)
      (await node.subscriber(`stalled-${i}`, 0, { transport: transports[i % 4]! })).setReading(false);
    const stored = await node.subscriber('stored', 1, { isPersistent: true });
    stored.setReading(false);
    const healthy = [await node.subscriber('tcp', 0), await node.subscriber('ws', 0, { transport: 'ws' })];
    await node.publish(await node.connect('publisher'), 100, 64 * 1024);
    await node.expectAlive();
    await node.untilSuspended();
    await until('the healthy readers have all', () => healthy.every(one => one.received.length === 100));
    await node.pressUntilClosing();
    await node.expectAlive();
    expect(healthy.map(({ fault }) => fault)).toEqual(['', '']);
    await node.container.exec('sh', '-c', 'rm /dev/shm/step-*');
    await node.expectAllAt('stored', stored);
    await node.expectAlive();
  });

  it('holds with a broadcast to sessions that read late', async () => {
    const node = await LimitedNode.start(mib);
    const readers: Client[] = [];
    for (let i = 0; i < readerCount; i++)
      readers.push(await node.subscriber(`late-${i}`, 1, { isPersistent: true }));
    for (const reader of readers) reader.setReading(false);
    await node.publish(await node.connect('publisher'), 4, MIB / 2);
    await node.untilSuspended();
    await node.expectAlive();
    await Promise.all(readers.map((reader, i) => node.expectAllAt(`late-${i}`, reader)));
    await node.expectAlive();
  });

  it('holds with a storm of TLS logins', async () => {
    const { options, ca } = tlsListener();
    const node = await LimitedNode.start(mib, ...options);
    node.target = { ...node.target, ca };
    const stored = await node.subscriber('stored', 1, { isPersistent: true });
    const publisher = await node.connect('publisher');
    await node.fill(600, number => node.connect(`device-${number}`, { transport: 'tls' }));
    await node.publish(publisher, 20, 1000);
    await node.expectAllAt('stored', stored);
    await node.expectAlive();
  });

  it('holds with many sessions, starts again after a kill, and says how much it needs', async () => {
    const node = await LimitedNode.start(mib);
    const { container } = node;
    const stored = await node.subscriber('stored', 1, { isPersistent: true });
    await stored.disconnect(true);
    const publisher = await node.connect('publisher');
    await node.fill(32, async number => {
      const client = await node.connect(`device-${number}`, { isPersistent: true });
      const filters = Array.from({ length: 50 }, (_, i) => `${'long-'.repeat(40)}/${number}/command/${i}`);
      if (client.fault === '') await Promise.race([client.subscribe(filters, 1), client.ended]);
      if (client.fault === '') await client.disconnect(true);
      return client;
    });
    await node.publish(publisher, 20, 1000);
    await node.expectAlive();

    await docker('kill', container.name);
    await docker('start', container.name);
    await container.ready();
    await node.expectAlive();
    // The sessions may still fill the node, which then accepts no client until it has more memory.
    await docker('update', `--memory=${2 * mib}m`, `--memory-swap=${2 * mib}m`, container.name);
    node.target = await container.direct();
    await node.expectAllAt('stored', await node.connect('stored', { isPersistent: true }));

    await docker('kill', container.name);
    await docker('update', '--memory=128m', '--memory-swap=128m', container.name);
    await docker('start', container.name);
    const need = /the node needs about \d+ MiB with its stored sessions, but its container has 128 MiB/;
    console.info(await eventually(async () => need.exec(await container.log())![0]));
  });
});
