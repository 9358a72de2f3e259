import { fileURLToPath } from 'node:url';
import { expect, it } from 'vitest';
import { defaultConfig } from '../../../../src/broker/config/config.js';
import { planWithStores } from '../../../../src/program/node/extra-stores.js';

it.each([
  ['disk', 2],
  ['memory', 0],
])('a node with three store threads and storage.kind=%s has %i extra stores', (kind, count) => {
  const config = defaultConfig();
  config.threads = { ...config.threads, apply: 3 };
  config.storage = { ...config.storage, kind };
  config.node = { ...config.node, dataDir: fileURLToPath(new URL('no-such-folder', import.meta.url)) };
  expect(planWithStores(config, [config]).extra).toHaveLength(count);
});
