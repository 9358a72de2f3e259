/** One of three nodes is killed. Each test starts it again, so all share one cluster. */

import { afterEach, describe, expect, it } from 'vitest';
import { connect, sleep, type TestClient, unique } from '../support/e2e/client/client.js';
import {
  type ClusterHost,
  expectReplicated,
  expectSessionDictionary,
  expectWhole,
  PRODUCTION_TIMING,
  useCluster,
} from '../support/e2e/cluster-host.js';
import { eventually } from '../support/e2e/deadline.js';
import { LONG } from '../support/e2e/tiers.js';

const DEVICES = 24;
/** A node copies a will to another node within two ticks of its client's CONNECT. Nothing shows when that has happened. */
const BACKUP_MS = 500;

// Clients must reconnect before their wills are due, and short timings would leave them only a second.
const hosts = useCluster({}, PRODUCTION_TIMING);

afterEach(async () => {
  for (const { broker } of hosts) if (broker.process === undefined) await broker.launch();
  await expectWhole(hosts);
  await expectReplicated(hosts);
  await expectSessionDictionary(hosts);
});

const namesSeenBy = async (host: ClusterHost) => (await host.members()).members.map(({ name }) => name);

describe('a node that is killed', () => {
  it(
    'leaves the view of the others, and the watch command, the doctor and the log report it',
    LONG,
    async () => {
      const [a, b, c] = hosts;
      const count = (await namesSeenBy(a)).length;
      const watching = a.watch();
      try {
        await watching.waitFor(new RegExp(`^${count} hosts in default`, 'm'));
        await c.broker.kill9();
        for (const host of [a, b])
          await eventually(async () => expect(await namesSeenBy(host)).not.toContain('c'));
        await watching.waitFor(new RegExp(`^${count - 1} hosts in default`, 'm'));
        watching.child.kill('SIGINT');
        expect(await watching.outcome()).toMatchObject({ signal: 'SIGINT', stderr: '' });
      } finally {
        await watching.kill();
      }
      expect((await a.members()).lost).toMatchObject([{ name: 'c', address: c.address }]);
      const { code, stdout } = await a.command('doctor');
      expect(code).toBe(1);
      expect(stdout.replaceAll(/\s+/g, ' ')).toContain('is lost for');
      expect(a.broker.log()).toContain('a host is lost');
    },
  );

  it('is replaced by a new identity at its address when it starts again at once', LONG, async () => {
    const [a, , c] = hosts;
    const before = (await c.members()).self.id;
    await c.broker.kill9();
    await c.broker.launch();
    await expectWhole(hosts);
    const row = (await a.members()).members.find(({ name }) => name === 'c');
    expect([row.address, row.id]).toEqual([c.address, (await c.members()).self.id]);
    expect(row.id).not.toBe(before);
  });
});

describe('the wills of the clients of a killed node', () => {
  /** Connects a device that retains "online" on its topic and leaves "offline" as its will. */
  async function switchOn(topic: string, at: number): Promise<TestClient> {
    const will = { topic, payload: Buffer.from('offline'), qos: 1 as const, retain: true };
    const client = await connect(hosts[at].broker, { clientId: topic, will, version: 4 });
    await client.publish(topic, 'online', { retain: true, qos: 1 });
    return client;
  }

  const onSurvivors = (topics: string[]) =>
    Promise.all(topics.map((topic, i) => switchOn(topic, 1 + (i % 2))));

  it('are published for clean sessions, unless the client has disconnected or reconnected', async () => {
    const root = unique('state');
    const topics = (count: number) => Array.from({ length: count }, () => unique(`${root}/`));
    const [lost, back, left, elsewhere] = [DEVICES, DEVICES, 3, 6].map(topics);
    for (const topic of [...lost, ...back]) await switchOn(topic, 0);
    for (const topic of left) await (await switchOn(topic, 0)).disconnect();
    const connected = await onSurvivors(elsewhere);
    await sleep(BACKUP_MS);
    const watcher = await connect(hosts[1].broker, { version: 5 });
    await watcher.subscribe(`${root}/#`, { qos: 1, rh: 2 });
    const published = new Map<string, string[]>();
    watcher.handler = packet => {
      if (packet.cmd !== 'publish') return;
      published.set(packet.topic, [...(published.get(packet.topic) ?? []), packet.payload.toString()]);
      watcher.send({ cmd: 'puback', messageId: packet.messageId! });
    };

    await hosts[0].broker.kill9();
    connected.push(...(await onSurvivors(back)));
    const expected = new Map([
      ...lost.map(topic => [topic, ['offline']] as const),
      ...back.map(topic => [topic, ['online']] as const),
    ]);
    await eventually(() => expect(published.size).toBe(expected.size));
    await hosts[0].broker.launch();
    await expectWhole(hosts);
    expect(published).toEqual(expected);

    const later = await connect(hosts[2].broker, { version: 5 });
    await later.subscribe(`${root}/#`);
    for (const _ of [...lost, ...back, ...left, ...elsewhere]) {
      const { topic, payload } = await later.receive();
      expect(`${payload}`, topic).toBe(lost.includes(topic) ? 'offline' : 'online');
    }
    expect(connected.filter(({ closed }) => closed !== undefined)).toEqual([]);
    await Promise.all(connected.map(client => client.disconnect()));
  });

  it('are published once for persistent sessions', async () => {
    const topic = unique('state/');
    const watcher = await connect(hosts[1].broker, { version: 5 });
    await watcher.subscribe(topic, { qos: 1 });
    const will = { topic, payload: Buffer.from('offline'), qos: 1 as const, retain: true };
    await connect(hosts[0].broker, {
      version: 5,
      clientId: unique('device'),
      will,
      clean: false,
      expiry: 600,
    });
    await hosts[0].broker.kill9();
    await watcher.receive({ payload: 'offline' });
    await hosts[0].broker.launch();
    await expectWhole(hosts);
    await expectReplicated(hosts);
    await (await connect(hosts[0].broker)).publish(topic, 'end', { qos: 1 });
    await watcher.receive({ payload: 'end' });
  });
});
