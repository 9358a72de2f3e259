/** One tenant fills each account of the ledger in turn, on a node with 256 MiB. */
import { expect, it, onTestFinished } from 'vitest';
import type { MemoryAccountName } from '../../../src/common/base/metrics.js';
import { freePort } from '../../support/e2e/broker.js';
import { type ConnectOptions, connect, type TestClient } from '../../support/e2e/client/client.js';
import { at, FileBroker, passwordsOf } from '../../support/e2e/config-file.js';
import { eventually, until } from '../../support/e2e/deadline.js';
import { HttpServer } from '../../support/e2e/http-target.js';
import { SlowDisk } from '../../support/e2e/slow-disk.js';
import { anonymousBytesOf } from '../../support/model/loads/play.js';
import { lacksProc, lacksProgram } from '../../support/requirements.js';

const MIB = 2 ** 20;
const MEMORY_BYTES = 256 * MIB;
const STORED = { clientId: 'backend', clean: false, expiry: 600 };
const DEVICE = { clientId: 'device' };
const QUEUE_COUNT = 12;
type Tenant = 'loud' | 'quiet';

const times = <T>(count: number, make: (at: number) => Promise<T>) =>
  Promise.all(Array.from({ length: count }, (_, at) => make(at)));

class Site {
  readonly broker = new FileBroker({ 'node.memoryBytesMax': MEMORY_BYTES, 'threads.mqtt': 1 });
  readonly disk = new SlowDisk(this.broker.folder, 'node');
  readonly target = new HttpServer();
  /** The clients of the quiet tenant, of which none may be disconnected. */
  readonly bystanders: TestClient[] = [];
  peakBytes = 0;
  private port = 0;

  async start(): Promise<void> {
    const { broker, target } = this;
    this.port = await freePort();
    await target.start();
    target.statusOf = () => 503;
    const queueOf = (tenant: Tenant) => ({
      tenant,
      filter: 'jobs/#',
      inflightMax: 1_000,
      ackTimeoutSeconds: 600,
    });
    const queues = Array.from({ length: QUEUE_COUNT }, (_, at) => [`q${at}`, queueOf('loud')]);
    const sink = { topics: [{ filter: 'up/#' }], allTenants: true, durable: false, reconnectMaxMs: 1_000 };
    Object.assign(broker.options, { env: this.disk.env });
    await broker
      .write({
        listeners: { tcp: { host: '127.0.0.1', port: this.port }, ws: { enabled: false } },
        auth: { passwordFile: broker.file('passwords', passwordsOf('loud/ann', 'quiet/ann')) },
        features: { conflatedTopics: ['v/#'], queueQos0: true },
        events: { sys: true, deliveryTopics: ['down/#'] },
        bridges: { all: { ...target.settings('all'), ...sink } },
        queues: { ...Object.fromEntries(queues), crew: queueOf('quiet') },
      })
      .start();
    const sampling = setInterval(
      () => (this.peakBytes = Math.max(this.peakBytes, anonymousBytesOf(broker))),
      10,
    );
    onTestFinished(async () => {
      clearInterval(sampling);
      this.disk.setDelay(0);
      await target.remove();
    });
  }

  async client(tenant: Tenant, options: ConnectOptions = {}): Promise<TestClient> {
    const client = await connect(at(this.port), {
      version: 5,
      username: `${tenant}/ann`,
      password: 'pw',
      ...options,
    });
    if (tenant === 'quiet' && options.clean !== false) this.bystanders.push(client);
    return client;
  }

  /** Returns a subscriber that reads nothing until its wire is resumed, and then keeps the size of each topic's last payload. */
  async viewer(tenant: Tenant, filter: string) {
    const client = await this.client(tenant);
    const sizes = new Map<string, number>();
    await client.subscribe(filter);
    client.handler = packet => packet.cmd === 'publish' && sizes.set(packet.topic, packet.payload.length);
    client.wire.pause();
    return { client, sizes };
  }

