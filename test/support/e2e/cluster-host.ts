/** Runs the nodes of a cluster as processes on the loopback interface, and queries their administration ports. */

import { afterAll, afterEach, beforeAll, expect } from 'vitest';
import { type AdminPort, findAdmin, requestAdmin } from '../../../src/admin/api/io/client.js';
import type { Finding } from '../../../src/admin/control/finding.js';
import type { MembersReport } from '../../../src/admin/ops/members/report.js';
import type { ServicesReport } from '../../../src/admin/ops/members/services.js';
import type { RangesReport } from '../../../src/admin/ops/storage/ranges.js';
import { type Config, loadConfig } from '../../../src/broker/config/config.js';
import { IS_POSIX } from '../requirements.js';
import { COMMAND, RunningCommand } from '../unit/program/cli/command.js';
import { Broker, freePort, runCli, type Settings, STOPPED } from './broker.js';
import { cutAllClients } from './client/client.js';
import type { Transport } from './client/wire.js';
import { eventually } from './deadline.js';
import { keysOfShape, type Shape, spreadTestSessions, usualShape } from './shapes.js';

/** The environment of nodes that keep the timings of production, whatever the tier's time scale is. */
export const PRODUCTION_TIMING = { SHOALMQ_TIME_SCALE: '1' };

/** The settings of a node that serves clients and stores nothing. */
export const FRONTEND = { 'services.inbox.enabled': false, 'services.retain.enabled': false };
/** The settings of a node that stores sessions and retained messages and serves no clients. */
export const BACKEND = { 'services.mqtt.enabled': false };
/** With these settings no queue overflows, so a missing message is always a fault. */
export const LARGE_QUEUES = { 'limits.queueMessagesMax': 1_000_000, 'limits.queueBytesMax': 1_000_000_000 };

type Environment = Readonly<Record<string, string>>;

/** A node whose administration port can be queried, on the loopback interface or in a network namespace. */
export interface AdminTarget {
  readonly name: string;
  ask<T>(method: 'GET' | 'POST', path: string, body?: object): Promise<T>;
}

export class ClusterHost implements AdminTarget {
  readonly name: string;
  readonly address: string;
  readonly clusterPort: number;
  readonly broker: Broker;
  private config: Config | undefined;

  private constructor(
    name: string,
    port: number,
    seeds: string,
    set: Settings,
    env: Environment,
    transports: readonly Transport[],
  ) {
    this.name = name;
    this.clusterPort = port;
    this.address = `127.0.0.1:${port}`;
    this.broker = new Broker({
      set: {
        'node.name': name,
        'cluster.port': port,
        'cluster.seeds': seeds,
        'admin.port': 0,
        'rpc.port': 0,
        ...set,
      },
      shape: usualShape(2),
      env,
      transports,
    });
  }

  /** Returns a node that is not started yet. Without `seed` it is its own seed, and may found a cluster alone. Seeds are given by host name. */
  static async make(
    name: string,
    seed: ClusterHost | undefined,
    set: Settings = {},
    env: Environment = {},
    transports: readonly Transport[] = ['tcp'],
  ): Promise<ClusterHost> {
    const port = await freePort();
    const seedPort = seed === undefined ? port : seed.clusterPort;
    const isFounder =
      seed === undefined && !('cluster.seeds' in set) && set['services.inbox.enabled'] !== false;
    const settings = isFounder ? { 'cluster.bootstrapExpect': 1, ...set } : set;
    return new ClusterHost(name, port, `localhost:${seedPort}`, settings, env, transports);
  }

  /** Prepares the node for a release before 0.11.0, which founds a cluster alone and lacks the key that allows it. */
  dropBootstrapKey(): void {
    Reflect.deleteProperty(this.broker.options.set!, 'cluster.bootstrapExpect');
  }

  get dataDir(): string {
    return String(this.broker.settings()['node.dataDir']);
  }

  /** The administration port changes with every start, so it is read from the data directory each time. */
  get port(): AdminPort {
    this.config ??= loadConfig({ set: [`node.dataDir=${this.dataDir}`], env: {} });
    return findAdmin(this.config, {});
  }

  async ask<T>(method: 'GET' | 'POST', path: string, body?: object): Promise<T> {
    return requestAdmin<T>(this.port, method, path, body);
  }

  members(): Promise<MembersReport> {
    return this.ask('GET', '/cluster/members');
  }

  async findings(): Promise<Finding[]> {
    return (await this.ask<{ findings: Finding[] }>('GET', '/cluster/doctor')).findings;
  }

  signal(signal: 'SIGSTOP' | 'SIGCONT'): void {
    this.broker.process?.kill(signal);
  }

  /** Runs `shoalmq cluster …` as an operator would. */
  command(...args: string[]) {
    return this.run('cluster', ...args);
  }

  kv(...args: string[]) {
    return this.run('kv', ...args);
  }

  node(...args: string[]) {
    return this.run('node', ...args);
  }

  services(...args: string[]) {
    return this.run('services', ...args);
  }

  traffic(...args: string[]) {
    return this.run('traffic', ...args);
  }

  /** Starts `shoalmq cluster members --watch`. The caller has to end it. */
  watch(): RunningCommand {
    const args = [COMMAND, 'cluster', 'members', '--watch', '--set', `node.dataDir=${this.dataDir}`];
    return new RunningCommand(process.execPath, args, '.');
  }

