/** The nodes of a cluster on small, equal disks, and the steps that the manual gives their operator. */
import { mkdirSync, readdirSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFailed, onTestFinished } from 'vitest';
import type { Settings } from '../../e2e/broker.js';
import { cutAllClients, sleep } from '../../e2e/client/client.js';
import type { Transport } from '../../e2e/client/wire.js';
import { ClusterHost, expectReplicated, startAll } from '../../e2e/cluster-host.js';
import { DEADLINE_MS, eventually } from '../../e2e/deadline.js';
import { lacks } from '../../requirements.js';
import { SmallDisk } from '../netns/small-disk.js';
import { rangesOf } from '../spread.js';

export interface SiteOptions {
  readonly diskMib: number;
  readonly set: Settings;
  /** The command of an earlier release. */
  readonly cli?: string;
  readonly transports?: readonly Transport[];
}

/** A disk that was empty holds a part of a copy or of a restore once this share of it is used. */
const PARTLY_FILLED_SHARE = 0.25;
const DISK_POLL_MS = 5;

export const lacksRoot = () =>
  lacks(process.getuid?.() === 0 ? undefined : 'only root can mount a small disk');

/** Runs a command, which must exit with 0. */
export async function succeed(host: ClusterHost, ...args: string[]): Promise<void> {
  const { code, stdout, stderr } = await host.run(...args);
  expect(code, `shoalmq ${args.join(' ')}: ${stdout}${stderr}`).toBe(0);
}

export class Site {
  private readonly options: SiteOptions;
  private readonly disks = new Map<ClusterHost, SmallDisk>();

  /** The nodes and their disks are removed when the current test ends. */
  constructor(options: SiteOptions) {
    this.options = options;
    onTestFailed(() => {
      for (const { name, broker } of this.hosts) console.error(`log of ${name}:\n${broker.log()}`);
    });
    onTestFinished(async () => {
      cutAllClients();
      for (const [{ broker }, disk] of this.disks) {
        await broker.kill9();
        broker.removeFiles();
        disk.close();
      }
    });
  }

  get hosts(): ClusterHost[] {
    return [...this.disks.keys()];
  }

  get running(): ClusterHost[] {
    return this.hosts.filter(({ broker }) => broker.process !== undefined);
  }

  async start(): Promise<[ClusterHost, ClusterHost, ClusterHost]> {
    const [a, b, c] = [await this.add('a'), await this.add('b'), await this.add('c')];
    await startAll(this.hosts);
    await expectReplicated(this.hosts);
    return [a, b, c];
  }

  /** Returns a node that is not started yet. Each node is a seed of all others. */
  async add(name: string): Promise<ClusterHost> {
    const { diskMib, set, cli, transports } = this.options;
    const settings = { 'threads.mqtt': 1, 'threads.apply': 1, ...set };
    const host = await ClusterHost.make(name, undefined, settings, {}, transports);
    const disk = new SmallDisk(diskMib);
    mkdirSync(disk.path, { mode: 0o700 });
    host.broker.prepare = dataDir => symlinkSync(disk.path, dataDir);
    if (cli !== undefined) host.broker.cli = cli;
    this.disks.set(host, disk);
    const seeds = this.hosts.map(({ address }) => address).join();
    for (const { broker } of this.hosts) broker.changed = { 'cluster.seeds': seeds };
    return host;
  }

  usedShareOf(host: ClusterHost): number {
    return this.disks.get(host)!.usedShare;
  }

  /** Kills a node, and leaves it with an empty disk. */
  async loseDisk({ broker, dataDir }: ClusterHost): Promise<void> {
    await broker.kill9();
    for (const name of readdirSync(dataDir)) rmSync(join(dataDir, name), { recursive: true });
  }

  /** Chooses the moment of a fault. It polls fast, because these disks fill within a second. */
  async untilPartlyFilled(host: ClusterHost): Promise<void> {
    const endMs = performance.now() + DEADLINE_MS;
    while (this.usedShareOf(host) < PARTLY_FILLED_SHARE) {
      if (performance.now() > endMs) throw new Error(`${host.name} receives no data`);
      await sleep(DISK_POLL_MS);
    }
  }

  /** Returns the node that leads the sessions, and thus sends their copies. */
  leader(): Promise<ClusterHost> {
    return eventually(async () => {
      const [range] = await rangesOf(this.running[0]!);
      const host = this.running.find(({ name }) => range?.leader?.name === `apply-0@${name}`);
      expect(host, 'the leader of the sessions').toBeDefined();
      return host!;
    });
  }
}
