/**
 * A tenant gets stores of its own, and goes back to those of all others, while its clients publish and receive: nothing that
 * was acknowledged is lost, order holds, and QoS 2 comes once. Each group is kept by two of three nodes, since a rolling restart.
 *
 * @module-tag long
 */

import { beforeAll, describe, expect, it } from 'vitest';
import { askAdmin } from '../../src/admin/io/client.js';
import type { PlacesReport } from '../../src/admin/places.js';
import type { RangesReport } from '../../src/admin/ranges.js';
import { ofGroup } from '../../src/cli/asking.js';
import { RANGE_VERSION } from '../../src/kv/replicated/records.js';
import { connect, sleep } from '../e2e/client/client.js';
import { ClusterHost, endAfterAll, eventually, expectWhole, NEWS_MS } from '../e2e/cluster-host.js';
import { Publisher, Subscriber } from '../e2e/crash-load.js';
import { HUNG_MS } from '../hung.js';

/** How often the tenant is moved. */
const MOVES = Number(process.env.SHOALMQ_MOVES ?? 2);
const START_MS = 60_000;
const DRAIN_MS = 30_000;

const QUEUE = { 'limits.queueMessagesMax': 1_000_000, 'limits.queueBytesMax': 1_000_000_000 };
const KEEPS = { a: '[default, gold]', b: '[default]', c: '[gold]' };
const hosts: ClusterHost[] = [];

beforeAll(async () => {
  const storing = (isOn: boolean) => ({ 'services.inbox.enabled': isOn, 'services.retain.enabled': isOn });
  for (const name of Object.keys(KEEPS))
    hosts.push(await ClusterHost.make(name, hosts[0], { ...QUEUE, ...storing(name !== 'c') }));
  await Promise.all(hosts.map(({ broker }) => broker.start()));
  await expectWhole(hosts, NEWS_MS);
  for (const [at, keeps] of Object.values(KEEPS).entries()) {
    const { broker } = hosts[at]!;
    broker.changed = { ...storing(true), 'storage.groups': '[gold]', 'storage.keeps': keeps };
    await broker.restart();
    await expectWhole(hosts, NEWS_MS);
  }
});
endAfterAll(() => hosts);

/** Comes back as soon as it is gone, to any node. */
async function stay(client: Publisher | Subscriber, isOver: () => boolean): Promise<void> {
  for (let turn = 0; !isOver(); turn++) {
    if (!client.isConnected)
      await client.connect(hosts[turn % hosts.length]!.broker).then(
        () => client instanceof Publisher && client.run(),
        () => undefined,
      );
    await sleep(20);
  }
}

/** By command; or the node that was told so dies at once, and another one goes on. */
async function place(host: ClusterHost, group: string, dies: boolean): Promise<void> {
  if (!dies) {
    const placed = await host.traffic('place', 'default', group);
    expect(placed.stdout, placed.stderr).toMatch(/^default is kept by the stores of .*\n$/);
    return;
  }
  const wanted = { tenant: 'default', group: group === 'default' ? '' : group };
  await askAdmin(host.port, 'POST', '/traffic/place', wanted);
  await host.broker.kill9();
  await sleep(1_000);
  await host.broker.launch();
  await expectAt(wanted.group);
}

function expectAt(group: string): Promise<void> {
  return eventually(DRAIN_MS, async () => {
    for (const one of hosts) {
      const { places } = await askAdmin<PlacesReport>(one.port, 'GET', '/traffic/places');
      expect(places, `as ${one.name} knows it`).toEqual([
        { tenant: 'default', group, moves: expect.any(Number) },
      ]);
    }
  });
}

/** A move is refused while a group has no leader, or its level has not risen yet. */
function expectWell(): Promise<void> {
  return eventually(START_MS, async () => {
    for (const { port } of hosts)
      for (const group of ['default', 'gold']) {
        const { ranges } = await askAdmin<RangesReport>(ofGroup(port, group), 'GET', '/kv/ranges');
        const kept = ranges.filter(({ service }) => service !== 'map');
        expect(kept).toMatchObject([0, 1].map(() => ({ state: 'well', level: RANGE_VERSION })));
      }
  });
}

