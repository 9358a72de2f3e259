/** Three unequal nodes behave as one broker. No test here causes a fault, so all share one cluster. */
import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { ApiClient } from '../support/e2e/api-client.js';
import { get } from '../support/e2e/broker.js';
import {
  type ConnectOptions,
  connect,
  sleep,
  type TestClient,
  unique,
  VERSIONS,
} from '../support/e2e/client/client.js';
import { PRODUCTION_TIMING, useCluster } from '../support/e2e/cluster-host.js';
import { eventually } from '../support/e2e/deadline.js';
import { Operator } from '../support/e2e/operator.js';
import { raceRetained } from '../support/e2e/retained-race.js';
import { shapeOf } from '../support/e2e/shapes.js';
import { clusterOf, expectPrograms } from '../support/model/model.js';
import { cases } from '../support/seed.js';
import { clientsSuite } from './clients-suite.js';

const SUBACK_TRIALS = Number(process.env.SHOALMQ_TRIALS ?? cases(120));
const RETAINED_TRIALS = Number(process.env.SHOALMQ_TRIALS ?? cases(15));
const CONCURRENT_TRIALS = 8;
const CHURN_FILTERS = 50;
const TAKEN_OVER = 0x8e;

// Shorter timings would speed up nothing here, and would let a busy machine cause elections.
const hosts = useCluster({ 'sys.intervalSeconds': 1 }, PRODUCTION_TIMING, [2, 4, 8].map(shapeOf));

function client(at: number, options: ConnectOptions = {}): Promise<TestClient> {
  return connect(hosts[at % hosts.length]!.broker, { version: 5, ...options });
}

const persistent = () => ({ clientId: unique('device'), clean: false, expiry: 600 });
const willOn = (topic: string, qos = 1) => ({ topic, payload: Buffer.from('offline'), qos, retain: false });
const numbers = (count: number) => Array.from({ length: count }, (_, i) => `${i}`);

describe('a message', () => {
  it.each([0, 1, 2] as const)('of QoS %i reaches subscribers on all nodes once and in order', async qos => {
    const topic = unique('news/');
    const readers = await Promise.all(hosts.map((_, at) => client(at)));
    for (const reader of readers) await reader.subscribe(`${topic}/#`, { qos });
    const writer = await client(0);
    const payloads = [...numbers(20), 'end'];
    for (const payload of payloads) await writer.publish(`${topic}/x`, payload, { qos });
    for (const reader of readers)
      for (const payload of payloads) await reader.receive({ topic: `${topic}/x`, payload, qos });
  });

  it('with a delay is listed and deleted on any node, or else arrives later', async () => {
    const [topic, clientId] = [unique('later/'), unique('reader')];
    const [reader, writer] = [await client(1, { clientId }), await client(0, { clientId: unique('timer') })];
    const [operator, emqx] = [new Operator(hosts[2]!), new ApiClient(hosts[1]!.broker)];
    await reader.subscribe(topic, { qos: 1 });
    for (const text of ['a', 'b']) await writer.publish(`$delayed/3600/${topic}`, text, { qos: 1 });
    const [one, other] = await operator.all('/delayed', { filter: topic, limit: 1 });
    expect(one).toMatchObject({ topic, payloadBase64: btoa('a'), dueAtMs: one.publishedAtMs + 3_600_000 });
    expect(await operator.ask(`DELETE /delayed/${one.id}`)).toEqual({ deleted: 1 });
    const path = '/api/v5/mqtt/delayed/messages';
    await eventually(async () =>
      expect((await emqx.send(`GET ${path}`)).body.data).toMatchObject([
        { msgid: other.id, delayed_interval: 3600 },
      ]),
    );
    expect(await emqx.status(`DELETE ${path}/any/${other.id}`)).toBe(204);
    expect(await operator.explain(clientId, `$delayed/1/${topic}`)).toMatchObject({ reason: 'delayed' });
    const message = { topic: `$delayed/1/${topic}`, payload: 'due', qos: 1 };
    expect(await operator.ask('POST /publish', {}, message)).toEqual({ result: 'delayed' });
    await reader.receive({ topic, payload: 'due', qos: 1 });
  });

  it('keeps its MQTT 5 properties, and reaches clients of all versions', async () => {
    const topic = unique('versions/');
    const readers = await Promise.all(VERSIONS.map((version, at) => client(at, { version })));
    for (const reader of readers) await reader.subscribe(topic);
    const properties = { contentType: 'text/plain', userProperties: { unit: '°C' }, responseTopic: 'answer' };
    await (await client(1)).publish(topic, '21', { properties });
    for (const reader of readers) {
      const message = await reader.receive({ topic, payload: '21' });
      if (reader.version === 5) expect(message).toMatchObject({ properties });
    }
  });

  it('of nearly the largest size crosses nodes too', async () => {
    const topic = unique('large/');
    const reader = await client(2);
    await reader.subscribe(topic, { qos: 1 });
    const payload = Buffer.alloc(900_000, 'x');
    await (await client(0)).publish(topic, payload, { qos: 1 });
    expect(payload.equals((await reader.receive({ topic })).payload)).toBe(true);
  });

  it('does not reach a client that has unsubscribed', async () => {
    const [topic, marker] = [unique('gone/'), unique('marker/')];
    const [reader, writer] = [await client(1), await client(0)];
    await reader.subscribe([topic, marker], { qos: 1 });
    await writer.publish(topic, 'first', { qos: 1 });
    await reader.receive({ topic });
    await reader.unsubscribe(topic);
    await writer.publish(topic, 'second', { qos: 1 });
    await writer.publish(marker, 'end', { qos: 1 });
    await reader.receive({ topic: marker });
  });

  it('under $SYS stays on its node', async () => {
    const readers = [await client(0), await client(1)];
    for (const reader of readers) await reader.subscribe('$SYS/broker/bytes/received', { rh: 2 });
    const [first, second] = await Promise.all(readers.map(reader => reader.receiveTexts(2)));
    expect(first.filter(bytes => second.includes(bytes))).toEqual([]);
  });
});

