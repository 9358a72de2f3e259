/**
 * Three nodes behind a load balancer are restarted one after the other, emptied before it or not, while clients publish and
 * subscribe: nothing acknowledged is lost, and nobody is away for long. SHOALMQ_ROLLS and SHOALMQ_CLIENTS make it longer.
 */
import { afterAll, beforeAll, expect, it } from 'vitest';
import { LoadBalancer } from '../cluster/load-balancer.js';
import { get } from '../e2e/broker.js';
import { connect, cutAllClients, open, sleep, unique, type Version } from '../e2e/client/client.js';
import {
  eventually as becomes,
  type ClusterHost,
  expectWhole,
  NEWS_MS,
  useCluster,
} from '../e2e/cluster-host.js';
import { eventually, Publisher, Subscriber } from '../e2e/crash-load.js';
import { HUNG_MS } from '../hung.js';

const ROLLS = Number(process.env.SHOALMQ_ROLLS ?? 1);
const CLIENTS = Number(process.env.SHOALMQ_CLIENTS ?? 60);
const QUIET_MS = 40_000;
/** The longer form is run by itself. Beside other suites this tells only whether a node was waited for in vain. */
const AWAY_MS_MAX = ROLLS > 1 ? 2_000 : 10_000;
const BEAT_MS = 1_000;
const USE_ANOTHER_SERVER = 0x9c;
const QUEUE = { 'limits.queueMessagesMax': 1_000_000, 'limits.queueBytesMax': 1_000_000_000 };

const hosts = useCluster(QUEUE);
let balancer: LoadBalancer;

beforeAll(async () => {
  balancer = new LoadBalancer(hosts);
  await balancer.open();
});
afterAll(() => balancer.close());

/** How long clients were without a connection, each time that they lost it. Milliseconds. */
class Absences {
  readonly all: number[] = [];
  isOver = false;

  /** Has a client connected until all is over: `join` connects it, and resolves when it has lost that connection. */
  async keep(join: () => Promise<{ readonly lost: Promise<void> }>): Promise<void> {
    let sinceMs = 0;
    while (!this.isOver) {
      const joined = await join().catch(() => undefined);
      if (joined === undefined) await sleep(50);
      else {
        if (sinceMs > 0) this.all.push(performance.now() - sinceMs);
        await joined.lost;
        sinceMs = performance.now();
      }
    }
  }

  share(part: number): number {
    const sorted = this.all.toSorted((one, other) => one - other);
    return Math.round(sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * part))] ?? 0);
  }

  async until(isLost: () => boolean): Promise<void> {
    while (!this.isOver && !isLost()) await sleep(5);
  }
}

async function drain(host: ClusterHost, ...more: string[]): Promise<void> {
  const asked = hosts.find(other => other !== host)!;
  const { code, stdout, stderr } = await asked.node(
    'drain',
    host.name,
    '--notice',
    '1',
    '--rate',
    '50',
    ...more,
  );
  expect({ code, stderr }).toMatchObject({ code: 0 });
  expect(stdout).toContain(`${host.name} is drained and may be stopped`);
  const { status, body } = await get(host.broker.metricsPort, '/readyz');
  expect({ status, body }).toEqual({ status: 503, body: expect.stringContaining('drained by an operator') });
  const newcomer = await open(host.broker, { version: 5 });
  newcomer.sendConnect({});
  await newcomer.expect('connack', { reasonCode: USE_ANOTHER_SERVER });
}

/** Says something to itself each second, since hundreds of them share this process; so its end is heard, not looked for. */
function liveClient(absences: Absences, name: string, at: number): Promise<void> {
  const version: Version = at % 2 === 0 ? 5 : 4;
  const topic = `live/${name}${at}`;
  return absences.keep(async () => {
    const client = await connect(balancer, { version, clientId: `${name}${at}` });
    const { wire } = client;
    const { onClose } = wire;
    const lost = new Promise<void>(done => {
      wire.onClose = reason => {
        onClose(reason);
        done();
      };
    });
    await client.subscribe(topic, { qos: 0 });
    client.handler = () => undefined;
    const beat = setInterval(() => client.post(topic, 'beat'), BEAT_MS);
    return { lost: lost.finally(() => clearInterval(beat)) };
  });
}

