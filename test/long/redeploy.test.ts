/**
 * A cluster whose nodes do everything becomes one whose nodes have a part each, and back, by restarting them one after the
 * other, while persistent clients publish and subscribe: nothing acknowledged is lost.
 *
 * @module-tag long
 */
import { afterAll, afterEach, expect, it } from 'vitest';
import { askAdmin } from '../../src/admin/io/client.js';
import type { RangesReport } from '../../src/admin/ranges.js';
import { cutAllClients, sleep } from '../e2e/client/client.js';
import { eventually as becomes, ClusterHost, expectWhole } from '../e2e/cluster-host.js';
import { eventually, Publisher, Subscriber } from '../e2e/crash-load.js';

const NEWS_MS = 15_000;
const MOVED_MS = 60_000;
const QUIET_MS = 40_000;
const QUEUE = { 'limits.queueMessagesMax': 1_000_000, 'limits.queueBytesMax': 1_000_000_000 };
const FRONT = { 'services.inbox.enabled': false, 'services.retain.enabled': false };
const ALL = { 'services.inbox.enabled': true, 'services.retain.enabled': true };
const STORE = { 'services.mqtt.enabled': false };

const serving: ClusterHost[] = [];
const stores: ClusterHost[] = [];
const open = new Set<ClusterHost>();
let isOver = false;

afterEach(context => {
  cutAllClients();
  if (context.task.result?.state !== 'fail') return;
  for (const { name, broker } of [...serving, ...stores]) console.error(`log of ${name}:\n${broker.log()}`);
});
afterAll(async () => {
  const all = [...serving, ...stores];
  await Promise.all(all.map(({ broker }) => broker.stop()));
  for (const { broker } of all) broker.removeFiles();
});

async function join(list: ClusterHost[], names: readonly string[], set: object): Promise<void> {
  for (const name of names) list.push(await ClusterHost.make(name, serving[0], { ...QUEUE, ...set }));
  await Promise.all(list.map(({ broker }) => broker.start()));
  await expectWhole([...serving, ...stores], NEWS_MS);
}

/** Connects wherever a node serves, and again when that stops. */
async function stay(client: Publisher | Subscriber): Promise<void> {
  while (!isOver) {
    const hosts = [...open];
    const host = hosts[Math.floor(Math.random() * hosts.length)];
    const joined = host?.broker && client.connect(host.broker);
    const isIn = (await joined?.then(() => true).catch(() => false)) === true;
    if (isIn && client instanceof Publisher) client.run();
    while (isIn && !isOver && client.isConnected) await sleep(20);
    if (client instanceof Publisher) client.pause();
    if (!isOver) await sleep(50);
  }
}

async function restartWith(set: object): Promise<void> {
  for (const host of serving) {
    open.delete(host);
    host.broker.changed = set as never;
    await host.broker.restart();
    await expectWhole([...serving, ...stores], NEWS_MS);
    open.add(host);
  }
}

/** The nodes that vote about sessions and retained messages. */
async function voters(): Promise<string[]> {
  const { ranges } = await askAdmin<RangesReport>(serving[0]!.port, 'GET', '/kv/ranges');
  const stored = ranges.filter(({ service }) => service !== 'map');
  expect(stored.length).toBe(2);
  const members = stored.flatMap(range => range.members.filter(({ role }) => role === 'voter'));
  return [...new Set(members.map(({ name }) => name.replace(/^.*@/, '')))].sort();
}

it('nothing acknowledged is lost on the way to the other deployment and back', async () => {
  await join(serving, ['a', 'b', 'c'], {});
  for (const host of serving) open.add(host);
  const publishers = [1, 2].map(qos => new Publisher(`move${qos}`, qos as 1 | 2));
  const subscribers = ['near', 'far'].map(name => new Subscriber(`move-${name}`, 'crash/flow/+'));
  for (const subscriber of subscribers) await subscriber.connect(serving[0]!.broker);
  const clients = [...publishers, ...subscribers].map(stay);

  await join(stores, ['x', 'y', 'z'], STORE);
  await restartWith(FRONT);
  await becomes(MOVED_MS, async () => expect(await voters()).toEqual(['x', 'y', 'z']));
  await restartWith(ALL);

  for (const publisher of publishers) publisher.end();
  await eventually(() => publishers.every(publisher => publisher.isIdle), QUIET_MS);
  const missing = () =>
    subscribers.flatMap(subscriber =>
      publishers
        .filter(({ name, sent }) => subscriber.count(name) !== sent)
        .map(({ name, sent }) => `${subscriber.name} has ${subscriber.count(name)} of ${sent} from ${name}`),
    );
  await eventually(() => missing().length === 0, QUIET_MS);
  isOver = true;
  await Promise.all(clients);
  const owed = publishers.filter(publisher => !publisher.isIdle).map(publisher => publisher.owed);
  const faults = [...publishers, ...subscribers].flatMap(client => client.faults).slice(0, 20);
  expect([...owed, ...missing(), ...faults]).toEqual([]);
  expect(publishers.reduce((sum, { sent }) => sum + sent, 0)).toBeGreaterThan(1_000);
});
