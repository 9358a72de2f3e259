/**
 * Green means served. Each test degrades the host of one node of three, while probe clients use all nodes
 * (degraded/probes.ts). The node must keep serving, or the status must name the cause. Nothing acknowledged may be lost.
 *
 * To see which cases an earlier release fails, set `SHOALMQ_CLI` to its dist/cli.js.
 */
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { renameSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { describe, expect, it, onTestFailed, onTestFinished } from 'vitest';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { NetnsCluster } from '../../support/cluster/netns/cluster.js';
import { lacksNamespaces } from '../../support/cluster/netns/required.js';
import { get, type Settings } from '../../support/e2e/broker.js';
import { connect, cutAllClients, open, sleep } from '../../support/e2e/client/client.js';
import type { Target } from '../../support/e2e/client/wire.js';
import {
  ClusterHost,
  expectReplicated,
  expectSessionDictionary,
  expectWhole,
  startAll,
} from '../../support/e2e/cluster-host.js';
import { HttpServer } from '../../support/e2e/http-target.js';
import { MachineClocks } from '../../support/e2e/machine-clocks.js';
import {
  BlockingPlugin,
  DnsOutage,
  limitOpenFiles,
  temporaryFolder,
  Volume,
} from '../../support/long/degraded/faults.js';
import { Probes } from '../../support/long/degraded/probes.js';
import { lacks, lacksProgram } from '../../support/requirements.js';

const HOUR_MS = 3_600_000;

type Environment = Readonly<Record<string, string>>;
interface Setup {
  /** The settings of all nodes. */
  readonly set?: Settings;
  /** The further settings and the environment of the node that the test degrades. */
  readonly victimSet?: Settings;
  readonly env?: Environment;
  /** The environment of the other nodes, in their order. */
  readonly otherEnvs?: readonly Environment[];
  /** Ends a fault that would keep a node from being killed. */
  readonly release?: () => void;
}

function own(host: ClusterHost, release = () => {}) {
  onTestFailed(() => console.error(`log of ${host.name}:\n${host.broker.log()}`));
  onTestFinished(async () => {
    release();
    host.broker.process?.stderr?.resume();
    await host.broker.kill9();
    host.broker.removeFiles();
  });
  return { admin: host, target: host.broker, broker: host.broker };
}

async function startProbes(nodes: Parameters<Probes['start']>[0]): Promise<Probes> {
  const probes = new Probes();
  onTestFinished(async () => {
    const stopping = probes.stop();
    cutAllClients();
    await stopping;
  });
  await probes.start(nodes);
  return probes;
}

async function startCluster({ set, victimSet, env, otherEnvs = [], release }: Setup = {}) {
  const common = { 'threads.mqtt': 2, ...set };
  const a = await ClusterHost.make('a', undefined, common, otherEnvs[0]);
  const hosts = [
    a,
    await ClusterHost.make('b', a, common, otherEnvs[1]),
    await ClusterHost.make('c', a, { ...common, ...victimSet }, env),
  ];
  const nodes = hosts.map(host => own(host, release));
  await startAll(hosts);
  await expectWhole(hosts);
  await expectReplicated(hosts);
  await expectSessionDictionary(hosts);
  const victim = nodes[2]!;
  const httpStatus = async (path: string) => (await get(victim.broker.metricsPort, path)).status;
  return { hosts, nodes, others: nodes.slice(0, 2), victim, httpStatus, probes: await startProbes(nodes) };
}

function machineClocks(): MachineClocks {
  const clocks = new MachineClocks();
  onTestFinished(() => clocks.close());
  return clocks;
}

async function retainedAt(target: Target, topic: string): Promise<string> {
  const reader = await connect(target);
  await reader.subscribe(topic);
  const { payload } = await reader.receive();
  reader.drop();
  return String(payload);
}

const lacksNetworks = await lacksNamespaces();
const lacksVolumes = () =>
  lacksProgram('mkfs.ext4', 'fsfreeze') ||
  lacks(process.getuid?.() === 0 ? undefined : 'only root can mount a volume');

describe('a node on a degraded host', { tags: 'smoke' }, () => {
  it('serves while nothing reads its log', async () => {
    const { victim, probes } = await startCluster();
    victim.broker.process!.stderr!.pause();
    // Each refusal is logged. A thread logs 50 per second, and the socket to this process holds about 300.
    const getRefused = async () => {
      const client = await open(victim.target);
      client.sendBytes(Buffer.from([0, 0]));
      await client.ended();
    };
    for (let second = 0; second < 15; second++)
      await Promise.all([sleep(1000), ...Array.from({ length: 60 }, getRefused)]);
    await probes.finish();
  });

  it('reports a stopped mqtt thread, and fails its health checks', async () => {
    const plugin = new BlockingPlugin();
    const { nodes, victim, probes, httpStatus } = await startCluster({
      set: { 'auth.anonymous': true },
      victimSet: { 'auth.plugin': plugin.path },
    });
    probes.cause = /On c: The threads? mqtt-\d.* not responded/;
    plugin.set(true);
    await probes.eventually(async () => expect(await httpStatus('/readyz?strict=1')).toBe(503));
    expect(await httpStatus('/healthz')).toBe(200);
    await probes.untilFailing(victim);
    await probes.untilReported(nodes, 'red');
    await probes.eventually(async () => expect(await httpStatus('/healthz')).toBe(503));
    plugin.set(false);
    await probes.finish();
    expect([await httpStatus('/readyz?strict=1'), await httpStatus('/healthz')]).toEqual([200, 200]);
  });

  it.skipIf(lacksProgram('prlimit'))('reports that it has no file descriptors left', async () => {
    const { others, victim, probes } = await startCluster({ set: { 'sys.intervalSeconds': 1 } });
    probes.cause = /On c: The process has run out of file descriptors/;
    const restore = limitOpenFiles(victim.broker.process!.pid!, 3);
    await probes.untilFailing(victim);
    await probes.untilReported(others, 'red');
    await probes.untilServed(others);
    restore();
    await probes.finish();
  });

  it.skipIf(lacksProgram('cc'))('reports that its resolver hangs, if logins need it', async () => {
    const logins = createServer((_, response) => response.writeHead(204, { connection: 'close' }).end());
    await once(logins.listen(0, '127.0.0.1'), 'listening');
    onTestFinished(() => void logins.close());
    const login = JSON.stringify([{ kind: 'http', url: `http://localhost:${logins.address().port}/` }]);
    const outage = new DnsOutage();
    const { nodes, others, victim, probes } = await startCluster({
      set: { 'auth.login': login },
      env: outage.env,
    });
    probes.cause = /On c: .*(DNS has not resolved localhost|EAI_AGAIN)/;
    outage.set(true);
    await probes.untilFailing(victim);
    await probes.untilReported(nodes, 'red');
    await probes.untilServed(others);
    outage.set(false);
    await probes.finish();
  });

  it.skipIf(lacksProgram('cc'))(
    'with an empty disk and no DNS waits for its cluster, and says so',
    async () => {
      const { hosts, probes } = await startCluster();
      const outage = new DnsOutage();
      outage.set(true);
      const empty = {
        ...own(await ClusterHost.make('d', hosts[0], {}, outage.env)),
        isStranger: true,
      };
      empty.broker.probe = '/healthz';
      await empty.broker.start();
      probes.cause = /localhost:\d+ does not resolve/;
      probes.add(empty);
      await probes.untilFailing(empty);
      await probes.untilReported([empty], 'red');
      expect((await get(empty.broker.metricsPort, '/readyz')).status).toBe(503);
      outage.set(false);
      await probes.finish();
    },
  );

  it('serves, and reports a watched file whose file system hangs', async () => {
    const folder = temporaryFolder();
    const [aclFile, sharedFile, fifo] = [join(folder, 'acl'), join(folder, 'shared'), join(folder, 'fifo')];
    for (const file of [aclFile, sharedFile]) writeFileSync(file, 'user probe\ntopic readwrite #\n');
    // Each mqtt thread watches the file, and libuv's pool has four threads.
    const { nodes, probes } = await startCluster({
      set: { 'auth.aclFile': sharedFile },
      victimSet: { 'auth.aclFile': aclFile, 'threads.mqtt': 4 },
    });
    probes.cause = /On c: .*acl: its file system does not respond/;
    execFileSync('mkfifo', [fifo]);
    renameSync(fifo, aclFile);
    await probes.untilReported(nodes, 'yellow');
    await probes.finish();
  });

  it.skipIf(lacksVolumes())('reports a data disk that hangs, and stays alive', async () => {
    const volume = new Volume();
    const victimSet = { 'node.dataDir': join(volume.path, 'data') };
    const { nodes, others, probes, httpStatus } = await startCluster({
      victimSet,
      release: () => volume.thaw(),
    });
    probes.cause = /On c: The thread apply-0 has not responded.* a disk that does not respond/;
    volume.freeze();
    await probes.untilReported(nodes, 'red');
    await probes.untilServed(others);
    expect([await httpStatus('/readyz?strict=1'), await httpStatus('/healthz')]).toEqual([503, 200]);
    volume.thaw();
    await probes.finish();
  });

  it.skipIf(lacksVolumes())('reports a data directory that has become read-only', async () => {
    const volume = new Volume();
    const { others, victim, probes } = await startCluster({
      victimSet: { 'node.dataDir': join(volume.path, 'data') },
    });
    probes.cause = /c has stopped because its storage failed: .*Read-only file system/;
    volume.fail();
    await probes.untilFailing(victim);
    await probes.untilReported(others, 'red');
    await probes.untilServed(others);
    await victim.broker.exited;
    volume.repair();
    probes.heal();
    await victim.broker.launch();
    await probes.finish();
  });

  it('that boots with an old time dates its rows right once NTP has corrected the clock', async () => {
    const server = new HttpServer();
    await server.start();
    onTestFinished(() => server.kill());
    const clocks = machineClocks();
    clocks.setError(-8 * HOUR_MS);
    const set = {
      'bridges.rows.url': server.settings('rows').url,
      'bridges.rows.topics': '[{"filter":"ledger/#"}]',
    };
    const { probes } = await startCluster({ set, env: clocks.env, otherEnvs: [clocks.env, clocks.env] });
    const hoursEarly = async () =>
      Math.abs(Math.round((Date.now() - (await server.read('rows')).at(-1)!.timestamp) / HOUR_MS));
    await probes.eventually(async () => expect(await hoursEarly()).toBe(8));
    clocks.setError(0);
    await probes.eventually(async () => expect(await hoursEarly()).toBe(0));
    await probes.finish();
  });

  it('that has no battery clock keeps statuses and wills after a power cut', async () => {
    const clocks = machineClocks();
    const { nodes, victim, probes } = await startCluster({
      env: clocks.env,
      otherEnvs: [clocks.env, clocks.env],
    });
    const will = { topic: 'status/pump', payload: 'offline', qos: 1, retain: true } as const;
    const goOnline = async () => {
      const pump = await connect(victim.target, { version: 5, clientId: 'pump', will });
      expect(await pump.publish(will.topic, 'online', { qos: 1, retain: true })).toBeLessThan(0x80);
      await pump.ping();
      return pump;
    };
    // The nodes save their time once a minute, so this connection is far ahead of the saved time.
    await sleep(20_000);
    await goOnline();
    await Promise.all(nodes.map(({ broker }) => broker.kill9()));
    probes.heal();
    clocks.setError(-24 * HOUR_MS);
    await Promise.all(nodes.map(({ broker }) => broker.launch()));
    await probes.untilServed();
    (await goOnline()).drop();
    await probes.eventually(async () => expect(await retainedAt(victim.target, will.topic)).toBe('offline'));
    await probes.finish();
  });

  it('whose machine was paused retains what it acknowledges, and stays alive', async () => {
    const clocks = machineClocks();
    const { others, victim, probes, httpStatus } = await startCluster({ env: clocks.env });
    const retained = { qos: 1, retain: true } as const;
    for (let pauses = 0; pauses < 3; pauses++) {
      const topic = `setting/${pauses}`;
      const [first, second] = [
        await connect(others[0]!.target, { version: 5 }),
        await connect(victim.target, { version: 5 }),
      ];
      await clocks.pause(victim.broker.process!, async () => {
        await sleep(1000);
        await probes.eventually(async () =>
          expect(await first.publish(topic, 'first', retained)).toBeLessThan(0x80),
        );
        second.post(topic, 'second', retained);
      });
      const { reasonCode = 0 } = await second.expect('puback');
      expect(await httpStatus('/healthz')).toBe(200);
      await probes.untilServed();
      if (reasonCode < 0x80) expect(await retainedAt(others[0]!.target, topic)).toBe('second');
    }
    // NTP corrects the time that the pauses have cost.
    clocks.setError(0);
    await probes.finish();
  });

  it.skipIf(lacksNetworks)(
    'serves while its link to the leader is broken, and reports that link',
    async () => {
      const cluster = new NetnsCluster();
      onTestFailed(() => cluster.printLogs());
      onTestFinished(() => cluster.close());
      await cluster.open([{}, {}, {}]);
      await expectReplicated(cluster.nodes);
      const nodes = cluster.nodes.map(node => ({ admin: node, target: cluster.targetOf(node) }));
      const probes = await startProbes(nodes);
      const { ranges } = await cluster.nodes[0]!.ask<RangesReport>('GET', '/kv/ranges');
      const store = ranges.find(({ service }) => service === 'sessions')!.leader!;
      const leader = cluster.nodes.find(({ name }) => store.name.endsWith(`@${name}`))!;
      const [follower] = cluster.others([leader]);
      probes.cause = /link between .* is broken/;
      await cluster.network.cut([leader.place], [follower!.place]);
      await probes.untilReported(nodes, 'red');
      await probes.untilServed();
      await cluster.network.heal();
      await probes.finish();
    },
  );
});
