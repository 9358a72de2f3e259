/**
 * Queues in a cluster whose nodes have two mqtt threads each. In the last two tests, workers hang, die and restart while
 * nodes are killed. `SHOALMQ_QUEUE_SECONDS=300` makes each last five minutes.
 */
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import {
  type ConnectOptions,
  connect,
  sleep,
  type TestClient,
  unique,
  VERSIONS,
} from '../../support/e2e/client/client.js';
import { expectReplicated, useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { HUNG_MS } from '../../support/hung.js';
import { openAlone, run, scratchFolder } from '../../support/long/backups.js';
import { OrderedFleet } from '../../support/long/ordered-workers.js';
import { Fleet } from '../../support/long/queue-workers.js';
import { randomFor, sized } from '../../support/seed.js';

const RUN_MS = 1000 * Number(process.env.SHOALMQ_QUEUE_SECONDS ?? sized(15, 45));

const hosts = useCluster({
  'threads.mqtt': 2,
  'queues.crew.filter': 'jobs/#',
  'queues.crew.ackTimeoutSeconds': 2,
  'queues.crew.attemptsMax': 4,
});
const apiOf = (at: number) => new ApiClient(hosts[at % hosts.length]!.broker);
const client = (at: number, options: ConnectOptions = {}) =>
  connect(hosts[at % hosts.length]!.broker, { version: 5, ...options });

function sees(api: ApiClient, name: string, expected: object): Promise<void> {
  return eventually(async () =>
    expect((await api.send(`GET /api/v1/queues/${name}`)).body).toMatchObject(expected),
  );
}

/** Acknowledges all that a client gets, and collects the payloads by the first level of their topics. */
function collect(reader: TestClient, got: Record<string, string[]>): void {
  reader.handler = packet => {
    if (packet.cmd !== 'publish') return;
    got[packet.topic.split('/')[0]!]!.push(String(packet.payload));
    void reader.acknowledge(packet);
  };
}

it('a queue of the configuration runs before the first node of a new cluster listens', () => {
  const firstTimeOf = (message: string) => {
    const lines = hosts.flatMap(({ broker }) => broker.log().split('\n'));
    return Math.min(
      ...lines.filter(line => line.includes(message)).map(line => Number(/"time":(\d+)/.exec(line)![1])),
    );
  };
  expect(firstTimeOf('"a queue is running"')).toBeLessThanOrEqual(firstTimeOf('"listening"'));
});

it('members of all kinds, on all nodes and threads, share the jobs and get each once', async () => {
  expect(await apiOf(1).status('PUT /api/v1/queues/print', { filter: 'print/#' })).toBe(200);
  const members = Array.from({ length: 12 }, () => ({ print: [] as string[], news: [] as string[] }));
  const others = { print: [] as string[] };
  for (const [at, got] of members.entries()) {
    const version = VERSIONS[Math.floor(at / 4)]!;
    const session =
      at % 2 === 0 ? {} : { clean: false, clientId: unique('w'), ...(version === 5 && { expiry: 60 }) };
    const member = await client(at, { version, ...session });
    // A persistent member's own queue shares the packet ids with its jobs.
    await member.subscribe(['news', at % 4 < 2 ? '$queue/print' : '$share/print/print/#'], { qos: 1 });
    collect(member, got);
  }
  const other = await client(0);
  await other.subscribe('$share/audit/print/#', { qos: 1 });
  collect(other, others);
  await sees(apiOf(0), 'print', { members: members.length });

  const texts = Array.from({ length: 300 }, (_, at) => `${at}`);
  const writers = await Promise.all(hosts.map((_, at) => client(at)));
  for (const [at, text] of texts.entries()) {
    await writers[at % 3]!.publish(`print/${at}`, text, { qos: (Math.floor(at / 3) % 3) as 0 | 1 | 2 });
    await writers[0]!.publish('news', text, { qos: 1 });
  }
  await sees(apiOf(2), 'print', {
    depth: { messages: 0 },
    counts: { acknowledged: texts.length, failedAttempts: 0 },
  });
  await eventually(() => {
    expect(members.map(({ news }) => news)).toEqual(members.map(() => texts));
    expect(others.print.toSorted()).toEqual(texts.toSorted());
  });
  expect(members.flatMap(({ print }) => print).sort()).toEqual(texts.toSorted());
  expect(members.filter(({ print }) => print.length === 0)).toEqual([]);
});

it('a member gets jobs as its connection allows, after a resumed session, and none after it unsubscribes', async () => {
  await apiOf(0).send('PUT /api/v1/queues/scan', { filter: 'scan/#', attemptsMax: 1 });
  const session = { clientId: unique('w'), clean: false, expiry: 60 };
  const first = await client(1, session);
  await first.subscribe(['$queue/scan', 'own'], { qos: 1 });
  await first.disconnect();
  const writer = await client(0);
  await writer.publish('own', 'own', { qos: 1 });

  const resumed = await client(2, { ...session, properties: { receiveMaximum: 1, maximumPacketSize: 200 } });
  const own = await resumed.expect('publish', { payload: 'own' });
  for (const text of ['x'.repeat(500), 'a', 'b']) await writer.publish('scan/1', text, { qos: 1 });
  await sees(apiOf(0), 'scan', { members: 1, inflight: 0, oldest: { isUnwanted: false } });
  await resumed.acknowledge(own);
  const job = await resumed.expect('publish', { payload: 'a' });
  await resumed.unsubscribe('$queue/scan');
  await resumed.acknowledge(job);
  await sees(apiOf(0), 'scan', { members: 0, counts: { acknowledged: 1, failedAttempts: 0 } });
  await resumed.expectNoMore();
  await writer.subscribe('$queue/scan', { qos: 1 });
  expect((await writer.receiveTexts(2)).sort()).toEqual(['b', 'x'.repeat(500)]);
});

it('a deleted queue loses its jobs, and a tenant sees only its own queues', async () => {
  const [first, second] = [apiOf(0), apiOf(1)];
  const body = { name: 'Mail', topic_filter: 'mail/#', data_retention_period: '2h' };
  expect((await first.send('POST /api/v5/queues', body)).body).toMatchObject({
    data_retention_period: 7_200_000,
  });
  expect((await second.send('POST /api/v5/queues', body)).body).toMatchObject({ code: 'ALREADY_EXISTS' });
  const acme = await first.newKey('acme', 'administrator', 'acme');
  expect(await acme.status('PUT /api/v1/queues/Mail', { filter: 'mail/#' })).toBe(200);
  await (await client(2)).publish('mail/1', 'old', { qos: 1 });
  await sees(second, 'Mail', { depth: { messages: 1 }, oldest: { topic: 'mail/1' } });
  expect((await acme.send('GET /api/v1/queues')).body.items).toMatchObject([
    { tenant: 'acme', depth: { messages: 0 } },
  ]);
  expect(await run(hosts[2]!.broker, 'queues')).toMatch(
    /Mail +default +mail\/# +[abc] +running +0 +1 +0 +\d+ s/,
  );

  expect(await second.status('DELETE /api/v5/queue/Mail')).toBe(204);
  expect(await (await client(2)).subscribe('$queue/Mail')).toEqual([0x8f]);
  await run(hosts[2]!.broker, 'queues', 'set', 'Mail', 'mail/#', '--age', '1s');
  await sees(first, 'Mail', { depth: { messages: 0 }, ageSecondsMax: 1 });
  const reader = await client(1);
  await reader.subscribe('$dead-letters/queue/Mail', { qos: 1 });
  await reader.publish('mail/2', 'too old', { qos: 1 });
  await reader.receive({ payload: 'too old' });

  await first.send('DELETE /api/v1/tenants/acme');
  await eventually(async () =>
    expect((await second.send('GET /api/v1/queues?tenant=acme')).body).toMatchObject({
      items: [],
      leftovers: [],
    }),
  );
});

it('a backup has the declared queues with their jobs', async () => {
  await apiOf(0).send('PUT /api/v1/queues/saved', { filter: 'saved/#', attemptsMax: 7 });
  await (await client(1)).publish('saved/1', 'kept', { qos: 1 });
  const file = join(scratchFolder(), 'backup');
  await run(hosts[0]!.broker, 'backup', file);
  const restored = await openAlone();
  await run(restored, 'restore', file);
  await sees(new ApiClient(restored), 'saved', { attemptsMax: 7, depth: { messages: 1 } });
  const worker = await connect(restored, { version: 5 });
  await worker.subscribe('$queue/saved', { qos: 1 });
  await worker.receive({ payload: 'kept' });
});

it('a job that no member takes does not hold up the later ones when the packet ids wrap', async () => {
  const broker = await openAlone(undefined, {
    'queues.many.filter': 'many/#',
    'queues.many.inflightMax': 100,
  });
  const [writer, worker] = [await connect(broker, { version: 5 }), await connect(broker, { version: 5 })];
  const got = { many: [] as string[] };
  await worker.subscribe('$queue/many/many/wanted', { qos: 1 });
  collect(worker, got);
  await writer.publish('many/unwanted', 'stays', { qos: 1 });
  const [rounds, perRound] = [140, 500];
  for (let round = 0; round < rounds; round++) {
    for (let at = 0; at < perRound; at++) writer.post('many/wanted', `${round} ${at}`, { qos: 1 });
    for (let at = 0; at < perRound; at++) await writer.expect('puback');
  }
  await sees(new ApiClient(broker), 'many', { depth: { messages: 1 } });
  expect([got.many.length, new Set(got.many).size]).toEqual([rounds * perRound, rounds * perRound]);
  await broker.restart();
  const other = await connect(broker, { version: 5 });
  await other.subscribe('$queue/many', { qos: 1 });
  await other.receive({ payload: 'stays' });
});

it('every job is acknowledged by a worker or dead-lettered, while workers and nodes fail', {
  timeout: RUN_MS + HUNG_MS,
}, async () => {
  const random = randomFor('queue faults');
  await apiOf(0).send('PUT /api/v1/queues/failed', { filter: '$dead-letters/queue/crew', attemptsMax: 1000 });
  const fleet = new Fleet(hosts, random);
  const running = fleet.run(10);
  let kills = 0;
  for (const endMs = performance.now() + RUN_MS; performance.now() < endMs; kills++) {
    await sleep(3000 + random.below(6000));
    // Every second kill is meant for the node that runs the queue.
    const { node } = (await apiOf(0).send('GET /api/v1/queues/crew')).body;
    const { broker } = hosts.find(({ name }) => kills % 2 === 0 && name === node) ?? random.pick(hosts);
    await broker.kill9();
    await sleep(random.below(8000));
    await broker.launch();
    await expectReplicated(hosts);
  }
  fleet.phase = 'draining';
  try {
    // Poison jobs alone look like an outage of all workers, which uses up no attempts.
    await eventually(async () => {
      await apiOf(0).send('POST /api/v1/publish', { topic: 'jobs/0', payload: 'job', qos: 1 });
      expect(fleet.unfinished()).toEqual([]);
    });
    await sees(apiOf(1), 'crew', { depth: { messages: 0 }, inflight: 0 });
  } finally {
    fleet.phase = 'ended';
    await running;
  }
  const { accepted, done, dead } = fleet;
  const innocent = [...dead].filter(text => !text.startsWith('poison') && !done.has(text));
  console.log(
    `${kills} kills; ${accepted.size} jobs, ${fleet.deliveries} deliveries, ${dead.size} dead letters, ${innocent.length} of them not poison`,
  );
  expect(Math.min(done.size, dead.size)).toBeGreaterThan(0);
});

it('an ordered queue keeps the order of each publisher, while workers fail and the queue moves', {
  timeout: 2 * RUN_MS + HUNG_MS,
}, async () => {
  const random = randomFor('ordered queue faults');
  const settings = { filter: 'ordered/#', order: 'publisher', attemptsMax: 1000, ackTimeoutSeconds: 2 };
  const declare = (inflightMax?: number) =>
    eventually(async () =>
      expect(await apiOf(0).status('PUT /api/v1/queues/ordered', { ...settings, inflightMax })).toBe(200),
    );
  await declare();
  const fleet = new OrderedFleet(hosts, random);
  const running = fleet.run(5);
  const progress = async () => {
    const { size } = fleet.done;
    await eventually(() => expect(fleet.done.size).toBeGreaterThan(size + 300));
  };
  let moves = 0;
  try {
    for (const endMs = performance.now() + RUN_MS; moves < 3 || performance.now() < endMs; moves++) {
      await progress();
      const { node } = (await apiOf(0).send('GET /api/v1/queues/ordered')).body;
      const { broker } = hosts.find(({ name }) => name === node)!;
      if (moves % 3 === 0) await declare(2 + moves);
      else {
        await (moves % 3 === 1 ? broker.kill9() : broker.stop());
        await progress();
        await broker.launch();
        await expectReplicated(hosts);
      }
    }
    fleet.phase = 'draining';
    await sees(apiOf(1), 'ordered', { depth: { messages: 0 }, inflight: 0 });
  } finally {
    fleet.phase = 'ended';
    await running;
  }
  const { accepted, done, deliveries, faults, violations } = fleet;
  console.log(`${moves} moves; ${done.size} jobs, ${deliveries} deliveries; ${JSON.stringify(faults)}`);
  expect([violations, [...accepted.difference(done)]]).toEqual([[], []]);
});
