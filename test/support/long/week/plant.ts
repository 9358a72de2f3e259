/** The servers of a plant: its nodes, the remote broker of its bridge, and the target of its sink. */
import { readFileSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import { expect, onTestFinished } from 'vitest';
import { Broker, freePort, get, runCli, STOPPED } from '../../e2e/broker.js';
import { eventually, until } from '../../e2e/deadline.js';
import { HttpServer } from '../../e2e/http-target.js';
import { MachineClocks } from '../../e2e/machine-clocks.js';
import type { SmallDisk } from '../../unit/integrations/archive/small-disk.js';
import { Mosquitto } from '../bridge-rig.js';

export const PASSWORD = 'correct horse';

/** These are the only settings, apart from the addresses. They are those of docs/install.md. */
const AUTH = { 'auth.login': '[{"kind":"users"}]', 'auth.rights': '[{"kind":"rules"}]' };

export class Plant {
  readonly nodes: Broker[] = [];
  readonly clocks = new MachineClocks();
  readonly cloud = new Mosquitto();
  readonly database = new HttpServer();
  private containers = 0;

  /** With `disks`, each node keeps its data on one of them. */
  async start(count: number, disks?: readonly SmallDisk[]): Promise<void> {
    onTestFinished(({ task }) => this.remove(task.result?.state === 'fail'));
    const ports = [];
    while (count > 1 && ports.length < count) ports.push(await freePort());
    const seeds = ports.map(port => `127.0.0.1:${port}`).join();
    const preload = `--require ${JSON.stringify(resolve('test/support/long/week/host-name.cjs'))}`;
    for (let at = 0; at < count; at++) {
      const cluster = count > 1 && { 'cluster.seeds': seeds, 'cluster.port': ports[at], 'rpc.port': 0 };
      const dataDir = disks && { 'node.dataDir': join(disks[at].path, 'data') };
      const env = {
        ...this.clocks.env,
        NODE_OPTIONS: `${this.clocks.env.NODE_OPTIONS} ${preload}`,
        HOST_NAME: this.nextHostName(),
      };
      this.nodes.push(
        new Broker({
          set: { ...AUTH, ...cluster, ...dataDir, 'listeners.tcp.host': '127.0.0.1', 'admin.port': 0 },
          env,
        }),
      );
    }
    this.writeCloudAcl('readwrite');
    const lines = [`acl_file ${this.cloudFile('acl')}`, `log_dest file ${this.cloudFile('log')}`];
    await this.cloud.start(undefined, [
      ...lines,
      'log_dest stderr',
      'log_type information',
      'log_type debug',
    ]);
    await this.database.start();
    await Promise.all(this.nodes.map(node => node.start()));
    await this.expectAllReady();
  }

  private nextHostName(): string {
    return `container-${++this.containers}`;
  }

  /** Runs a command, which must succeed, and returns its output. */
  async command(...args: string[]): Promise<string> {
    const { code, stdout, stderr } = await this.attempt(args);
    expect(code, `shoalmq ${args.join(' ')}\n${stdout}${stderr}`).toBe(0);
    return stdout;
  }

  private attempt(args: string[]) {
    return runCli([...args, '--set', `node.dataDir=${this.nodes[0].settings()['node.dataDir']}`]);
  }

  async addUsers(names: string[]): Promise<void> {
    const file = join(this.nodes[0].dataDir, 'users.csv');
    writeFileSync(file, ['username,password', ...names.map(name => `${name},${PASSWORD}`), ''].join('\n'));
    await this.command('users', 'import', file, '--hash', 'plain');
  }

  async expectAllReady(): Promise<void> {
    for (const node of this.nodes)
      await eventually(async () =>
        expect(await get(node.metricsPort, '/readyz?strict=1')).toMatchObject({ status: 200 }),
      );
  }

  /**
   * A node forgets its counts when it ends, so this precedes every stop. `no_receiver` is left out, because it counts the
   * broker's own announcements, to which nobody subscribes. The receivers' lists show a reading that found no subscription.
   */
  async expectNoDrops(nodes = this.nodes): Promise<void> {
    for (const node of nodes) {
      const { body } = await get(node.metricsPort, '/metrics');
      expect(body).toContain('shoalmq_drops_total');
      expect(
        body.match(/^shoalmq_drops_total\{reason="(?!no_receiver).*\} [1-9].*$/gm) ?? [],
        'counted drops',
      ).toEqual([]);
    }
  }

  /** Returns the sum of a metric over all nodes. */
  async metric(name: string, labels?: RegExp): Promise<number> {
    const values = await Promise.all(this.nodes.map(node => node.metric(`shoalmq_${name}`, labels)));
    return values.reduce((sum, value) => sum + value);
  }

  /** Moves the clocks of all nodes. They serve nobody meanwhile, as if the machines were suspended. */
  async pass(hours: number): Promise<void> {
    this.clocks.advance(hours * 3_600_000);
    await this.expectAllReady();
  }

  /** Lets the first eight days of that time pass in service, so that the sessions which stay offline are abandoned. */
  async passInService(hours: number): Promise<void> {
    await this.clocks.serve(8 * 24 * 3_600_000, this.nodes);
    await this.pass(hours - 8 * 24);
  }

  /** Kills all nodes. The first one returns `hours` later, and is alone while `alone` runs. */
  async cutPower(hours: number, alone: () => Promise<void>): Promise<void> {
    await this.expectNoDrops();
    await Promise.all(this.nodes.map(node => node.kill9()));
    this.clocks.advance(hours * 3_600_000);
    const [first, ...others] = this.nodes;
    first.probe = '/healthz';
    await first.launch();
    first.probe = '/readyz';
    await alone();
    await Promise.all(others.map(node => node.launch()));
    await this.expectAllReady();
  }

  /** Stops all nodes, and starts them again `hours` later. `meanwhile` runs while they are off. */
  async switchOff(hours: number, meanwhile: () => Promise<unknown>): Promise<void> {
    await this.expectNoDrops();
    await Promise.all(this.nodes.map(node => node.stop()));
    await meanwhile();
    this.clocks.advance(hours * 3_600_000);
    await Promise.all(this.nodes.map(node => node.launch()));
    await this.expectAllReady();
  }

  /** Gives each node in turn a new host name, and the same data directory. `meanwhile` runs while it is down. */
  async replaceContainers(meanwhile: () => Promise<void>): Promise<void> {
    for (const node of this.nodes) {
      await this.expectNoDrops([node]);
      expect(await node.stop()).toEqual(STOPPED);
      await meanwhile();
      Object.assign(node.options.env, { HOST_NAME: this.nextHostName() });
      await node.launch();
      await this.expectAllReady();
    }
  }

  /** The remote broker refuses the bridge's messages while `meanwhile` runs, and at least until it has refused one. */
  async withWrongCloudAcl(meanwhile: () => Promise<void>): Promise<void> {
    this.writeCloudAcl('read');
    await this.cloud.restart();
    await meanwhile();
    await until('the remote broker has refused a message', () =>
      readFileSync(this.cloudFile('log'), 'utf8').includes('Denied PUBLISH'),
    );
    this.writeCloudAcl('readwrite');
    await this.cloud.restart();
  }

  private writeCloudAcl(right: string): void {
    writeFileSync(this.cloudFile('acl'), `pattern ${right} devices/+/up\npattern readwrite devices/+/down\n`);
  }

  private cloudFile(name: string): string {
    return join(this.cloud.directory, name);
  }

  private async remove(hasFailed: boolean): Promise<void> {
    for (const [at, node] of this.nodes.entries()) {
      await node.kill9();
      if (hasFailed) console.error(`log of node ${at + 1}:\n${node.log()}`);
      node.removeFiles();
    }
    await this.database.remove();
    await this.cloud.remove();
    this.clocks.close();
  }
}
