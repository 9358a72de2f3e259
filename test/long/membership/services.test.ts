/** Three nodes call each other's services, and an operator inspects that. The tests share nodes and depend on their order. */
import { beforeAll, describe, expect, it } from 'vitest';
import type { ServicesReport } from '../../../src/admin/ops/members/services.js';
import type { TrafficReport } from '../../../src/admin/ops/members/traffic.js';
import { freePort, type Settings } from '../../support/e2e/broker.js';
import { ClusterHost, expectWhole, startAll, stopAfterAll } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';

let a: ClusterHost;
let b: ClusterHost;
let c: ClusterHost;
let deaf: ClusterHost;
const all: ClusterHost[] = [];

async function addHost(name: string, seed: ClusterHost | undefined, set: Settings): Promise<ClusterHost> {
  const host = await ClusterHost.make(name, seed, set);
  all.push(host);
  return host;
}

beforeAll(async () => {
  a = await addHost('a', undefined, {});
  b = await addHost('b', a, {});
  c = await addHost('c', a, { 'rpc.groups': 'canary' });
  await startAll([a, b, c]);
  await expectWhole([a, b, c]);
});
stopAfterAll(() => all);

const SERVICES =
  'access all-tenants archive backups bridges clients clock definitions devices health kv maintenance members messages overdue places queues refusals requests serving session-dict sink-tenants stats'.split(
    ' ',
  );

const services = (host: ClusterHost) => host.ask<ServicesReport>('GET', '/services');

async function directivesOf(host: ClusterHost) {
  const { services: known } = await host.ask<TrafficReport>('GET', '/traffic');
  return known.find(({ name }) => name === 'members')?.directives ?? [];
}

/** Returns the servers of the service `members`, sorted by the names of their hosts. */
async function servers(host: ClusterHost) {
  const found = (await services(host)).services.find(({ name }) => name === 'members');
  return found?.servers ?? [];
}

const namesOf = async (host: ClusterHost) => (await servers(host)).map(server => server.host);

describe('three nodes', () => {
  it('find the servers of all nodes, with their state and load', async () => {
    for (const host of [a, b, c]) {
      await eventually(async () => {
        const rows = await servers(host);
        expect(rows.map(row => row.host)).toEqual(['a', 'b', 'c']);
        expect(rows.map(row => row.groups)).toEqual([[], [], ['canary']]);
        for (const { state, health, load, isLocal, host: name } of rows) {
          expect([state, health, isLocal]).toEqual(['serving', 0, name === host.name]);
          expect(load!.residentBytes).toBeGreaterThan(2 ** 20);
        }
        expect(rows.some(row => row.begun > 0 && !row.isLocal)).toBe(true);
      });
    }
    const { code, stdout } = await b.services();
    expect(code).toBe(0);
    expect(stdout).toMatch(/^SERVICE +NODE +ADDRESS +GROUPS +STATE/);
    expect(stdout).toMatch(/^members +c +127\.0\.0\.1:\d+ +canary +serving/m);
    expect(stdout).toContain(
      `${SERVICES.length} services, ${3 * SERVICES.length} servers; the calls are those of b, which was asked.`,
    );
    const json = JSON.parse((await b.services('--json')).stdout) as ServicesReport;
    expect(json.services.map(({ name }) => name)).toEqual(SERVICES);
  });

  it('show each other as members with health and load', async () => {
    await eventually(async () => {
      for (const { members } of await Promise.all([a, b, c].map(host => host.members()))) {
        expect(members.map(({ health }) => health)).toEqual([0, 0, 0]);
        for (const { load } of members) expect(load!.utilization).toBeLessThanOrEqual(1);
      }
    });
  });

  it("have no problem that any node's doctor finds", async () => {
    for (const host of [a, b, c])
      await eventually(async () => {
        expect((await host.findings()).filter(({ severity }) => severity === 'wrong')).toEqual([]);
      });
  });
});

