/** Nodes form a cluster, and an operator stops, evicts and rekeys them. The tests share nodes and depend on their order. */
import { mkdtempSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { TIMINGS } from '../../../src/common/base/timings.js';
import { get, type Settings } from '../../support/e2e/broker.js';
import { connect, open, sleep } from '../../support/e2e/client/client.js';
import {
  ClusterHost,
  expectReplicated,
  expectWhole,
  startAll,
  stopAfterAll,
} from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';

const USE_ANOTHER_SERVER = 0x9c;

let a: ClusterHost;
let b: ClusterHost;
let c: ClusterHost;
const all: ClusterHost[] = [];

async function addHost(...args: Parameters<typeof ClusterHost.make>): Promise<ClusterHost> {
  const host = await ClusterHost.make(...args);
  all.push(host);
  return host;
}

/** An empty node that reaches no cluster finishes its start, but is not ready. */
async function startUnready(hosts: readonly ClusterHost[]): Promise<void> {
  for (const { broker } of hosts) broker.probe = '/healthz';
  await startAll(hosts);
  for (const { broker } of hosts)
    await eventually(async () => {
      const { body } = await get(broker.metricsPort, '/readyz');
      expect(body).toContain('neither joined nor founded');
      expect(body).not.toContain('the node is starting');
    });
}

let directory: string;
let sealed: Settings;

beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), 'shoalmq-e2e-cluster-'));
  const keyFile = join(directory, 'cluster.key');
  writeFileSync(keyFile, `${Buffer.alloc(32, 'cluster key').toString('base64')}\n`, { mode: 0o600 });
  sealed = { 'cluster.keyFile': keyFile };
  a = await addHost('a', undefined, sealed);
  b = await addHost('b', a, sealed);
  c = await addHost('c', a, sealed);
  // The seed starts last, so the others have to wait for it.
  await startUnready([b, c]);
  await a.broker.start();
  for (const { broker } of [b, c]) {
    broker.probe = '/readyz';
    await eventually(async () => expect((await get(broker.metricsPort, '/readyz')).status).toBe(200));
  }
});
afterAll(() => rmSync(directory, { recursive: true }));
stopAfterAll(() => all);

const namesOf = async (host: ClusterHost) => (await host.members()).members.map(({ name }) => name);

describe('three nodes', () => {
  it('form a cluster, and each shows all of them', async () => {
    await expectWhole([a, b, c]);
    const shown = await Promise.all([a, b, c].map(host => host.command('members')));
    for (const [index, { code, stdout, stderr }] of shown.entries()) {
      expect([code, stderr]).toEqual([0, '']);
      const lines = stdout.trimEnd().split('\n');
      expect(lines.slice(1, 4).map(line => line.slice(0, 4))).toEqual(
        ['a', 'b', 'c'].map((name, at) => `${at === index ? '*' : ' '}  ${name}`),
      );
      expect(lines[4]).toMatch(/^3 hosts in default; \* is [abc], which was asked\.$/);
    }
    const { stdout } = await b.command('members', '--json');
    expect(JSON.parse(stdout)).toMatchObject({ self: { name: 'b', address: b.address }, standing: 'member' });
  });

  it('are healthy according to the doctor and the metrics', async () => {
    const problems = async () => (await a.findings()).filter(({ severity }) => severity === 'wrong');
    await eventually(async () => expect(await problems()).toEqual([]));
    expect((await a.command('doctor')).code).toBe(0);
    expect(await b.broker.metric('shoalmq_cluster_hosts', /state="alive"/)).toBe(3);
    await eventually(async () =>
      expect(await b.broker.metric('shoalmq_cluster_probes_total')).toBeGreaterThan(0),
    );
    const prints = [a, b, c].map(({ broker }) => broker.metric('shoalmq_cluster_view_fingerprint'));
    expect(new Set(await Promise.all(prints)).size).toBe(1);
  });

  it('refuse requests without the token', async () => {
    const url = `${a.port.url}/cluster/members`;
    expect((await fetch(url)).status).toBe(401);
    expect((await fetch(url, { headers: { Authorization: 'Bearer x' } })).status).toBe(401);
  });
});

