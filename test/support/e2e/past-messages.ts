/** Gives a broker retained messages of the past, through the file in which a node keeps the cluster's time. */
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { ApiClient } from './api-client.js';
import type { Broker } from './broker.js';

export const DAY_MS = 86_400_000;

/**
 * Restarts a lone node with a time that is `behindMs` behind this machine's clock. The time of stored data never goes back,
 * so a node that is to go back loses its data.
 */
export async function restartBehind(broker: Broker, behindMs: number): Promise<void> {
  await broker.stop();
  const dataDir = join(broker.dataDir, 'data');
  if (behindMs > JSON.parse(readFileSync(join(dataDir, 'time'), 'utf8')).aheadMs + DAY_MS) {
    rmSync(dataDir, { recursive: true });
    mkdirSync(dataDir);
  }
  rmSync(join(dataDir, 'clock-steps'), { force: true });
  writeFileSync(join(dataDir, 'time'), JSON.stringify({ aheadMs: behindMs, nowMs: 0 }));
  await broker.launch();
}

export async function retain(broker: Broker, topics: readonly string[], tenant = 'default'): Promise<void> {
  const messages = topics.map(topic => ({ topic, payload: 'x', qos: 1, retain: true }));
  const { body } = await new ApiClient(broker).send('POST /api/v1/publish/bulk', { messages, tenant });
  expect(body.results).toEqual(topics.map(() => 'no-subscribers'));
}
