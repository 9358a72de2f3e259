/** Each module on a node of its own, in combinations that nobody would choose: any of them is a cluster. */
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest';
import {
  type ConnectOptions,
  connect,
  cutAllClients,
  type TestClient,
  unique,
} from '../e2e/client/client.js';
import { ClusterHost, eventually, expectWhole } from '../e2e/cluster-host.js';

const NEWS_MS = 10_000;
const MODULES = ['mqtt', 'inbox', 'retain', 'api'];
/** What each node has; all have the administration port, by which the test looks at them. */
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
  await expectWhole([...hosts.values()], NEWS_MS);
});
afterEach(context => {
  cutAllClients();
  if (context.task.result?.state !== 'fail') return;
  for (const { name, broker } of hosts.values()) console.error(`log of ${name}:\n${broker.log()}`);
});
afterAll(async () => {
  const all = [...hosts.values()];
  const exits = await Promise.all(all.map(({ broker }) => broker.stop()));
  for (const { broker } of all) broker.removeFiles();
  expect(exits).toEqual(all.map(() => ({ code: 0, signal: null })));
});

it('say what they have', async () => {
  await eventually(NEWS_MS, async () => {
    const { members } = await hosts.get('s')!.members();
    expect(members.map(({ name, modules }) => [name, modules])).toEqual(
      Object.entries(NODES).map(([name, has]) => [name, [...has, 'api']]),
    );
  });
});

it.each(['p', 'r'])('keep sessions and retained messages for clients of %s', async at => {
  const [topic, clientId] = [unique('all/'), unique('keeper')];
  const persistent = { clientId, clean: false, expiry: 600 };
  const keeper = await client(at, persistent);
  await keeper.subscribe(`${topic}/+`, { qos: 2 });
  await keeper.disconnect();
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