describe('a node that gets SIGTERM', () => {
  it('leaves the cluster, and is not counted as lost', async () => {
    expect(await b.broker.stop()).toEqual({ code: 0, signal: null });
    await expectWhole([a, c]);
    expect(a.broker.log()).toContain('a host has left the cluster');
    expect(a.broker.log()).not.toContain('a host is lost');
    await b.broker.launch();
    await expectWhole([a, b, c]);
  });

  it('exits in order when the others die at that moment, although a client waits for a write', async () => {
    await expectReplicated([a, b, c]);
    const clients = await Promise.all(
      [1, 2, 3].map(at => connect(b.broker, { clientId: `last${at}`, version: 5, expiry: 60 })),
    );
    const [subscriber, publisher] = clients;
    await subscriber!.subscribe('last/#', { qos: 1 });
    const others = [a, c].map(({ broker }) => broker.kill9());
    const stopping = b.broker.stop();
    publisher!.post('last/words', 'kept?', { qos: 1 });
    expect(await stopping).toEqual({ code: 0, signal: null });
    await Promise.all(others);
    await Promise.all([a, b, c].map(({ broker }) => broker.launch()));
    await expectWhole([a, b, c]);
  });
});

describe('an operator', () => {
  it('evicts a host by its name, and it stays out until it is restarted', async () => {
    const client = await connect(c.broker, { version: 5 });
    const { code, stdout } = await a.command('evict', 'c');
    expect([code, stdout]).toEqual([0, expect.stringMatching(/^evicted c \(127\.0\.0\.1:\d+, id \d+\)\n$/)]);
    await eventually(async () => expect((await c.members()).standing).toBe('evicted'));
    expect(await namesOf(c)).toEqual(['c']);
    // The other nodes treat it as dead, so it has to disconnect its clients.
    await client.expect('disconnect', { reasonCode: 0x8b });
    await expectWhole([a, b]);
    // This is longer than a join, a probe and a round of the seeds take.
    await sleep(3 * TIMINGS.probeIntervalMs);
    expect([await namesOf(a), await namesOf(b)]).toEqual([
      ['a', 'b'],
      ['a', 'b'],
    ]);
    // The evicted node serves clients that reconnect.
    await (await connect(c.broker)).subscribe('t');
    expect((await get(c.broker.metricsPort, '/readyz')).status).toBe(503);
    expect((await c.command('doctor')).stdout).toContain('evicted by an operator');
    const lines = c.broker
      .log()
      .split('\n')
      .filter(line => line.includes('evicted'));
    expect(lines).toEqual([expect.stringContaining('restart it to rejoin')]);
    await c.broker.restart();
    await expectWhole([a, b, c]);
  });

  it('gets the list of hosts after naming an unknown one', async () => {
    const { code, stderr } = await a.command('evict', 'nobody');
    expect(code).toBe(1);
    expect(stderr).toContain('no host of the cluster is called "nobody"; there are a, b, c.');
  });

  it('lets a node leave, and it continues alone', async () => {
    const { code, stdout } = await b.command('leave');
    expect([code, stdout]).toEqual([
      0,
      expect.stringContaining('b has left the cluster and continues alone'),
    ]);
    await expectWhole([a, c]);
    expect(await b.members()).toMatchObject({ standing: 'left', members: [{ name: 'b' }] });
    expect((await get(b.broker.metricsPort, '/readyz')).status).toBe(503);
    expect((await b.command('evict', 'a')).stderr).toContain('there are b.');
  });
});

