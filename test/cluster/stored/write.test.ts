/**
 * Not a test but the way to make test/data/storage/NAME.tar.gz, by the build of the release that is to write it:
 *
 *   SHOALMQ_CLI=../release/dist/cli.js E2E_STORE=NAME npx vitest run --config test/vitest.config.ts test/e2e/stored
 *
 * With E2E_STORE_MANY=N there are N sessions and 5 N retained messages more, and the directory is left at the path NAME, out
 * of the repository: for measurements.
 *
 * Once a release raises STORAGE_VERSION (src/kv/io/data-dir.ts), the last one before it is to be added so, and its name to
 * the list in old-data.test.ts. What is stored, and what is expected of it, stands in holdings.ts.
 */
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { it } from 'vitest';
import { runCli } from '../../e2e/broker.js';
import { sleep } from '../../e2e/client/client.js';
import { ClusterHost } from '../../e2e/cluster-host.js';
import { pack, settings } from './data.js';
import { store, storeEntries } from './holdings.js';
import { addMany } from './many.js';

const NAME = process.env.E2E_STORE;
const MANY = Number(process.env.E2E_STORE_MANY ?? 0);
/** What lives for a second is gone then. */
const BRIEF_MS = 3_000;

it.runIf(NAME !== undefined)('writes a data directory', async () => {
  // In a cluster of its own, since a node by itself has no map.
  const { broker } = await ClusterHost.make('former', undefined, await settings());
  await broker.start();
  const dataDir = join(broker.dataDir, 'data');
  try {
    await store(broker, NAME!);
    if ((await runCli(['kv', '--help'])).stdout.includes('kv put')) await storeEntries(dataDir, NAME!);
    await sleep(BRIEF_MS);
    await broker.stop();
    if (MANY === 0) return pack(dataDir, NAME!);
    await addMany(dataDir, MANY, 5 * MANY);
    cpSync(dataDir, NAME!, { recursive: true });
  } finally {
    await broker.kill9();
    broker.removeFiles();
  }
});
