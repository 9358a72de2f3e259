/** `features.queueQos0` on real nodes. The rules are in test/unit/broker/mqtt/delivery/qos0-paths.test.ts. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { TIMINGS } from '../../../src/common/base/timings.js';
import { type Broker, get, useBroker } from '../../support/e2e/broker.js';
import { connect, sleep, type TestClient, unique } from '../../support/e2e/client/client.js';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { until } from '../../support/e2e/deadline.js';
import { offline, resume } from '../../support/e2e/protocol/sessions.js';
import { SlowDisk } from '../../support/e2e/slow-disk.js';
import { openAlone, run, scratchFolder } from '../../support/long/backups.js';
import { lacksProgram } from '../../support/requirements.js';

const SET = { 'features.queueQos0': true, 'threads.mqtt': 2 };
const AWAY_MS = Number(process.env.SHOALMQ_AWAY_SECONDS ?? 60) * 1000;

/** Slows a disk down for longer than an ordinary claim of a client id waits. */
async function stall(disk: SlowDisk): Promise<void> {
  disk.setDelay(TIMINGS.claimWaitMs / 2);
  await sleep(1.5 * TIMINGS.claimWaitMs);
  disk.setDelay(0);
}

/** Publishes about 400 numbered messages a second from each node, over several topics. */
async function startDevices(nodes: readonly Broker[], prefix: string) {
  const clients = await Promise.all(nodes.map(node => connect(node, { version: 4 })));
  // The links between the nodes open with their first message, which may take longer than a change of paths waits.
  for (const node of nodes) {
    const reader = await connect(node);
    await reader.subscribe(`warm/${prefix}`, { qos: 1 });
    for (const client of clients) await client.publish(`warm/${prefix}`, '', { qos: 1 });
    await reader.receiveTexts(clients.length);
    await reader.disconnect();
  }
  let count = 0;
  const timer = setInterval(() => {
    for (const end = count + 2; count < end; count++)
      for (const [at, client] of clients.entries()) client.post(`${prefix}/${count % 7}`, `${at} ${count}`);
  }, 5);
  return () => {
    clearInterval(timer);
    return count;
  };
}

/** Plays a backend that connects to the nodes in turn, and is away for these times. It must miss nothing. `disk` is slow while it moves. */
async function expectAllInOrder(
  nodes: readonly Broker[],
  pausesMs: readonly number[],
  disk?: SlowDisk,
): Promise<void> {
  const [prefix, clientId] = [unique('plant'), unique('backend')];
  const publishers = [...nodes, nodes[0]!];
  const next = publishers.map(() => 0);
  const faults: string[] = [];
  const read = (client: TestClient) => {
    for (const packet of client.unread.splice(0)) {
      if (packet.cmd !== 'publish') continue;
      const [at, number] = `${packet.payload}`.split(' ').map(Number) as [number, number];
      if (number !== next[at] && faults.length < 10) faults.push(`${at}: ${number} instead of ${next[at]}`);
      next[at] = number + 1;
    }
  };
  let backend = await resume(nodes[0]!, clientId);
  await backend.subscribe(`${prefix}/#`, { qos: 1 });
  const stop = await startDevices(publishers, prefix);
  for (const [at, pauseMs] of pausesMs.entries()) {
    await sleep(at % 3 === 2 ? 5 : 300);
    const stalled = disk && stall(disk);
    await backend.disconnect();
    read(backend);
    await sleep(pauseMs);
    backend = await resume(nodes[(at + 1) % nodes.length]!, clientId);
    await stalled;
  }
  await sleep(3_000);
  const count = stop();
  await until('all messages have arrived', () => {
    read(backend);
    return faults.length > 0 || next.every(number => number === count);
  });
  const metrics = await Promise.all(nodes.map(node => get(node.metricsPort, '/metrics')));
  const drops = metrics.flatMap(({ body }) => body.match(/^shoalmq_drops_total.* [1-9]\d*$/gm) ?? []);
  expect({ faults, drops }).toEqual({ faults: [], drops: [] });
  await backend.disconnect(0, { sessionExpiryInterval: 0 });
}

describe.each([1, 3])('on %i nodes', count => {
  const hosts = count === 1 ? [{ broker: useBroker({ set: SET }) }] : useCluster(SET);
  const nodes = () => hosts.map(({ broker }) => broker);

  it('a backend that leaves and returns often gets each message once and in order', () =>
    expectAllInOrder(
      nodes(),
      Array.from({ length: 15 }, (_, at) => (at % 4) * 30),
    ));

  it('so does one that is away for a minute', () => expectAllInOrder(nodes(), [AWAY_MS]));
});

describe.skipIf(lacksProgram('cc'))('with slow disks', () => {
  const env = {};
  let folder: string;
  let disk: SlowDisk;
  beforeAll(() => {
    folder = mkdtempSync(join(tmpdir(), 'shoalmq-disk-'));
    disk = new SlowDisk(folder, 'all');
    Object.assign(env, disk.env);
  });
  afterAll(() => rmSync(folder, { recursive: true }));
  const hosts = useCluster(SET, env);

  it('a backend that moves to another node at once misses nothing', () =>
    expectAllInOrder(
      hosts.map(({ broker }) => broker),
      [0, 0, 0],
      disk,
    ));
});

it('the messages and the wish for more survive a kill and a restore, and Explain says so', async () => {
  const file = join(scratchFolder(), 'all');
  const first = await openAlone(undefined, SET);
  await offline(first, 'backend', 't', 4, 0);
  const publisher = await connect(first);
  publisher.post('t', 'first');
  await publisher.publish('t', 'second', { qos: 1 });
  await first.kill9();
  await first.launch();
  expect(await run(first, 'explain', 'backend', 't', '--qos', '0')).toContain('which holds 2 messages');
  await run(first, 'backup', file);
  const second = await openAlone(undefined, SET);
  await run(second, 'restore', file);
  (await connect(second)).post('t', 'third');
  const backend = await resume(second, 'backend');
  expect(await backend.receiveTexts(3)).toEqual(['first', 'second', 'third']);
});
