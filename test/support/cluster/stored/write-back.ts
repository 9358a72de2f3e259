/**
 * Lists what a lone node stores before it is killed during a write-back, beyond contents.ts: the retained states of a fleet,
 * half of which are then replaced.
 */
import { cpSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect } from 'vitest';
import { DataFile } from '../../../../src/storage/kv/io/data-file.js';
import { latin1, SERVICE } from '../../../../src/storage/kv/keys.js';
import { entriesIn, wholeService } from '../../../../src/storage/kv/kv.js';
import type { Broker } from '../../e2e/broker.js';
import { connect } from '../../e2e/client/client.js';

export const WRITE_BACK_SET = { 'threads.mqtt': 1, 'threads.apply': 1, 'admin.port': 0 } as const;

const DEVICES = Array.from({ length: 1600 }, (_, at) => at);
/** These devices report a second time. Their keys are no neighbours, and they report in the reverse order of the keys. */
const REPORTING = DEVICES.filter(device => device % 2 === 0).reverse();

const topicOf = (device: number) => `fleet/${String(device).padStart(4, '0')}/state`;
const FIRST_STATE = 'first state'.padEnd(1500);
const secondStateOf = (device: number) => `second state of ${device}.`.padEnd(1500);
const lastStateOf = (device: number) => (device % 2 === 0 ? secondStateOf(device) : FIRST_STATE);

async function report(broker: Broker, devices: number[], stateOf: (device: number) => string): Promise<void> {
  const client = await connect(broker, { version: 5 });
  for (const device of devices)
    await client.publish(topicOf(device), stateOf(device), { qos: 1, retain: true });
  await client.disconnect();
}

export const storeFirstStates = (broker: Broker) => report(broker, DEVICES, () => FIRST_STATE);
export const storeSecondStates = (broker: Broker) => report(broker, REPORTING, secondStateOf);

/**
 * Returns true if the data file in `dataDir`, without its redo log, has the state that was published last, and lacks an earlier
 * one. A commit takes all changes up to its time, so only an unfinished write-back, which goes by key, leaves such a file.
 */
export async function isWithinWriteBack(dataDir: string): Promise<boolean> {
  // A paused node may hold the lock of the original.
  const copy = mkdtempSync(join(tmpdir(), 'shoalmq-data-file-'));
  cpSync(join(dataDir, 'ranges/data.mdb'), join(copy, 'data.mdb'));
  const file = new DataFile(copy, true);
  const values = entriesIn(file, wholeService(SERVICE.RETAINED)).map(([, value]) => latin1(value));
  await file.close();
  rmSync(copy, { recursive: true });
  const written = values.filter(value => value.includes('second state of '));
  return written.length < REPORTING.length && written.some(value => value.includes(secondStateOf(0)));
}

export async function expectLastStates(broker: Broker): Promise<void> {
  const reader = await connect(broker, { version: 5 });
  await reader.subscribe('fleet/+/state', { qos: 1 });
  expect((await reader.receiveTexts(DEVICES.length)).sort()).toEqual(DEVICES.map(lastStateOf).sort());
  await reader.disconnect();
}
