/** Nodes run unusual combinations of modules, and still form one cluster. */
import { beforeAll, expect, it } from 'vitest';
import { type ConnectOptions, connect, type TestClient, unique } from '../../support/e2e/client/client.js';
import { ClusterHost, expectWhole, stopAfterAll } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';

const MODULES = ['mqtt', 'inbox', 'retain', 'api'];
/** The modules of each node. All nodes also have the administration port, through which the test queries them. */
const NODES = { p: ['mqtt', 'inbox'], q: ['retain'], r: ['mqtt'], s: [] as string[] };

const hosts = new Map<string, ClusterHost>();

function client(at: string, options: ConnectOptions = {}): Promise<TestClient> {
  return connect(hosts.get(at)!.broker, { version: 5, ...options });
}

beforeAll(async () => {
  for (const [name, has] of Object.entries(NODES)) {
    const off = MODULES.filter(module => module !== 'api' && !has.includes(module));
    const set = Object.fromEntries(off.map(module => [`services.${module}.enabled`, false]));
    hosts.set(name, await ClusterHost.make(name, hosts.get('p'), set));
  }
  await Promise.all([...hosts.values()].map(({ broker }) => broker.start()));
  await expectWhole([...hosts.values()]);
});
stopAfterAll(() => [...hosts.values()]);

it('the nodes report their modules', async () => {
  await eventually(async () => {
    const { members } = await hosts.get('s')!.members();
    expect(members.map(({ name, modules }) => [name, modules])).toEqual(
      Object.entries(NODES).map(([name, has]) => [name, [...has, 'api']]),
    );
  });
});

it.each(['p', 'r'])('sessions and retained messages are stored for the clients of node %s', async at => {
  const [topic, clientId] = [unique('all/'), unique('device')];
  const persistent = { clientId, clean: false, expiry: 600 };
  const device = await client(at, persistent);
  await device.subscribe(`${topic}/+`, { qos: 2 });
  await device.disconnect();
  for (const [i, from] of ['p', 'r'].entries())
    await (await client(from)).publish(`${topic}/${from}`, `${i}`, { qos: 2, retain: true });
  for (const where of ['r', 'p']) {
    const reader = await client(where);
    await reader.subscribe(`${topic}/#`, { qos: 1 });
    expect((await reader.receiveTexts(2)).sort()).toEqual(['0', '1']);
  }
  const back = await client(at === 'p' ? 'r' : 'p', persistent);
  expect(back.connack.sessionPresent).toBe(true);
  expect(await back.receiveTexts(2)).toEqual(['0', '1']);
});
