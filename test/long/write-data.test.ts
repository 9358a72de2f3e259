/**
 * Writes a data directory with everything in cluster/stored/contents.ts, and reads it back after a restart.
 *
 * With E2E_STORE=NAME it instead saves the directory as test/data/storage/NAME.tar.gz, and a backup as NAME.backup.gz.
 * NAME-stopped.tar.gz gets the contents of cluster/stored/stopped-node.ts.
 * Use the build of the release whose format is to be kept:
 *
 *   SHOALMQ_CLI=../release/dist/cli.js E2E_STORE=NAME npx vitest run --config test/vitest.config.ts write-data
 *
 * For measurements, E2E_STORE_MANY=N adds N sessions and 5 N retained messages, and leaves the directory at the path NAME.
 *
 * After a release that has raised STORAGE_VERSION (kv/io/data-dir.ts) or RANGE_VERSION, save its directory, and add the
 * name to the lists in cluster/old-data.test.ts and long/backup.test.ts.
 */
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'vitest';
import {
  expectEntries,
  expectStored,
  SHORT_EXPIRY_MS,
  store,
  storeEntries,
} from '../cluster/stored/contents.js';
import { pack, packBackup, settings } from '../cluster/stored/data.js';
import { addMany } from '../cluster/stored/many.js';
import { expectAfterStop, STOPPED_SET, storeBeforeStop } from '../cluster/stored/stopped-node.js';
import { Broker, runCli, useBrokers } from '../e2e/broker.js';
import { sleep } from '../e2e/client/client.js';
import { ClusterHost } from '../e2e/cluster-host.js';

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
  if ((await runCli(['kv', '--help'])).stdout.includes('kv put')) await storeEntries(host.dataDir, name);
  await sleep(SHORT_EXPIRY_MS);
  if (NAME !== undefined && MANY === 0) await packBackup(host.dataDir, NAME);
  await broker.stop();
  if (NAME === undefined) {
    await broker.launch();
    await expectStored(broker, name, 0);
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