it('generated programs behave like the model', () =>
  expectPrograms(clusterOf(hosts), 'shared cluster', cases(4)));

describe('a SUBACK', () => {
  /** Subscribes and unsubscribes without end, so that the routes of the trials travel among other changes. */
  async function churn(at: number, isOver: () => boolean): Promise<void> {
    const churner = await client(at);
    for (let round = 0; !isOver(); round++) {
      const filters = numbers(CHURN_FILTERS).map(i => `churn/${at}/${round}/${i}`);
      await churner.subscribe(filters);
      await churner.unsubscribe(filters);
      await sleep(5);
    }
  }

  it('means that every later message from every node is delivered', async () => {
    let left = SUBACK_TRIALS;
    const churning = hosts.map((_, at) => churn(at, () => left <= 0));
    const trials = Array.from({ length: CONCURRENT_TRIALS }, async (_, at) => {
      const [reader, writer] = [await client(at), await client(at + 1)];
      while (left-- > 0) {
        const topic = unique('trial/');
        await reader.subscribe(topic);
        writer.post(topic, 'x');
        await reader.receive({ topic });
      }
    });
    await Promise.all([...trials, ...churning]);
  });
});

describe('a persistent session', () => {
  it('is counted by one node while it is offline', async () => {
    await (await client(1, persistent())).disconnect();
    await eventually(async () => {
      const counts = hosts.map(({ broker }) => broker.metric('shoalmq_sessions', /persistent_stored/));
      expect((await Promise.all(counts)).filter(count => count > 0)).toHaveLength(1);
    });
  });

  it('queues messages from every node, and resumes on any node', async () => {
    const [topic, session] = [unique('queue/'), persistent()];
    const first = await client(1, session);
    await first.subscribe(topic, { qos: 2 });
    await first.disconnect();
    const writers = await Promise.all(hosts.map((_, at) => client(at)));
    for (let i = 0; i < 12; i++) await writers[i % 3].publish(topic, `${i}`, { qos: 1 + (i % 2) });
    const back = await client(2, session);
    expect(back.connack.sessionPresent).toBe(true);
    await writers[0].publish(topic, 'live', { qos: 2 });
    expect(await back.receiveTexts(13)).toEqual([...numbers(12), 'live']);
  });

  it.each([4, 5] as const)(
    'of MQTT version %i that is connected and subscribes at QoS 0 receives every QoS and wills from other nodes',
    async version => {
      const topic = unique('lamp/');
      const expiry = version === 5 ? { expiry: 600 } : {};
      const lamp = await client(1, { version, clientId: unique('lamp'), clean: false, ...expiry });
      await lamp.subscribe(topic, { qos: 0 });
      const writer = await client(0);
      for (const qos of [1, 2, 0] as const) {
        await writer.publish(topic, `QoS ${qos}`, { qos });
        await lamp.receive({ payload: `QoS ${qos}`, qos: 0 });
      }
      for (const session of [{}, persistent()])
        for (const qos of [0, 1]) {
          (await client(2, { ...session, will: willOn(topic, qos) })).drop();
          await lamp.receive({ payload: 'offline', qos: 0 });
        }
      await writer.publish(topic, 'end', { qos: 1 });
      await lamp.receive({ payload: 'end' });
    },
  );

  it.each([
    ['still connected', true],
    ['disconnected', false],
  ])('follows its client, %s, to another node, and ends there with a clean start', async (_, isConnected) => {
    const session = persistent();
    const { clientId } = session;
    const first = await client(0, session);
    await first.subscribe(`${clientId}/#`, { qos: 1 });
    if (!isConnected) await first.disconnect();
    const second = await client(1, session);
    expect(second.connack.sessionPresent).toBe(true);
    if (isConnected) await first.expectRefused(TAKEN_OVER);
    await (await client(2)).publish(`${clientId}/job`, 'x', { qos: 1 });
    await second.receive({ payload: 'x' });
    await second.disconnect();
    expect((await client(0, { clientId })).connack.sessionPresent).toBe(false);
    expect((await client(1, session)).connack.sessionPresent).toBe(false);
  });
});

