/** A node of a cluster as a process of its own on the loopback, asked through its administration port. */
import { afterAll, afterEach, beforeAll, expect } from 'vitest';
import type { Finding } from '../../src/admin/finding.js';
import { type AdminPort, askAdmin, findAdmin } from '../../src/admin/io/client.js';
import type { MembersReport } from '../../src/admin/members.js';
import { loadConfig } from '../../src/config/config.js';
import { COMMAND, RunningCommand } from '../cli/command.js';
import { Broker, freePort, runCli, type Settings } from './broker.js';
import { cutAllClients, sleep } from './client/client.js';

const LOOK_MS = 50;
/** For news to reach all nodes. */
export const NEWS_MS = 10_000;
/** For nodes of former releases to find a seed that was away. */
export const SEED_MS = 60_000;

type Environment = Readonly<Record<string, string>>;

export class ClusterHost {
  readonly name: string;
  readonly address: string;
  readonly clusterPort: number;
  readonly broker: Broker;

  private constructor(name: string, port: number, seeds: string, set: Settings, env: Environment) {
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
        'threads.mqtt': 1,
        ...set,
      },
      env,
    });
  }

  /** Not started. The first one is its own seed; all name it by its name, not its address. */
  static async make(
    name: string,
    seed: ClusterHost | undefined,
    set: Settings,
    env: Environment = {},
  ): Promise<ClusterHost> {
    const port = await freePort();
    const seedPort = seed === undefined ? port : seed.clusterPort;
    return new ClusterHost(name, port, `localhost:${seedPort}`, set, env);
  }

  private get dataDir(): string {
    return String(this.broker.settings()['node.dataDir']);
  }

  get port(): AdminPort {
    return findAdmin(loadConfig({ set: [`node.dataDir=${this.dataDir}`], env: {} }), {});
  }

  members(): Promise<MembersReport> {
    return askAdmin(this.port, 'GET', '/cluster/members');
  }

  async findings(): Promise<Finding[]> {
    return (await askAdmin<{ findings: Finding[] }>(this.port, 'GET', '/cluster/doctor')).findings;
  }

  /** `shoalmq cluster …` as an operator types it. */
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

  /** `shoalmq cluster members --watch`, to be ended by `stop`. */
  watch(): RunningCommand {
    const set = `node.dataDir=${this.dataDir}`;
    return new RunningCommand(
      process.execPath,
      [COMMAND, 'cluster', 'members', '--watch', '--set', set],
      '.',
    );
  }

  private run(...args: string[]) {
    return runCli([...args, '--set', `node.dataDir=${this.dataDir}`]);
  }
}

/**
 * With `SHOALMQ_DEPLOYMENT=independent` the nodes that a suite speaks to serve clients alone, and three others keep what is
 * stored.
 */
const isIndependent = process.env.SHOALMQ_DEPLOYMENT === 'independent';
const FRONT = { 'services.inbox.enabled': false, 'services.retain.enabled': false };
const KEEPER = { 'services.mqtt.enabled': false };
const keepers: ClusterHost[] = [];

/** Of the nodes that a suite speaks to, and those beside them, the ones that keep what is stored. */
export function keepersOf(hosts: readonly ClusterHost[]): readonly ClusterHost[] {
  return isIndependent ? keepers : hosts;
}

/** Looks until it holds; the last failure counts when it does not within `withinMs`. */
export async function eventually(withinMs: number, look: () => Promise<void>): Promise<void> {
  const deadlineMs = performance.now() + withinMs;
  for (;;) {
    try {
      return await look();
    } catch (error) {
      if (performance.now() > deadlineMs) throw error;
      await sleep(LOOK_MS);
    }
  }
}

/** Each of `hosts` sees all of them alive, nobody else, and is sure that they see the same. */
export async function expectWhole(hosts: readonly ClusterHost[], withinMs: number): Promise<void> {
  const names = [...hosts, ...keepers].map(({ name }) => name).sort();
  await eventually(withinMs, async () => {
    const reports = await Promise.all(hosts.map(host => host.members()));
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

/**
 * Three nodes that see each other, for the tests of the surrounding file. After each test all connections are cut; after the
 * last each node has to exit with 0 on SIGTERM.
 */
export function useCluster(set: Settings = {}): readonly ClusterHost[] {
  const hosts: ClusterHost[] = [];
  const all = () => [...keepers, ...hosts];
  const more = isIndependent ? FRONT : {};
  beforeAll(async () => {
    for (const name of isIndependent ? ['x', 'y', 'z'] : [])
      keepers.push(await ClusterHost.make(name, keepers[0], { ...set, ...KEEPER }));
    for (const name of ['a', 'b', 'c'])
      hosts.push(await ClusterHost.make(name, all()[0], { ...set, ...more }));
    await Promise.all(all().map(({ broker }) => broker.start()));
    await expectWhole(hosts, NEWS_MS);
  });
  endAfterAll(all);
  return hosts;
}

/** After each test all connections are cut; after the last each node has to exit with 0 on SIGTERM. */
export function endAfterAll(all: () => readonly ClusterHost[]): void {
  afterEach(context => {
    cutAllClients();
    if (context.task.result?.state !== 'fail') return;
    for (const { name, broker } of all()) console.error(`log of ${name}:\n${broker.log()}`);
  });
  afterAll(async () => {
    const exits = await Promise.all(all().map(({ broker }) => broker.stop()));
    for (const [at, { name, broker }] of all().entries()) {
      if (exits[at]!.code !== 0) console.error(`log of ${name}:\n${broker.log()}`);
      broker.removeFiles();
    }
    expect(exits).toEqual(all().map(() => ({ code: 0, signal: null })));
  });
}

/** Its process is killed: each of `hosts` names just `names` by `look`, before `withinMs` have passed. */
export async function expectKilled(
  victim: ClusterHost,
  withinMs: number,
  hosts: readonly ClusterHost[],
  look: (host: ClusterHost) => Promise<readonly string[]>,
  names: readonly string[],
): Promise<void> {
  await victim.broker.kill9();
  const diedMs = performance.now();
  await eventually(2 * withinMs, async () => {
    for (const host of hosts) expect(await look(host), `seen by ${host.name}`).toEqual(names);
  });
  expect(performance.now() - diedMs).toBeLessThan(withinMs);
}
