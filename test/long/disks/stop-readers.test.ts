/** Every reader of a data directory takes over what a stop has left. */
import { renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { Broker, runCli, type Settings, useBrokers } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { until } from '../../support/e2e/deadline.js';
import { connectFleet, hasStopRecord, slowStop, TOPICS } from '../../support/e2e/stop-fleet.js';
import { commandOf, lacksCommit, PREVIOUS_RELEASE } from '../../support/long/old-releases.js';

const brokers = useBrokers();
const dirOf = (broker: Broker) => join(broker.dataDir, 'data');
const command = (broker: Broker, ...words: string[]) =>
  runCli([...words, '--set', `node.dataDir=${dirOf(broker)}`]);

async function start(release?: string, set: Settings = {}): Promise<Broker> {
  const broker = new Broker({ set: { 'threads.mqtt': 1, 'admin.port': 0, ...set } });
  brokers.push(broker);
  if (release !== undefined) broker.cli = commandOf(release);
  await broker.start();
  return broker;
}

async function readerOf(broker: Broker) {
  const reader = await connect(broker, { version: 5 });
  await reader.subscribe('state/#');
  return reader;
}

it('a late will of a stop does not replace what another client has retained since', async () => {
  const broker = await start(undefined, slowStop());
  const [record, aside] = [join(dirOf(broker), 'stop'), join(broker.dataDir, 'aside')];
  await connectFleet(broker);
  await broker.stop();
  // The wills are delayed by a whole run of the node.
  renameSync(record, aside);
  await broker.launch();
  const returned = await connect(broker, { version: 5 });
  for (const topic of TOPICS) await returned.publish(topic, 'online', { qos: 1, retain: true });
  await broker.stop();
  renameSync(aside, record);
  await broker.launch();
  await until('the wills are published', () => !hasStopRecord(broker));
  expect(await (await readerOf(broker)).receiveTexts(TOPICS.length)).toEqual(TOPICS.map(() => 'online'));
});

describe.skipIf(lacksCommit(PREVIOUS_RELEASE))('the sessions that a stop has left', () => {
  it.each([undefined, PREVIOUS_RELEASE])(
    'have their wills imported and salvaged (release %s)',
    async release => {
      const old = await start(release, slowStop());
      await connectFleet(old);
      await old.stop();
      expect(hasStopRecord(old)).toBe(true);
      const file = join(old.dataDir, 'saved.backup');
      expect(await command(old, 'storage', 'salvage', file)).toMatchObject({ code: 0 });
      for (const words of [
        ['import', dirOf(old)],
        ['restore', file],
      ]) {
        const fresh = await start();
        expect(await command(fresh, ...words)).toMatchObject({ code: 0 });
        expect((await (await readerOf(fresh)).receiveTexts(TOPICS.length)).sort()).toEqual(TOPICS);
      }
      writeFileSync(join(dirOf(old), 'stop'), 'damaged');
      const loss = expect.stringContaining('the wills that the last stop has left are lost');
      expect(await command(brokers.at(-1)!, 'import', dirOf(old))).toMatchObject({ code: 1, stderr: loss });
      expect(await command(old, 'storage', 'salvage', `${file}.2`)).toMatchObject({ code: 0, stdout: loss });
    },
  );
});