describe('a client id', () => {
  // The hash of an id decides which node is its registrar, so each test tries several ids.
  it('has one connection in the whole cluster [MQTT-3.1.4-3]', async () => {
    for (let trial = 0; trial < 12; trial++) {
      const clientId = unique('roamer');
      let current = await client(trial, { clientId });
      for (const step of [1, 2]) {
        const next = await client(trial + step, { clientId });
        await current.expectRefused(TAKEN_OVER);
        current = next;
      }
      await current.publish(unique('still/'), 'here', { qos: 1 });
    }
  });

  it('that moves to another node has its will published before its new messages', async () => {
    for (let trial = 0; trial < 6; trial++) {
      const [topic, clientId] = [unique('status/'), unique('device')];
      const watcher = await client(trial < 3 ? trial : trial + 2);
      await watcher.subscribe(topic, { qos: trial % 2 });
      await client(trial, { clientId, will: willOn(topic) });
      const back = await client(trial + 1, { clientId });
      await back.publish(topic, 'online', { qos: 1 });
      expect(await watcher.receiveTexts(2)).toEqual(['offline', 'online']);
    }
  });
});

describe('a retained message', () => {
  async function retain(at: number, topic: string, payload: string): Promise<void> {
    await (await client(at)).publish(topic, payload, { retain: true, qos: 1 });
  }

  async function expectRetained(at: number, root: string, payloads: readonly string[]): Promise<void> {
    const reader = await client(at);
    await reader.subscribe(`${root}/#`, { qos: 1 });
    expect((await reader.receiveTexts(payloads.length)).sort()).toEqual(payloads);
    await reader.publish(`${root}/marker`, 'end', { qos: 1 });
    await reader.receive({ payload: 'end' });
    await reader.disconnect();
  }

  it('that was published on one node is found on all, and is deleted on all', async () => {
    const root = unique('one');
    for (const at of hosts.keys()) await retain(at, `${root}/${at}`, `from ${at}`);
    for (const at of hosts.keys()) await expectRetained(at, root, ['from 0', 'from 1', 'from 2']);
    await retain(2, `${root}/0`, '');
    for (const at of hosts.keys()) await expectRetained(at, root, ['from 1', 'from 2']);
  });

  it.each([0, 1] as const)('of QoS %i never arrives after a newer message on its topic', async qos => {
    const writers = await Promise.all(hosts.map((_, at) => client(at)));
    const readers = await Promise.all(hosts.flatMap((_, at) => [client(at), client(at, persistent())]));
    expect(await raceRetained(writers, readers, RETAINED_TRIALS, qos)).toEqual([]);
  });
});

