/**
 * Five nodes hold the sessions of one tenant in three ranges, and none holds all. The sessions are restored, counted,
 * listed, backed up, moved to another group, and imported from the stopped nodes. Each test continues the one before.
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, expect, it, onTestFinished } from 'vitest';
import { ByteReader } from '../../../src/common/base/bytes.js';
import { RECORD } from '../../../src/common/contract/state.js';
import { readBackup } from '../../../src/program/cli/state/backup-file.js';
import { readSessionExport } from '../../../src/storage/inbox/format/import-commands.js';
import type { Broker } from '../../support/e2e/broker.js';
import { connect, sleep } from '../../support/e2e/client/client.js';
import { useCluster } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { Operator } from '../../support/e2e/operator.js';
import { dataOf, openAlone, refused, run } from '../../support/long/backups.js';
import { inGroup, Reshaper, rangesOf, spreadSessions, votersOf } from '../../support/long/spread.js';
import { randomFor } from '../../support/seed.js';

const LAYOUT = { '': ['a', 'b', 'c'], h: ['c', 'd', 'e'], p: ['a', 'd', 'e'] };
const IDS = [...'adhkpz'].flatMap(letter => Array.from({ length: 10 }, (_, at) => `${letter}${at}`));

const hosts = useCluster({ 'storage.groups': '[gold]' }, {}, 5);
const folder = mkdtempSync(join(tmpdir(), 'shoalmq-spread-'));
afterAll(() => rmSync(folder, { recursive: true }));

const sessionOf = (clientId: string) => ({ version: 5, clean: false, expiry: 3600, clientId }) as const;
/** The messages that wait in every session. */
const texts: string[] = [];

async function publish(broker: Broker, text: string): Promise<void> {
  await (await connect(broker, { version: 5 })).publish('to/all', text, { qos: 1 });
  texts.push(text);
}

/** Makes a backup, and checks that it has each session once, with all its messages. */
async function expectBackup(broker: Broker, name: string): Promise<void> {
  await run(broker, 'backup', join(folder, name));
  const found: string[] = [];
  for await (const { kind, body } of readBackup(join(folder, name))) {
    if (kind !== RECORD.SESSION) continue;
    const { clientId, queue } = readSessionExport(new ByteReader(body));
    found.push(`${clientId}: ${queue.length}`);
  }
  expect(found).toEqual(IDS.map(clientId => `${clientId}: ${texts.length}`));
}

it('a restore fills all ranges, and their subscriptions count at once', async () => {
  const source = await openAlone();
  for (const clientId of IDS) {
    const client = await connect(source, sessionOf(clientId));
    await client.subscribe('to/all', { qos: 1 });
    await client.disconnect();
  }
  await publish(source, 'before the backup');
  await expectBackup(source, 'alone');
  expect(await run(source, 'cluster', 'doctor')).toContain('which is in no cluster');
  await Promise.all([spreadSessions(hosts[0], LAYOUT), spreadSessions(inGroup(hosts[0], 'gold'), LAYOUT)]);
  await run(hosts[1].broker, 'restore', join(folder, 'alone'));
  await publish(hosts[3].broker, 'after the restore');
  await expectBackup(hosts[1].broker, 'restored');
  expect(await refused(hosts[4].broker, 'restore', join(folder, 'restored'))).toContain(
    `has ${IDS.length} sessions`,
  );
});

it('each session is counted and listed once', async () => {
  const operator = new Operator(hosts[1]);
  const queuedMessages = IDS.length * texts.length;
  const sum = async (name: string, labels?: RegExp) =>
    (await Promise.all(hosts.map(({ broker }) => broker.metric(name, labels)))).reduce(
      (all, one) => all + one,
    );
  await eventually(async () => {
    expect((await operator.ask('GET /stats')).total).toMatchObject({
      offlineSessions: IDS.length,
      queuedMessages,
    });
    expect(await sum('shoalmq_sessions', /persistent_stored/)).toBe(IDS.length);
    expect(await sum('shoalmq_leader_queued_messages')).toBe(queuedMessages);
    for (const { broker } of hosts)
      expect(await broker.metric('shoalmq_queued_messages')).toBe(queuedMessages);
  });
  expect(await operator.ids({ limit: 25 })).toEqual(IDS);
  expect((await operator.all('/receivers', { topic: 'to/all' })).map(({ clientId }) => clientId)).toEqual(
    IDS,
  );
  await operator.sees('z9', { queuedMessages: texts.length, subscriptionCount: 1 });
  expect(await operator.explain('k3', 'to/all')).toMatchObject({ verdict: 'later' });
  const largest = await run(hosts[1].broker, 'clients', 'list', '--largest-queues', '--limit', '100');
  for (const clientId of IDS) expect(largest).toMatch(new RegExp(`\\b${clientId}\\b`));
});

it('a backup and the move of the tenant leave nothing out while ranges split, merge and move', async () => {
  const random = randomFor('reshapes');
  const reshapers = [hosts[0], inGroup(hosts[0], 'gold')].map(host => {
    const reshaper = new Reshaper(hosts, ['d', 'h', 'k5', 'p', 'z'], random);
    reshaper.start(
      () => host,
      () => sleep(100),
    );
    return reshaper;
  });
  const stop = () => Promise.all(reshapers.map(reshaper => reshaper.stop()));
  onTestFinished(async () => void (await stop()));
  await eventually(() => expect(reshapers[0].done.move).toBeGreaterThan(0));
  await expectBackup(hosts[2].broker, 'reshaped');
  // A move is refused while a range has no leader.
  await eventually(() => run(hosts[3].broker, 'traffic', 'place', 'default', 'gold'));
  await stop();
  await publish(hosts[4].broker, 'after the move');
  await expectBackup(hosts[1].broker, 'moved');
  await eventually(async () => {
    const { total } = await new Operator(hosts[0]).ask('GET /stats');
    expect(total).toMatchObject({ offlineSessions: IDS.length, queuedMessages: IDS.length * texts.length });
  });
});

it('the directories of the stopped nodes are imported together, and refused if a range is missing', async () => {
  const [ranges, target] = await Promise.all([
    rangesOf(hosts[0]),
    openAlone(undefined, { 'threads.apply': 2 }),
  ]);
  const lacking = hosts.filter(({ name }) => !votersOf(ranges[0]).includes(name));
  // After an orderly stop, the other nodes would take over the ranges.
  await Promise.all(hosts.map(({ broker }) => broker.kill9()));
  const dirs = (some: typeof hosts) => some.map(({ dataDir }) => dataDir);
  expect(await refused(target, 'import', ...dirs(lacking))).toMatch(
    /ranges of sessions from the first key to .* are not in/,
  );
  await run(target, 'import', ...dirs(hosts));
  await expectBackup(target, 'imported');
  await target.stop();
  const copy = await openAlone();
  await run(copy, 'import', dataOf(target));
  for (const clientId of ['a0', 'k5', 'z9'])
    expect(await (await connect(copy, sessionOf(clientId))).receiveTexts(texts.length)).toEqual(texts);
  await Promise.all(hosts.map(({ broker }) => broker.launch()));
});
