/**
 * Lists what a standalone node has in its message archive when it is killed: a Parquet file, an open log, and the gaps of
 * an earlier crash and of a run that recorded other topics. Another archive has the events of a device.
 */
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import type { EventPage } from '../../../../src/integrations/archive/timeline.js';
import { ApiClient } from '../../e2e/api-client.js';
import type { Broker } from '../../e2e/broker.js';
import { connect } from '../../e2e/client/client.js';
import { eventually, until } from '../../e2e/deadline.js';
import { type Found, findAll, recordingSince } from '../../unit/integrations/archive/traffic.js';
import { RICH } from './contents.js';

export const ARCHIVE_SET = {
  'archive.filters': '#',
  'archive.keepDays': 3650,
  'threads.mqtt': 1,
  'threads.apply': 1,
  'admin.port': 0,
} as const;

/** This file has the answer of the release that wrote the archive. */
const answerFileOf = ({ dataDir }: Broker) => join(dataDir, 'data/archive-answer.json');

function filesOf({ dataDir }: Broker, ending: string): string[] {
  const folder = join(dataDir, 'data/archive/default');
  return readdirSync(folder).flatMap(name => (name.endsWith(ending) ? [join(folder, name)] : []));
}

/** Publishes two messages, and waits until they are in the archive. */
async function record(broker: Broker, text: string): Promise<Found> {
  const api = new ApiClient(broker);
  await recordingSince(api);
  const client = await connect(broker, { version: 5, clientId: 'größe' });
  await client.publish('plant/地', `${text}-rich`, { qos: 2, retain: true, properties: RICH });
  await client.publish('plant/plain', text, { qos: 1 });
  await client.disconnect();
  return eventually(async () => {
    const found = await findAll(api);
    expect(found.texts).toContain(text);
    return found;
  });
}

/** Leaves the node killed. */
export async function storeArchive(broker: Broker): Promise<void> {
  broker.changed = { 'archive.filters': 'plant/#', 'archive.fileSeconds': 1 };
  await broker.start();
  await record(broker, 'finished');
  await until('the log is converted', () => filesOf(broker, '.log').length === 0);
  await broker.kill9();
  broker.changed = {};
  await broker.launch();
  writeFileSync(answerFileOf(broker), JSON.stringify(await record(broker, 'open')));
  await until('the log is written', () =>
    filesOf(broker, '.log').some(file => readFileSync(file).includes('plant/plain')),
  );
  await broker.kill9();
  expect(filesOf(broker, '.parquet')).not.toEqual([]);
}

export async function expectArchive(broker: Broker): Promise<void> {
  const saved: Found = JSON.parse(readFileSync(answerFileOf(broker), 'utf8'));
  expect(saved.texts).toEqual(['finished-rich', 'finished', 'open-rich', 'open']);
  expect(saved.gaps.map(({ reason }) => reason)).toEqual(expect.arrayContaining(['other-topics', 'crash']));
  const { items, gaps } = await record(broker, 'new');
  expect(items.slice(0, -2)).toEqual(saved.items);
  // The last kill may have extended the gap of the earlier crash.
  for (const { reason, fromMs, toMs } of saved.gaps)
    expect(
      gaps.some(gap => gap.reason === reason && gap.fromMs <= fromMs && gap.toMs >= toMs),
      `the gap "${reason}" is among ${JSON.stringify(gaps)}`,
    ).toBe(true);
}

export const EVENTS_SET = {
  ...ARCHIVE_SET,
  'archive.filters': '$SYS/brokers/#',
  'events.sys': true,
  'events.deliveryTopics': 'down/#',
} as const;

async function timelineOf(broker: Broker): Promise<EventPage['items']> {
  const { status, body } = await new ApiClient(broker).send('GET /api/v1/archive/timeline?clientId=tracker');
  expect(status, JSON.stringify(body)).toBe(200);
  return body.items;
}

/** Records the events of a device that gets a command, and leaves the node stopped. */
export async function storeEvents(broker: Broker): Promise<void> {
  await broker.start();
  await recordingSince(new ApiClient(broker));
  const tracker = await connect(broker, { version: 5, clientId: 'tracker' });
  await tracker.subscribe('down/#', { qos: 1 });
  await (await connect(broker, { version: 5 })).publish('down/reboot', 'now', { qos: 1 });
  await tracker.receive();
  await tracker.disconnect();
  await eventually(async () => {
    const items = await timelineOf(broker);
    expect(JSON.stringify(items)).toMatch(/^(?=.*"connected")(?=.*"delivered")(?=.*"disconnected")/);
    writeFileSync(answerFileOf(broker), JSON.stringify(items));
  });
  await broker.stop();
}

export async function expectEvents(broker: Broker): Promise<void> {
  const saved = JSON.parse(readFileSync(answerFileOf(broker), 'utf8'));
  await eventually(async () => expect(await timelineOf(broker)).toMatchObject(saved));
}