async function keepersOf(group: string): Promise<string[]> {
  const args = ['ranges', '--json', ...(group === 'default' ? [] : ['--group', group])];
  const { ranges } = JSON.parse((await hosts[1]!.kv(...args)).stdout) as RangesReport;
  const sessions = ranges.filter(({ service }) => service === 'sessions');
  return sessions.flatMap(({ members }) => members.map(({ name }) => name)).sort();
}

describe('a tenant', () => {
  it(`is moved ${MOVES} times to other stores and loses nothing`, {
    timeout: HUNG_MS + 120_000 * MOVES,
  }, async () => {
    const publishers = [1, 2, 1].map((qos, at) => new Publisher(`moved${at}`, qos as 1 | 2));
    const kept = new Publisher('moved-kept', 1, true);
    const subscribers = ['near', 'far'].map(name => new Subscriber(name, 'crash/flow/+'));
    for (const [at, subscriber] of subscribers.entries()) await subscriber.connect(hosts[at]!.broker);
    let isOver = false;
    const clients = [...publishers, kept, ...subscribers];
    const staying = clients.map(client => stay(client, () => isOver));
    for (let move = 0; move < MOVES; move++) {
      await sleep(1_000);
      const group = move % 2 === 0 ? 'gold' : 'default';
      await expectWell();
      await place(hosts[move % 3]!, group, move % 2 === 1);
      const before = publishers.map(({ acknowledged }) => acknowledged);
      await eventually(DRAIN_MS, async () => {
        for (const [at, { acknowledged }] of publishers.entries())
          expect(acknowledged).toBeGreaterThan(before[at]!);
      });
    }
    for (const publisher of [...publishers, kept]) publisher.end();
    await eventually(DRAIN_MS, async () => {
      expect([...publishers, kept].filter(({ isIdle }) => !isIdle).map(({ owed }) => owed)).toEqual([]);
      for (const { name, sent } of publishers)
        for (const subscriber of subscribers)
          expect(subscriber.count(name), `${name} at ${subscriber.name}`).toBe(sent);
    });
    isOver = true;
    await Promise.all(staying);
    expect(clients.flatMap(({ faults }) => faults)).toEqual([]);
    const reader = await connect(hosts[1]!.broker);
    await reader.subscribe('crash/kept/#');
    const last = await reader.receive({ topic: kept.topic });
    expect(last.payload.toString()).toMatch(new RegExp(`^moved-kept ${kept.sent - 1} `));
  });

  it('has its sessions on nodes that keep its group', async () => {
    expect(await keepersOf('default')).toEqual(['apply-0@a', 'apply-0@b']);
    expect(await keepersOf('gold')).toEqual(['apply-1@a', 'apply-1@c']);
    const unknown = await hosts[0]!.kv('ranges', '--group', 'lead');
    expect(unknown.stderr).toContain('has no such group');
    await eventually(NEWS_MS, async () => {
      expect((await hosts[1]!.findings()).filter(({ severity }) => severity === 'wrong')).toEqual([]);
    });
  });

  it('follows a directive, and is found there after all nodes were killed', async () => {
    const writer = await connect(hosts[1]!.broker);
    await writer.publish('directed', 'kept', { qos: 1, retain: true });
    expect(await hosts[2]!.traffic('set', 'def', 'gold=1', '--service', 'kv')).toMatchObject({ code: 0 });
    await expectAt('gold');
    await Promise.all(hosts.map(({ broker }) => broker.kill9()));
    await Promise.all(hosts.map(({ broker }) => broker.launch()));
    await expectAt('gold');
    const reader = await connect(hosts[1]!.broker);
    await reader.subscribe('directed');
    expect(String((await reader.receive({ topic: 'directed' })).payload)).toBe('kept');
  });
});