for (const { how, before, tags } of [
  { how: 'emptied and', before: (host: ClusterHost) => drain(host), tags: [] },
  { how: 'simply', before: () => Promise.resolve(), tags: ['long'] },
])
  it(`nodes that are ${how} restarted, one after the other, are not missed`, {
    timeout: HUNG_MS + ROLLS * 180_000,
    tags,
  }, async () => {
    const absences = new Absences();
    const names = how.slice(0, 3);
    const publishers = [1, 2, 1].map((qos, at) => new Publisher(`${names}${at}`, qos as 1 | 2));
    const subscribers = ['near', 'far'].map(name => new Subscriber(`${names}${name}`, 'crash/flow/+'));
    for (const subscriber of subscribers) await subscriber.connect(balancer);
    const persistent = [...publishers, ...subscribers].map(client =>
      absences.keep(async () => {
        await client.connect(balancer);
        if (client instanceof Publisher) client.run();
        return { lost: absences.until(() => !client.isConnected).then(() => client.leave()) };
      }),
    );
    const live = Array.from({ length: CLIENTS }, (_, at) => liveClient(absences, `${names}live`, at));
    await becomes(NEWS_MS, async () => expect(balancer.names).toEqual(['a', 'b', 'c']));
    for (let roll = 0; roll < ROLLS; roll++) {
      for (const host of hosts) {
        await before(host);
        await host.broker.restart();
        await expectWhole(hosts, NEWS_MS);
        await becomes(NEWS_MS, async () => expect(balancer.names).toEqual(['a', 'b', 'c']));
      }
    }
    for (const publisher of publishers) publisher.end();
    await eventually(() => publishers.every(publisher => publisher.isIdle), QUIET_MS);
    const missing = () =>
      subscribers.flatMap(subscriber =>
        publishers
          .filter(({ name, sent }) => subscriber.count(name) !== sent)
          .map(
            ({ name, sent }) => `${subscriber.name} has ${subscriber.count(name)} of ${sent} from ${name}`,
          ),
      );
    await eventually(() => missing().length === 0, QUIET_MS);
    absences.isOver = true;
    cutAllClients();
    await Promise.all([...persistent, ...live]);
    const owed = publishers.filter(publisher => !publisher.isIdle).map(publisher => publisher.owed);
    const faults = [...publishers, ...subscribers].flatMap(client => client.faults).slice(0, 20);
    expect([...owed, ...missing(), ...faults]).toEqual([]);
    const total = publishers.reduce((sum, { sent }) => sum + sent, 0);
    const figures = [0.5, 0.99, 1].map(part => absences.share(part));
    console.log(
      `${how} restarted: ${total} messages; ${absences.all.length} absences of ${CLIENTS + 5} clients, median ${figures[0]}, p99 ${figures[1]}, longest ${figures[2]} ms`,
    );
    expect(absences.all.length).toBeGreaterThanOrEqual(CLIENTS);
    expect(figures[1]).toBeLessThan(AWAY_MS_MAX);
  });

it('clients are spread again over a node that has come back', async () => {
  const [asked, , late] = hosts as [ClusterHost, ClusterHost, ClusterHost];
  await drain(late);
  await becomes(NEWS_MS, async () => expect(balancer.names).toEqual(['a', 'b']));
  const absences = new Absences();
  const clients = Array.from({ length: 60 }, (_, at) => liveClient(absences, 'spread', at));
  const counts = async () => (await asked.members()).members.map(({ load }) => load?.connections);
  await becomes(NEWS_MS, async () => expect(await counts()).toEqual([30, 30, 0]));
  expect(await asked.node('undrain', 'c')).toMatchObject({ code: 0, stdout: 'c serves again\n' });
  await becomes(NEWS_MS, async () => expect(balancer.names).toEqual(['a', 'b', 'c']));
  const { code, stdout, stderr } = await asked.node('rebalance', '--rate', '20');
  expect({ code, stderr }).toEqual({
    code: 0,
    stderr: 'a share is 20 clients: a gives 10 of 30, b gives 10 of 30\n',
  });
  expect(stdout).toBe('a: 20 clients\nb: 20 clients\nc: 20 clients\n');
  absences.isOver = true;
  cutAllClients();
  await Promise.all(clients);
});

it('three nodes become one, which has all that was stored', async () => {
  const [last, second, first] = hosts as [ClusterHost, ClusterHost, ClusterHost];
  const topic = unique('kept');
  const session = { version: 5, clientId: unique('keeper'), clean: false, expiry: 600 } as const;
  const keeper = await connect(first.broker, session);
  await keeper.subscribe(`${topic}/#`, { qos: 1 });
  await keeper.disconnect();
  await last.kv('balancers', 'stop', 'replica-count');
  expect(await last.node('drain', first.name, '--for-good')).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('"shoalmq kv balancers start replica-count"'),
  });
  await last.kv('balancers', 'start', 'replica-count');
  for (const host of [first, second]) {
    const publisher = await connect(host.broker, { version: 5 });
    await publisher.publish(`${topic}/${host.name}`, host.name, { qos: 1, retain: true });
    await drain(host, '--for-good');
    expect(await host.broker.stop()).toEqual({ code: 0, signal: null });
  }
  const back = await connect(last.broker, session);
  expect(back.connack.sessionPresent).toBe(true);
  expect(await back.receiveTexts(2)).toEqual(['c', 'b']);
  const reader = await connect(last.broker, { version: 5 });
  await reader.subscribe(`${topic}/#`, { qos: 1 });
  expect((await reader.receiveTexts(2)).sort()).toEqual(['b', 'c']);
  await reader.publish(`${topic}/a`, 'a', { qos: 1 });
  await back.receive({ payload: 'a' });
  expect(await last.node('drain', '--rate', '10')).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('a is the last node that serves'),
  });
});
