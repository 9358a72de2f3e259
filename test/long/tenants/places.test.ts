/**
 * A tenant moves to a store group of its own and back while its clients publish and receive. Nothing acknowledged is lost,
 * order holds, and QoS 2 messages arrive once. A rolling restart has first given each group two of the three nodes.
 */
import { beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { requestAdmin } from '../../../src/admin/api/io/client.js';
import type { PlacesReport } from '../../../src/admin/ops/places/places.js';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { ofGroup } from '../../../src/program/cli/node-requests.js';
import { RANGE_VERSION } from '../../../src/storage/kv/replicated/records.js';
import { awaitDelivery } from '../../support/cluster/roaming-clients.js';
import { connect, sleep } from '../../support/e2e/client/client.js';
import {
  ClusterHost,
  expectWhole,
  LARGE_QUEUES,
  startAll,
  stopAfterAll,
} from '../../support/e2e/cluster-host.js';
import { Publisher, Subscriber } from '../../support/e2e/crash-load.js';
import { eventually } from '../../support/e2e/deadline.js';
import { HUNG_MS } from '../../support/hung.js';

const MOVES = Number(process.env.SHOALMQ_MOVES ?? 2);

const KEEPS = { a: '[default, gold]', b: '[default]', c: '[gold]' };
const hosts: ClusterHost[] = [];

beforeAll(async () => {
  const storing = (isOn: boolean) => ({ 'services.inbox.enabled': isOn, 'services.retain.enabled': isOn });
  for (const name of Object.keys(KEEPS))
    hosts.push(await ClusterHost.make(name, hosts[0], { ...LARGE_QUEUES, ...storing(name !== 'c') }));
  await startAll(hosts);
  await expectWhole(hosts);
  for (const [at, keeps] of Object.values(KEEPS).entries()) {
    const { broker } = hosts[at]!;
    broker.changed = { ...storing(true), 'storage.groups': '[gold]', 'storage.keeps': keeps };
    await broker.restart();
    await expectWhole(hosts);
  }
});
stopAfterAll(() => hosts);

/** Reconnects `client` to the next node whenever it has lost its connection. */
async function stayConnected(client: Publisher | Subscriber, isOver: () => boolean): Promise<void> {
  for (let turn = 0; !isOver(); turn++) {
    if (!client.isConnected)
      await client.connect(hosts[turn % hosts.length]!.broker).then(
        () => client instanceof Publisher && client.run(),
        () => undefined,
      );
    await sleep(20);
  }
}

/** Moves the tenant. With `dies` the node that took the request is killed at once, and another node finishes the move. */
async function place(host: ClusterHost, group: string, dies: boolean): Promise<void> {
  if (!dies) {
    const placed = await host.traffic('place', 'default', group);
    expect(placed.stdout, placed.stderr).toMatch(/^default is kept by the stores of .*\n$/);
    return;
  }
  const wanted = { tenant: 'default', group: group === 'default' ? '' : group };
  await host.ask('POST', '/traffic/place', wanted);
  await host.broker.kill9();
  await sleep(1_000);
  await host.broker.launch();
  await expectPlacement(wanted.group);
}

function expectPlacement(group: string): Promise<void> {
  return eventually(async () => {
    for (const one of hosts) {
      const { places } = await one.ask<PlacesReport>('GET', '/traffic/places');
      expect(places, `as ${one.name} knows it`).toEqual([
        { tenant: 'default', group, moves: expect.any(Number) },
      ]);
    }
  });
}

/** A move is refused while a group has no leader, or its ranges are not at the current version yet. */
function expectMovable(): Promise<void> {
  return eventually(async () => {
    for (const { port } of hosts)
      for (const group of ['default', 'gold']) {
        const { ranges } = await requestAdmin<RangesReport>(ofGroup(port, group), 'GET', '/kv/ranges');
        const kept = ranges.filter(({ service }) => service !== 'map');
        expect(kept).toMatchObject([0, 1].map(() => ({ state: 'well', level: RANGE_VERSION })));
      }
  });
}

async function storesOf(group: string): Promise<string[]> {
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
    onTestFinished(() => {
      isOver = true;
    });
    const clients = [...publishers, kept, ...subscribers];
    const connecting = clients.map(client => stayConnected(client, () => isOver));
    for (let move = 0; move < MOVES; move++) {
      await sleep(1_000);
      const group = move % 2 === 0 ? 'gold' : 'default';
      await expectMovable();
      await place(hosts[move % 3]!, group, move % 2 === 1);
      const before = publishers.map(({ acknowledged }) => acknowledged);
      await eventually(async () => {
        for (const [at, { acknowledged }] of publishers.entries())
          expect(acknowledged).toBeGreaterThan(before[at]!);
      });
    }
    expect(await awaitDelivery([...publishers, kept], subscribers, () => publishers)).toEqual([]);
    isOver = true;
    await Promise.all(connecting);
    expect(clients.flatMap(({ faults }) => faults)).toEqual([]);
    const reader = await connect(hosts[1]!.broker);
    await reader.subscribe('crash/kept/#');
    const last = await reader.receive({ topic: kept.topic });
    expect(last.payload.toString()).toMatch(new RegExp(`^moved-kept ${kept.sent - 1} `));
  });

  it('has its sessions on the nodes that store its group', async () => {
    expect(await storesOf('default')).toEqual(['apply-0@a', 'apply-0@b']);
    expect(await storesOf('gold')).toEqual(['apply-1@a', 'apply-1@c']);
    const unknown = await hosts[0]!.kv('ranges', '--group', 'lead');
    expect(unknown.stderr).toContain('has no such group');
    await eventually(async () => {
      expect((await hosts[1]!.findings()).filter(({ severity }) => severity === 'wrong')).toEqual([]);
    });
  });

  it('follows a directive, and is found there after all nodes were killed', async () => {
    const writer = await connect(hosts[1]!.broker);
    await writer.publish('directed', 'kept', { qos: 1, retain: true });
    expect(await hosts[2]!.traffic('set', 'def', 'gold=1', '--service', 'kv')).toMatchObject({ code: 0 });
    await expectPlacement('gold');
    await Promise.all(hosts.map(({ broker }) => broker.kill9()));
    await Promise.all(hosts.map(({ broker }) => broker.launch()));
    await expectPlacement('gold');
    const reader = await connect(hosts[1]!.broker);
    await reader.subscribe('directed');
    expect(String((await reader.receive({ topic: 'directed' })).payload)).toBe('kept');
  });
});