  async leave(tenant: Tenant, filter: string, qos: 0 | 1): Promise<void> {
    const backend = await this.client(tenant, STORED);
    await backend.subscribe(filter, { qos });
    await backend.disconnect();
  }

  bytesOf(account: MemoryAccountName, kind: 'used' | 'limit' | 'lacking'): Promise<number> {
    return this.broker.metric(
      'shoalmq_memory_account_bytes',
      new RegExp(`account="${account}",kind="${kind}"`),
    );
  }

  /** Calls `post` with rising numbers, and for as long again once the account has lacked memory. */
  async fill(account: MemoryAccountName, post: (number: number) => void, from: TestClient): Promise<void> {
    let number = 0;
    const round = async () => {
      for (const end = number + 2_000; number < end; number++) post(number);
      await from.ping();
    };
    while ((await this.bytesOf(account, 'lacking')) === 0) {
      expect(number, `the account ${account} fills`).toBeLessThan(200_000);
      await round();
    }
    for (const end = 2 * number; number < end;) await round();
  }
}

it.skipIf(lacksProc() || lacksProgram('cc'))(
  "the node lives, and another tenant's clients stay connected and miss nothing",
  { timeout: 600_000 },
  async ({ annotate }) => {
    const site = new Site();
    await site.start();
    const { broker, disk, target } = site;
    const [loud, quiet] = [await site.client('loud'), await site.client('quiet')];
    const [small, medium, large] = [1_000, 4_000, 10_000].map(bytes => Buffer.alloc(bytes));

    const map = await site.viewer('quiet', 'v/#');
    await site.viewer('loud', 'v/#');
    for (let number = 0; number < 2_000; number++) quiet.post(`v/${number % 100}`, small);
    quiet.post('v/last', 'x');
    await site.fill('conflation', number => loud.post(`v/${number}`, small), loud);
    await eventually(async () => expect(broker.log()).toContain('The memory for conflated messages is full'));

    const screen = await site.viewer('quiet', 'r/#');
    await times(30, () => site.viewer('loud', 'r/#'));
    for (const from of [quiet, loud]) {
      for (let number = 0; number < 1_000; number++) from.post('r/fill', large);
      await from.ping();
    }
    await until('the viewers lose messages', () => /"slow_consumer","tenant":"quiet"/.test(broker.log()));
    await site.fill(
      'missed',
      number => loud.post(`r/${number}`.padEnd(200, '-'), '', { retain: true }),
      loud,
    );
    quiet.post('r/gone', '', { retain: true });

    await site.fill('sinks', () => loud.post('up/1', small), loud);
    await quiet.publish('up/1', 'x', { qos: 1 });

    await times(QUEUE_COUNT, async at => {
      const worker = await site.client('loud');
      await worker.subscribe(`$queue/q${at}`, { qos: 1 });
      worker.handler = () => {};
    });
    for (let number = 0; number < 1_000; number++) await loud.publish('jobs/1', large, { qos: 1 });
    await until(
      'the jobs fill their part',
      async () => (await site.bytesOf('jobs', 'used')) > (await site.bytesOf('jobs', 'limit')) / 3,
    );
    const worker = await site.client('quiet');
    await worker.subscribe('$queue/crew', { qos: 1 });
    await quiet.publish('jobs/1', 'job', { qos: 1 });
    expect(await worker.receiveTexts(1)).toEqual(['job']);

    for (const tenant of ['loud', 'quiet'] as const) {
      await site.leave(tenant, 'absent/#', 0);
      await site.leave(tenant, '$SYS/brokers/+/clients/device/+', 1);
    }
    const [loudDevice, quietDevice] = [await site.client('loud', DEVICE), await site.client('quiet', DEVICE)];
    for (const device of [loudDevice, quietDevice]) await device.subscribe('down/#', { qos: 1 });
    loudDevice.handler = () => {};
    // The commands that wait for the device all get their receipts when it leaves.
    for (let sent = 0; sent < 15_000; sent += 500) {
      for (let number = 0; number < 500; number++) loud.post('down/1'.padEnd(200, '-'), 'x', { qos: 1 });
      for (let number = 0; number < 500; number++) await loud.expect('puback');
    }
    loudDevice.drop();
    await quiet.publish('down/1', 'x', { qos: 1 });
    await quietDevice.receive();
    await until(
      'the receipts fill their account',
      async () => (await site.bytesOf('receipts', 'lacking')) > 0,
    );

    disk.setDelay(3_000);
    await site.fill('qos0_inserts', () => loud.post('absent/1', medium), loud);
    quiet.post('absent/1', 'kept');
    await quiet.ping();
    disk.setDelay(0);

    const backend = await site.client('quiet', STORED);
    expect(await backend.receiveTexts(2)).toEqual([expect.stringContaining('delivered'), 'kept']);
    target.statusOf = () => 200;
    await until('the sink has written', async () =>
      (await target.read('all')).some(({ tenant }) => tenant === 'quiet'),
    );
    for (const { client } of [map, screen]) client.wire.resume();
    await until(
      'the viewers have the true state',
      () => map.sizes.size === 101 && screen.sizes.get('r/gone') === 0,
    );
    expect([backend, ...site.bystanders].flatMap(({ closed }) => closed ?? [])).toEqual([]);
    expect(await broker.metric('shoalmq_thread_restarts_total')).toBe(0);
    await annotate(`peak: ${Math.round(site.peakBytes / MIB)} MiB`);
    expect(site.peakBytes, 'the peak of anonymous memory').toBeLessThan(MEMORY_BYTES);
  },
);

