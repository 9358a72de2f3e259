/**
 * Writes a data directory with everything in cluster/stored/contents.ts, and reads it back after a restart.
 *
 * With E2E_STORE=NAME it instead saves the directory as test/data/storage/NAME.tar.gz, and a backup as NAME.backup.gz.
 * Further files get the contents that the other modules of cluster/stored list: NAME-stopped, NAME-write-back, NAME-archive,
 * NAME-events and NAME-cluster.
 * Use the build of the release whose format is to be kept:
 *
 *   SHOALMQ_CLI=../release/dist/cli.js E2E_STORE=NAME npx vitest run --config test/vitest.config.ts write-data
 *
 * For measurements, E2E_STORE_MANY=N adds N sessions and 5 N retained messages, and leaves the directory at the path NAME.
 *
 * After a release, save its directories, and add its name to the lists in cluster/old-data.test.ts and long/backups/backup.test.ts.
 */
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import {
  ARCHIVE_SET,
  EVENTS_SET,
  expectArchive,
  expectEvents,
  storeArchive,
  storeEvents,
} from '../../support/cluster/stored/archive.js';
import {
  expectEntries,
  expectStored,
  SHORT_EXPIRY_MS,
  store,
  storeEntries,
} from '../../support/cluster/stored/contents.js';
import { pack, packBackup, settings } from '../../support/cluster/stored/data.js';
import { expectFleet, storeFleet } from '../../support/cluster/stored/fleet.js';
import {
  expectFlow,
  killUnderLoad,
  makeHosts,
  packCluster,
} from '../../support/cluster/stored/killed-cluster.js';
import { addMany } from '../../support/cluster/stored/many.js';
import { expectAfterStop, STOPPED_SET, storeBeforeStop } from '../../support/cluster/stored/stopped-node.js';
import {
  expectLastStates,
  isWithinWriteBack,
  storeFirstStates,
  storeSecondStates,
  WRITE_BACK_SET,
} from '../../support/cluster/stored/write-back.js';
import { Broker, runCli, useBrokers } from '../../support/e2e/broker.js';
import { sleep } from '../../support/e2e/client/client.js';
import { ClusterHost, expectReplicated, expectWhole, startAll } from '../../support/e2e/cluster-host.js';
import { until } from '../../support/e2e/deadline.js';

const NAME = process.env.E2E_STORE;
const MANY = Number(process.env.E2E_STORE_MANY ?? 0);
const SET = await settings();

const brokers = useBrokers();

it('writes a data directory', async () => {
  const name = NAME ?? 'current';
  // The node forms a cluster of one, because a node without a cluster has no map.
  const host = await ClusterHost.make('writer', undefined, SET);
  const { broker } = host;
  brokers.push(broker);
  await broker.start();
  await store(broker, name);
  await storeFleet(broker);
  if ((await runCli(['kv', '--help'])).stdout.includes('kv put')) await storeEntries(host.dataDir, name);
  await sleep(SHORT_EXPIRY_MS);
  if (NAME !== undefined && MANY === 0) await packBackup(host.dataDir, NAME);
  await broker.stop();
  if (NAME === undefined) {
    await broker.launch();
    await expectStored(broker, name, 0);
    await expectFleet(broker);
    await expectEntries(host.dataDir, name);
  } else if (MANY === 0) pack(host.dataDir, NAME);
  else {
    await addMany(host.dataDir, MANY, 5 * MANY);
    cpSync(host.dataDir, NAME, { recursive: true });
  }
});

if (MANY === 0)
  it('writes the directory of a lone node that was stopped with its clients', async () => {
    const broker = new Broker({ set: STOPPED_SET });
    brokers.push(broker);
    await broker.start();
    await storeBeforeStop(broker);
    await broker.stop();
    if (NAME !== undefined) pack(join(broker.dataDir, 'data'), `${NAME}-stopped`);
    await broker.launch();
    await expectAfterStop(broker);
  });

if (MANY === 0)
  it('writes the directory of a lone node that was killed during a write-back', async () => {
    const name = `${NAME ?? 'current'}-write-back`;
    const broker = new Broker({ set: { ...SET, ...WRITE_BACK_SET } });
    brokers.push(broker);
    await broker.start();
    await storeFirstStates(broker);
    // The stop puts the first states into the data file.
    await broker.restart();
    await storeSecondStates(broker);
    await store(broker, name);
    const dataDir = join(broker.dataDir, 'data');
    // A quiet store spreads its write-back over several seconds. The node is paused while the test reads its data file.
    await until('the write-back is under way', async () => {
      broker.process!.kill('SIGSTOP');
      if (await isWithinWriteBack(dataDir)) return true;
      broker.process!.kill('SIGCONT');
      await sleep(500);
      return false;
    });
    await broker.kill9();
    expect(await isWithinWriteBack(dataDir)).toBe(true);
    if (NAME !== undefined) pack(dataDir, name);
    await broker.launch();
    await expectLastStates(broker);
    await expectStored(broker, name, 0);
  });

if (MANY === 0)
  it('writes the archive of a standalone node that was killed', async () => {
    const broker = new Broker({ set: ARCHIVE_SET });
    brokers.push(broker);
    await storeArchive(broker);
    if (NAME !== undefined) pack(join(broker.dataDir, 'data'), `${NAME}-archive`);
    await broker.launch();
    await expectArchive(broker);
  });

if (MANY === 0)
  it('writes the recorded events of a standalone node', async () => {
    const broker = new Broker({ set: EVENTS_SET });
    brokers.push(broker);
    await storeEvents(broker);
    if (NAME !== undefined) pack(join(broker.dataDir, 'data'), `${NAME}-events`);
    await broker.launch();
    await expectEvents(broker);
  });

if (MANY === 0)
  it('writes the directories of a cluster that was killed under load', async () => {
    const name = `${NAME ?? 'current'}-cluster`;
    const hosts = await makeHosts(SET);
    brokers.push(...hosts.map(({ broker }) => broker));
    await startAll(hosts);
    await expectWhole(hosts);
    await expectReplicated(hosts);
    await store(brokers[0], name);
    await storeFleet(brokers[0]);
    await storeEntries(hosts[0].dataDir, name);
    await sleep(SHORT_EXPIRY_MS);
    const acknowledged = await killUnderLoad(brokers);
    if (NAME !== undefined) return packCluster(hosts, name, acknowledged);
    await Promise.all(brokers.map(broker => broker.launch()));
    await expectFlow(brokers[2], acknowledged);
  });