describe('traffic directives', () => {
  it('reach all nodes, whichever node sets or unsets them', async () => {
    for (const [at, host] of [a, b, c].entries()) {
      const prefix = `tenant-${at}`;
      expect(await host.traffic('set', prefix, 'canary=7', '=3')).toMatchObject({
        code: 0,
        stdout: `done for ${SERVICES.join(', ')}\n`,
      });
      await eventually(async () => {
        for (const other of [a, b, c])
          expect(await directivesOf(other)).toContainEqual({ prefix, weights: { canary: 7, '': 3 } });
      });
    }
    expect((await c.traffic('get', 'tenant-0')).stdout).toMatch(
      new RegExp(`^SERVICE.*\n([a-z-]+ +tenant-0\\* +canary=7 =3\n){${SERVICES.length}}$`),
    );
    expect((await b.traffic('unset', 'tenant-0')).code).toBe(0);
    await eventually(async () => {
      for (const other of [a, b, c])
        expect((await directivesOf(other)).map(({ prefix }) => prefix)).toEqual(['tenant-1', 'tenant-2']);
    });
  });

  it('are refused with an explanation if they are invalid', async () => {
    expect(await a.traffic('set', 'x', 'canary=11')).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('GROUP=0 to GROUP=10'),
    });
    expect(await a.traffic('set', 'x', 'canary=1', '--service', 'nobody')).toMatchObject({
      code: 1,
      stderr: expect.stringContaining(`neither serves nor calls nobody; it knows ${SERVICES.join(', ')}`),
    });
  });
});

describe('a host that advertises a wrong RPC address', () => {
  it('is named by the doctor of the other nodes, and by its own', async () => {
    const port = await freePort();
    // The node advertises one IP address and listens on another.
    const misconfigured = { 'cluster.advertise': '127.0.0.1', 'rpc.host': '127.0.0.2', 'rpc.port': port };
    deaf = await addHost('deaf', a, misconfigured);
    await deaf.broker.start();
    await expectWhole([a, b, c, deaf]);
    const finding = `Gossip reaches deaf (${deaf.address}), but its RPC port 127.0.0.1:${port} does not answer`;
    await eventually(async () => {
      expect(await a.findings()).toContainEqual(
        expect.objectContaining({
          severity: 'wrong',
          what: expect.stringMatching(
            `^${finding.replace(/[().]/g, '\\$&')} \\([a-z-]+: .*nothing listens on that port\\.$`,
          ),
          remedy: expect.stringContaining('cluster.advertise'),
        }),
      );
    });
    const { code, stdout } = await a.command('doctor');
    expect([code, stdout.replaceAll(/\s+/g, ' ')]).toEqual([1, expect.stringContaining(finding)]);
    // The node can call the others, and learns of the problem from them.
    const seen = (await deaf.findings()).map(({ what }) => what);
    expect(seen).toContainEqual(expect.stringMatching(/^Seen from a\b.*: Gossip reaches deaf/));
    const members = (await a.members()).members.map(({ name, health }) => [name, health]);
    expect(members).toEqual([
      ['a', 0],
      ['b', 0],
      ['c', 0],
      ['deaf', null],
    ]);
    expect((await servers(a)).find(({ host }) => host === 'deaf')?.state).toBe('disconnected');
    await deaf.broker.stop();
    await eventually(async () => expect(await namesOf(a)).toEqual(['a', 'b', 'c']));
  });
});

describe('a node', () => {
  it('that is killed leaves the list of servers, and returns to it', async () => {
    await b.broker.kill9();
    for (const host of [a, c]) await eventually(async () => expect(await namesOf(host)).toEqual(['a', 'c']));
    await b.broker.launch();
    await eventually(async () => expect(await namesOf(a)).toEqual(['a', 'b', 'c']));
    // The new process has learned the directives from the other nodes.
    await eventually(async () => {
      expect((await directivesOf(b)).map(({ prefix }) => prefix)).toEqual(['tenant-1', 'tenant-2']);
    });
  });

  it('that gets SIGTERM leaves the list of servers without being lost', async () => {
    expect(await c.broker.stop()).toEqual({ code: 0, signal: null });
    await eventually(async () => expect(await namesOf(a)).toEqual(['a', 'b']));
    expect(a.broker.log()).not.toMatch(/"host":"c".*a host is lost/);
    for (const { name, servers: left } of (await services(a)).services)
      expect([name, ...left.map(({ state }) => state)]).toEqual([name, ...left.map(() => 'serving')]);
    await c.broker.launch();
    await eventually(async () => expect(await namesOf(a)).toEqual(['a', 'b', 'c']));
  });

  it('that an operator makes leave knows no services any more', async () => {
    expect((await c.command('leave')).code).toBe(0);
    expect((await c.services()).stdout).toContain('c is in no cluster any more (left)');
    expect(await c.traffic('set', 'x', 'canary=1')).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('in no cluster any more: left'),
    });
    await eventually(async () => expect(await namesOf(a)).toEqual(['a', 'b']));
  });
});