it.skipIf(lacksProc() || lacksProgram('cc'))(
  'the same holds for the messages that wait in queues and behind retained ones',
  { timeout: 600_000 },
  async ({ annotate }) => {
    const site = new Site();
    await site.start();
    const [loud, quiet] = [await site.client('loud'), await site.client('quiet')];
    const large = Buffer.alloc(10_000);
    const stall = async (...filters: string[]) => {
      const client = await site.client('loud', { properties: { receiveMaximum: 1 } });
      await client.subscribe(filters, { qos: 1 });
    };
    const overfill = async (account: MemoryAccountName, topicOf: (number: number) => string) => {
      const limit = await site.bytesOf(account, 'limit');
      let usedMax = 0;
      for (let number = 0; number * large.length < 2 * limit;) {
        for (const end = number + 100; number < end; number++) loud.post(topicOf(number), large, { qos: 1 });
        for (let left = 100; left > 0; left--) await loud.expect('puback');
        usedMax = Math.max(usedMax, await site.bytesOf(account, 'used'));
      }
      // One tenant is admitted only to a third of some accounts.
      expect(usedMax, `the account ${account} fills`).toBeGreaterThan(limit / 4);
    };

    for (let number = 0; number < 300; number++)
      await loud.publish(`h/kept/${number}`, 'x', { qos: 1, retain: true });
    await times(100, at => stall('h/kept/#', `h/${at}`));
    await overfill('queues', number => `h/${number % 100}`);

    const reader = await site.client('quiet');
    await reader.subscribe('q/#', { qos: 1 });
    reader.wire.pause();
    await times(100, at => stall(`q/${at}`));
    const texts = Array.from({ length: 600 }, (_, at) => `${at}`.padEnd(1_000));
    for (const text of texts.slice(0, 300)) await quiet.publish('q/1', text, { qos: 1 });
    await overfill('queues', number => `q/${number % 100}`);
    for (const text of texts.slice(300)) await quiet.publish('q/1', text, { qos: 1 });
    reader.wire.resume();
    expect(await reader.receiveTexts(texts.length)).toEqual(texts);
    expect(site.bystanders.flatMap(({ closed }) => closed ?? [])).toEqual([]);
    await annotate(`peak: ${Math.round(site.peakBytes / MIB)} MiB`);
    expect(site.peakBytes, 'the peak of anonymous memory').toBeLessThan(MEMORY_BYTES);
  },
);