clientsSuite(() => ({ node: at => hosts[at % hosts.length], operator: new Operator(hosts[0]) }));

describe('a shared group with members on all nodes', () => {
  it('delivers each message to one member, and a fair part to every member', async () => {
    const topic = unique('tasks/');
    const members = await Promise.all(numbers(6).map((_, at) => client(at)));
    const received = members.map((): string[] => []);
    for (const [at, member] of members.entries()) {
      await member.subscribe(`$share/workers/${topic}/#`);
      member.handler = ({ payload }) => received[at].push(`${payload}`);
    }
    const writers = await Promise.all(hosts.map((_, at) => client(at)));
    for (let i = 0; i < 600; i++) await writers[i % 3].publish(`${topic}/${i % 7}`, `${i}`, { qos: 1 });
    await eventually(() => expect(new Set(received.flat()).size).toBe(600));
    expect(received.flat()).toHaveLength(600);
    // A random choice gives each member 100 with a standard deviation of 9.
    for (const payloads of received) expect(payloads.length).toBeGreaterThan(50);
  });
});

it('a ban that is made on one node is enforced on the others', async () => {
  const clientId = unique('banned');
  const banned = await client(1, { clientId });
  await hosts[0].ask('POST', '/api/v1/bans', { kind: 'clientId', who: clientId });
  await banned.expect('disconnect', { reasonCode: 0x98 });
  await eventually(() => expect(client(2, { clientId })).rejects.toThrow());
});

it('any node reports the figures, the history and the alarms of all', async () => {
  const topic = unique('figures/');
  const get = (path: string) => hosts[0].ask('GET', `/api/v1/${path}`);
  const before = (await get('stats')).total;
  await (await client(1)).publish(topic, 'x', { qos: 1, retain: true });
  await eventually(async () => {
    const { total, nodes, missing } = await get('stats');
    expect(missing).toEqual([]);
    expect(nodes.map(({ isSelf }) => isSelf)).toEqual([true, false, false]);
    expect(nodes[1].listeners).toContainEqual(
      expect.objectContaining({ name: 'tcp', kind: 'tcp', port: hosts[1].broker.ports.tcp }),
    );
    expect(nodes[1].connections).toBeGreaterThan(0);
    expect(total.dropped.no_receiver).toBeGreaterThan(before.dropped.no_receiver ?? 0);
    expect(total.retainedMessages).toBe((await get('retained?filter=%23&limit=1000')).items.length);
    expect((await get('history?seconds=60')).series.messagesReceivedRate.some(rate => rate > 0)).toBe(true);
  });
  expect(await get('alarms')).toMatchObject({ missing: [] });
});

it('the status lists all nodes, and has the findings of the doctor', () =>
  eventually(async () => {
    const { nodes, findings, health } = await hosts[1].ask('GET', '/api/v1/status');
    expect(nodes.map(({ state, isSelf }) => [state, isSelf])).toEqual([
      ['ready', false],
      ['ready', true],
      ['ready', false],
    ]);
    expect(health).not.toBe('red');
    expect((await hosts[1].ask('GET', '/cluster/doctor')).findings).toEqual(findings);
  }));

it('a trace follows a message from its publisher to its subscriber, on other nodes than the asked one', async () => {
  const topic = unique('traced/');
  const [reader, writer] = [await client(1), await client(2)];
  await reader.subscribe(topic);
  const trace = new ApiClient(hosts[0].broker).stream(`/api/v1/trace?topic=${topic}`);
  const next = async () => (await trace.next()).value;
  // A busy node may confirm the trace late, with a notice of its own.
  const running = new Set();
  while (running.size < hosts.length)
    for (const name of /^the trace runs on (.*?)( too)?$/.exec((await next()).detail)?.[1].split(', ') ?? [])
      running.add(name);
  await writer.publish(topic, 'on');
  const events = [];
  while (events.length < 2) events.push(...[await next()].filter(({ kind }) => kind !== 'notice'));
  await trace.return();
  expect(events.sort((one, other) => one.kind.localeCompare(other.kind))).toMatchObject([
    { kind: 'in', node: hosts[2].name, topic, payloadBase64: btoa('on'), address: '127.0.0.1' },
    { kind: 'out', node: hosts[1].name, topic, payloadBase64: btoa('on') },
  ]);
});

