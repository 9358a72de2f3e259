/**
 * Three nodes with default settings form their ranges by themselves. The map loses no acknowledged write while nodes are
 * killed, store threads die, and all nodes restart in turn. The tests share one cluster and depend on their order.
 */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { RangeRow, RangesReport, StoresReport } from '../../../src/admin/ops/storage/ranges.js';
import { MapLoad } from '../../support/cluster/map-load.js';
import { threadBreaker } from '../../support/e2e/breakage.js';
import {
  ClusterHost,
  expectReplicated,
  expectWhole,
  startAll,
  stopAfterAll,
} from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { seconds, timeOf, useMeasurements } from '../../support/long/measurements.js';

const LEADER_KILLS = 3;
/** A process numbers its threads in the order of their start: mqtt-0, match-0, apply-0. */
const STORE_THREAD = 3;

const NAMES = ['a', 'b', 'c'];
const breakers = new Map(NAMES.map(name => [name, threadBreaker()]));
const measured = useMeasurements('the replicated storage on three nodes');
const hosts: ClusterHost[] = [];

const storeOf = ({ name }: ClusterHost) => `apply-0@${name}`;
const storesSeenBy = async (host: ClusterHost) => (await host.ask<StoresReport>('GET', '/kv/stores')).stores;

async function rangesOf(service: string, host: ClusterHost): Promise<RangeRow[]> {
  return (await host.ask<RangesReport>('GET', '/kv/ranges')).ranges.filter(
    range => range.service === service,
  );
}

/** Waits until all nodes see one range of the map, with a leader and a live voter on each node. */
async function expectFormed(): Promise<void> {
  await eventually(async () => {
    for (const host of hosts) {
      const ranges = await rangesOf('map', host);
      expect(ranges).toMatchObject([{ state: 'well', leader: expect.anything() }]);
      expect(ranges[0].members.map(({ name, role, alive }) => `${name} ${role} ${alive}`).sort()).toEqual(
        hosts.map(other => `${storeOf(other)} voter true`),
      );
    }
  });
}

function findLeader(): Promise<ClusterHost> {
  return eventually(async () => {
    const [{ leader }] = await rangesOf('map', hosts[0]);
    return hosts.find(host => storeOf(host) === leader.name);
  });
}

beforeAll(async () => {
  for (const name of NAMES) hosts.push(await ClusterHost.make(name, hosts[0], {}, breakers.get(name)!.env));
  await startAll(hosts);
  await expectWhole(hosts);
});
stopAfterAll(() => hosts);

describe('three nodes', () => {
  it('form one range with three voters for the map', async () => {
    measured.push(`one range with three voters after ${await timeOf(expectFormed)}`);
    for (const host of hosts) {
      const stores = await storesSeenBy(host);
      expect(stores.map(({ name, state }) => `${name} ${state}`).sort()).toEqual(
        hosts.map(other => `${storeOf(other)} alive`),
      );
      expect(stores.filter(({ isOwn }) => isOwn).map(({ name }) => name)).toEqual([storeOf(host)]);
    }
  });

  it.each(['sessions', 'retained'])(
    'split the range of %s at the key that an operator names',
    async service => {
      await expectReplicated(hosts);
      await eventually(async () => {
        const [range] = await rangesOf(service, hosts[0]);
        expect(await hosts[1].kv('split', range.id, 'acme/hall/7')).toMatchObject({ code: 0, stderr: '' });
      });
      await eventually(async () =>
        expect((await rangesOf(service, hosts[0])).map(({ from }) => from)).toEqual(['', 'acme/hall/7']),
      );
    },
  );

  it('return on every node what `kv put` has stored on another', async () => {
    for (const [at, host] of hosts.entries()) {
      expect((await host.kv('put', 'greeting', `hello ${at}`)).code).toBe(0);
      for (const other of hosts)
        expect(await other.kv('get', 'greeting')).toMatchObject({ code: 0, stdout: `hello ${at}` });
    }
    for (const host of hosts)
      expect((await host.kv('delete', 'greeting', '--dry-run')).stdout).toContain('would delete 1 key;');
    expect((await hosts[1].kv('delete', 'greeting')).code).toBe(0);
    expect((await hosts[2].kv('get', 'greeting')).code).not.toBe(0);
  });
});

describe('under load', () => {
  let load: MapLoad;
  beforeAll(async () => {
    load = new MapLoad(hosts, { keys: 12, workers: 2, pauseMs: 20 });
    await load.awaitWrites(hosts);
  });
  afterAll(() => load.stop());

  it('a leader that is killed is replaced, and comes back with its store', async () => {
    for (let kill = 0; kill < LEADER_KILLS; kill++) {
      const victim = await findLeader();
      const others = hosts.filter(host => host !== victim);
      const storeId = async () =>
        (await storesSeenBy(others[0])).find(({ name }) => name === storeOf(victim)).id;
      const before = await storeId();
      await victim.broker.kill9();
      measured.push(
        `the leader is killed: the others write after ${seconds(await load.awaitWrites(others))}`,
      );
      await victim.broker.launch();
      measured.push(`it runs again, and writes after ${seconds(await load.awaitWrites([victim]))}`);
      await expectWhole(hosts);
      await expectFormed();
      expect(await storeId()).toBe(before);
    }
  });

  it('a store thread that dies is restarted, and can lead again', async () => {
    const victim = await findLeader();
    breakers.get(victim.name)!.break(STORE_THREAD);
    await eventually(async () => expect(await victim.broker.metric('shoalmq_thread_restarts_total')).toBe(1));
    measured.push(`a store thread dies: all write after ${seconds(await load.awaitWrites(hosts))}`);
    await expectFormed();
    await eventually(async () => {
      const [range] = await rangesOf('map', victim);
      if (range.leader?.name !== storeOf(victim)) await victim.kv('transfer', range.id, storeOf(victim));
      expect((await rangesOf('map', victim))[0].leader?.name).toBe(storeOf(victim));
    });
    await load.awaitWrites(hosts);
  });

  it('all nodes are restarted in turn, and the others keep writing', async () => {
    for (const host of hosts) {
      const others = hosts.filter(other => other !== host);
      const role = (await findLeader()) === host ? 'the leader' : 'a follower';
      const sinceMs = performance.now();
      expect(await host.broker.stop()).toEqual({ code: 0, signal: null });
      await load.awaitWrites(others);
      measured.push(`${role} is stopped: no write for at most ${seconds(load.longestGap(sinceMs, others))}`);
      await host.broker.launch();
      await load.awaitWrites(hosts);
      await expectWhole(hosts);
      await expectFormed();
    }
  });

  it('no write was lost, and no read was stale', async () => {
    measured.push(await load.expectLinearizable(hosts[0]));
  });
});

describe('an evicted node', () => {
  it('sees only its own store and cannot write, while the others can', async () => {
    const [a, b, c] = hosts;
    expect((await b.command('evict', 'c')).code).toBe(0);
    await eventually(async () => {
      expect((await c.members()).standing).toBe('evicted');
      const alive = (await storesSeenBy(c)).filter(({ state }) => state === 'alive');
      expect(alive.map(({ name }) => name)).toEqual([storeOf(c)]);
    });
    expect((await c.kv('put', 'x', 'y')).code).not.toBe(0);
    await eventually(async () => {
      expect((await a.kv('put', 'x', 'z')).code).toBe(0);
      expect((await b.kv('get', 'x')).stdout).toBe('z');
    });
  });
});