describe('a cluster key that changes', () => {
  const [A, B] = ['the secret of the first year', 'the secret of the second year'];
  it('is reread from its file by running nodes, and an unusable key changes nothing', async () => {
    const files = ['d', 'e'].map(name => join(directory, `${name}.key`));
    const write = (file: string, text: string) => {
      writeFileSync(`${file}.new`, text);
      renameSync(`${file}.new`, file);
    };
    for (const file of files) write(file, A);
    const d = await addHost('d', undefined, { 'cluster.keyFile': files[0]! });
    const e = await addHost('e', d, { 'cluster.keyFile': files[1]! });
    const both = [d, e];
    await startAll(both);
    await expectWhole(both);
    const countInLog = ({ broker }: ClusterHost, words: string) => broker.log().split(words).length - 1;
    let changes = 0;
    for (const text of [`${A}\n${B}`, `${B}\n${A}`, B]) {
      for (const file of files) write(file, text);
      changes += 1;
      await eventually(async () => {
        expect(both.map(host => countInLog(host, 'reread a changed file'))).toEqual([changes, changes]);
      });
    }
    write(files[0]!, 'hunter2');
    await eventually(async () => {
      expect(countInLog(d, 'what it said before stays in force')).toBe(1);
    });
    // A host with only the new secret can join, so the new secret is in force.
    const f = await addHost('f', d, { 'cluster.key': B });
    await f.broker.start();
    await expectWhole([d, e, f]);
    for (const { broker } of [d, e]) {
      expect(await broker.metric('shoalmq_cluster_refused_packets_total', /reason="key"/)).toBe(0);
      expect(broker.log()).not.toMatch(/hunter2|first year|second year|is lost/);
    }
  });
});

describe('foreign nodes', () => {
  const otherKey = { 'cluster.key': 'a pass phrase of some length' };

  it('of another cluster.env or with another key stay out, and the doctor says why', async () => {
    const other = await addHost('other', a, { ...sealed, 'cluster.env': 'staging' });
    const stranger = await addHost('stranger', a, otherKey);
    await startUnready([other, stranger]);
    await eventually(async () => {
      const lines = (await a.findings()).map(({ what }) => what).join('\n');
      expect(lines).toContain(
        `another cluster.env tried to join and were refused: ${other.address} (staging)`,
      );
      expect(lines).toContain(
        `sealed with another key, or with none, were dropped; they came from: 127.0.0.1:`,
      );
      const refused = (await other.findings()).map(({ what }) => what).join('\n');
      expect(refused).toContain(`This node was refused by hosts of another cluster.env: ${a.address}`);
      const unheard = (await stranger.findings()).map(({ what }) => what).join('\n');
      expect(unheard).toContain(`The seed ${a.address} has never answered`);
    });
    expect([await namesOf(other), await namesOf(stranger)]).toEqual([['other'], ['stranger']]);
    await expectWhole([a, c]);
    for (const { broker } of [a, stranger]) expect(broker.log()).not.toContain('pass phrase');
    expect(a.broker.log()).toContain(
      'a host of another environment (cluster.env) tried to join and was refused',
    );
    // No node answers packets with another key, so only the foreign node's own log can say why.
    await eventually(async () => {
      expect(stranger.broker.log().split('alone: no seed answers')).toHaveLength(2);
    });
  });

  it('stop in order while their start still waits for the cluster', async () => {
    const { broker } = await addHost('waiting', a, otherKey);
    broker.probe = '/healthz';
    await broker.start();
    expect(await broker.stop()).toEqual({ code: 0, signal: null });
    expect(broker.log()).not.toContain('"listening"');
  });

  it('refuse all clients, and stop in order', async () => {
    const stranger = await addHost('newcomer', a, otherKey);
    await startUnready([stranger]);
    for (const options of [{ version: 5 }, { version: 5, clean: false, expiry: 60 }] as const) {
      const device = await open(stranger.broker, options);
      device.sendConnect(options);
      await device.expect('connack', { reasonCode: USE_ANOTHER_SERVER });
    }
    expect(await stranger.broker.stop()).toEqual({ code: 0, signal: null });
  });
});