  run(...args: string[]) {
    return runCli([...args, '--set', `node.dataDir=${this.dataDir}`]);
  }
}

/** The nodes that store for the hosts of `useCluster` in the independent deployment. */
const backends = new WeakMap<readonly AdminTarget[], readonly ClusterHost[]>();

/** Returns the nodes that store sessions and retained messages for a cluster of `useCluster`. */
export function storageNodesOf(hosts: readonly ClusterHost[]): readonly ClusterHost[] {
  return backends.get(hosts) ?? hosts;
}

/** Waits until each of `hosts` sees exactly these hosts, all alive and with the same identities. */
export async function expectWhole(hosts: readonly AdminTarget[]): Promise<void> {
  const names = [...hosts, ...(backends.get(hosts) ?? [])].map(({ name }) => name).sort();
  await eventually(async () => {
    const reports = await Promise.all(hosts.map(host => host.ask<MembersReport>('GET', '/cluster/members')));
    for (const { members, self, lost } of reports) {
      expect(
        members.map(({ name }) => name),
        `the view of ${self.name}`,
      ).toEqual(names);
      expect(members.map(({ state }) => state)).toEqual(names.map(() => 'alive'));
      expect(lost).toEqual([]);
    }
    expect(new Set(reports.map(({ fingerprint }) => fingerprint)).size).toBe(1);
  });
}

/** Waits until each of `hosts` sees a leader and `voters` live voters in every range of all three services. */
export async function expectReplicated(hosts: readonly AdminTarget[], voters = 3): Promise<void> {
  await eventually(async () => {
    for (const host of hosts) {
      const { ranges } = await host.ask<RangesReport>('GET', '/kv/ranges');
      expect(new Set(ranges.map(({ service }) => service))).toEqual(new Set(['map', 'retained', 'sessions']));
      for (const { service, state, members } of ranges) {
        const live = members.filter(({ role, alive }) => role === 'voter' && alive);
        expect([state, live.length], `${service} as ${host.name} sees it`).toEqual(['well', voters]);
      }
    }
  });
}

/** Waits until each of `hosts` knows the session dictionary's server on all of them. That follows the membership. */
export async function expectSessionDictionary(hosts: readonly AdminTarget[]): Promise<void> {
  await eventually(async () => {
    for (const host of hosts) {
      const { services } = await host.ask<ServicesReport>('GET', '/services');
      const servers = services.find(({ name }) => name === 'session-dict')?.servers ?? [];
      const serving = servers.filter(({ state }) => state === 'serving').map(server => server.host);
      expect(serving).toEqual(expect.arrayContaining(hosts.map(({ name }) => name)));
    }
  });
}

export async function startAll(hosts: readonly ClusterHost[]): Promise<void> {
  await Promise.all(hosts.map(({ broker }) => broker.start()));
}

/**
 * Starts nodes named a, b, c …, for the tests of the surrounding block, and waits until all ranges have three voters.
 * A list of shapes gives the threads of each node.
 * With `SHOALMQ_DEPLOYMENT=independent` these nodes only serve clients, and three further nodes store for them.
 */
export function useCluster(
  set: Settings = {},
  env: Environment = {},
  nodes: number | readonly Shape[] = 3,
  transports?: readonly Transport[],
): readonly ClusterHost[] {
  const isIndependent = process.env.SHOALMQ_DEPLOYMENT === 'independent';
  const sets =
    typeof nodes === 'number'
      ? Array(nodes).fill(set)
      : nodes.map(shape => ({ ...keysOfShape(shape), ...set }));
  const storesMax = Math.max(
    ...(typeof nodes === 'number' ? [usualShape(2)] : nodes).map(shape => shape.stores),
  );
  const hosts: ClusterHost[] = [];
  const stores: ClusterHost[] = [];
  const all = () => [...stores, ...hosts];
  if (isIndependent) backends.set(hosts, stores);
  beforeAll(async () => {
    for (const name of isIndependent ? ['x', 'y', 'z'] : [])
      stores.push(await ClusterHost.make(name, stores[0], { ...set, ...BACKEND }, env));
    for (const [at, own] of sets.entries())
      hosts.push(
        await ClusterHost.make(
          'abcdefghi'[at]!,
          all()[0],
          isIndependent ? { ...own, ...FRONTEND } : own,
          env,
          transports,
        ),
      );
    await startAll(all());
    await expectWhole(hosts);
    await expectReplicated(hosts);
    if (storesMax > 1) {
      await spreadTestSessions(all()[0]!.dataDir, storesMax);
      await expectReplicated(hosts);
    }
    await expectSessionDictionary(hosts);
  });
  stopAfterAll(all);
  return hosts;
}

/** Cuts all connections after each test. After the last test every node has to exit with 0 on SIGTERM. */
export function stopAfterAll(all: () => readonly ClusterHost[]): void {
  afterEach(context => {
    cutAllClients();
    if (IS_POSIX) for (const host of all()) host.signal('SIGCONT');
    if (context.task.result?.state !== 'fail') return;
    for (const { name, broker } of all()) console.error(`log of ${name}:\n${broker.log()}`);
  });
  afterAll(async () => {
    const exits = await Promise.all(all().map(({ broker }) => broker.stop()));
    for (const [at, { name, broker }] of all().entries()) {
      if (exits[at]!.code !== 0) console.error(`log of ${name}:\n${broker.log()}`);
      broker.removeFiles();
    }
    expect(exits).toEqual(all().map(() => STOPPED));
  });
}