it('each series of a node has the labels that docs/metrics.md lists', async () => {
  const items = ['docs/metrics.md', 'docs/internals/metrics.md']
    .map(page => readFileSync(page, 'utf8'))
    .join('')
    .matchAll(/^- `(\w+)(?:\{(.*?)\})?`/gm);
  const series = (name: string, labels: string[]) => `${name}{${labels.sort()}}`;
  const listed = new Set(Array.from(items, ([, name, labels]) => series(name!, labels?.split(',') ?? [])));
  const { body } = await get(hosts[0]!.broker.metricsPort, '/metrics');
  const served = Array.from(body.matchAll(/^(shoalmq_\w+?)(?:_bucket|_sum|_count)?(?:\{(.*)\})? /gm), found =>
    series(found[1]!, found[2]?.match(/\b(?!thread=|le=)\w+(?==")/g) ?? []),
  );
  expect(served).toContain('shoalmq_cluster_hosts{state}');
  expect(served.filter(one => !listed.has(one))).toEqual([]);
});

it('any node lists and adds up the refusals of all', async () => {
  const prefix = unique('reserved');
  for (const at of hosts.keys()) {
    const writer = await client(at, { clientId: `${prefix}-${at}` });
    writer.post('$SYS/mine', '', { qos: 1 });
    await writer.expect('puback', { reasonCode: 0x87 });
  }
  const { items } = await new Operator(hosts[1]!).ask('GET /refusals', { contains: prefix });
  expect(items).toMatchObject([{ kind: 'message', count: 3 }]);
  expect(new Set(items[0].clients.map(({ node }: { node: string }) => node)).size).toBe(3);
});

it.each([{}, { payload: '{"id":1}', correlationField: 'id' }])(
  'of three calls with %j that await one response on different nodes, one is sent',
  async fields => {
    const [device, topic] = [await client(0, { version: 4 }), unique('plug')];
    await device.subscribe(topic);
    const body = { topic, responseTopic: `${topic}/result`, timeoutSeconds: 60, ...fields };
    const statuses: number[] = [];
    const ask = async (at: number) =>
      statuses.push(await new ApiClient(hosts[at]!.broker).status('POST /api/v1/request', body));
    const answer = async (calls: Promise<unknown>[]) => {
      await device.receive();
      device.post(body.responseTopic, '{"id":1}', { retain: true });
      await Promise.all(calls);
    };
    const rivals = [0, 1, 2].map(ask);
    await eventually(async () => expect(statuses).toEqual([409, 409]));
    await answer(rivals);
    await answer([ask(1)]);
    expect(statuses).toEqual([409, 409, 200, 200]);
    await device.expectNoMore();
  },
);

it('the state of a bridge that changes its node is retained alike on all nodes', async () => {
  const clientId = unique('site');
  const topic = `$SYS/broker/connection/${clientId}/state`;
  const watcher = await client(2);
  await watcher.subscribe(topic, { qos: 1 });
  const expectState = async (payload: string) => {
    await watcher.receive({ payload });
    for (const at of hosts.keys())
      for (const filter of [topic, `$SYS/+/+/${clientId}/#`]) {
        const monitor = await client(at);
        await monitor.subscribe(filter);
        await monitor.receive({ topic, payload, retain: true });
      }
  };
  for (const at of [0, 1]) {
    const will = { topic, payload: Buffer.from('0'), qos: 1, retain: true };
    const site = await client(at, { version: 4, clientId, will });
    await site.publish(topic, '1', { qos: 1, retain: true });
    await expectState('1');
    site.drop();
    await expectState('0');
  }
  const { items } = (
    await new ApiClient(hosts[2]!.broker).send('GET /api/v1/retained/children?parent=$SYS/broker')
  ).body;
  expect(items.map(({ name }) => name).join(' ')).toMatch(/clients connection .*version/);
  const listed = (await new ApiClient(hosts[1]!.broker).send('GET /api/v1/retained?filter=$SYS/%23')).body;
  const topics = listed.items.map(one => one.topic);
  expect(topics).toContain(topic);
  expect(topics).toEqual([...new Set(topics)]);
});
