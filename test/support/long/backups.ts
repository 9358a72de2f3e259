/** Helpers for the suites about backups and imports. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, onTestFinished } from 'vitest';
import { settings, unpack } from '../cluster/stored/data.js';
import { Broker, runCli, type Settings, useBrokers } from '../e2e/broker.js';
import { ClusterHost, expectWhole, startAll } from '../e2e/cluster-host.js';

const SET: Settings = { ...(await settings()), 'admin.enabled': true, 'admin.port': 0, 'threads.mqtt': 1 };

const brokers = useBrokers();

/** Returns a new folder that is removed when the current test ends. */
export function scratchFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), 'shoalmq-backup-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  return folder;
}

/** Starts a node without a cluster. `prepare` is the name of an archive in test/data/storage, or fills the directory. */
export async function openAlone(
  prepare?: string | ((dataDir: string) => void),
  more: Settings = {},
): Promise<Broker> {
  const broker = new Broker({ set: { ...SET, ...more } });
  if (typeof prepare === 'string') broker.prepare = dataDir => unpack(prepare, dataDir);
  else if (prepare !== undefined) broker.prepare = prepare;
  brokers.push(broker);
  await broker.start();
  return broker;
}

/** Starts a cluster with one node for each element of `archives`. A node starts empty if its element is undefined. */
export async function openCluster(archives: readonly (string | undefined)[]): Promise<ClusterHost[]> {
  const hosts: ClusterHost[] = [];
  for (const [at, archive] of archives.entries()) {
    const host = await ClusterHost.make(`node-${at}`, hosts[0], SET);
    if (archive !== undefined) host.broker.prepare = dataDir => unpack(archive, dataDir);
    hosts.push(host);
    brokers.push(host.broker);
  }
  await startAll(hosts);
  await expectWhole(hosts);
  return hosts;
}

export const dataOf = (broker: Broker) => join(broker.dataDir, 'data');

/** Runs a command on the node's machine, expects it to succeed, and returns its standard output. */
export async function run(broker: Broker, ...args: string[]): Promise<string> {
  const { code, stdout, stderr } = await runCli([...args, '--set', `node.dataDir=${dataOf(broker)}`]);
  expect(code, stderr).toBe(0);
  return stdout;
}

/** Runs a command on the node's machine, expects it to fail, and returns its standard error. */
export async function refused(broker: Broker, ...args: string[]): Promise<string> {
  const { code, stderr } = await runCli([...args, '--set', `node.dataDir=${dataOf(broker)}`]);
  expect(code).toBe(1);
  return stderr;
}
