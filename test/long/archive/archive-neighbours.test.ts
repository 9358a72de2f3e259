/** Neither a tenant's message, nor a file, nor a second node may stop the recording of the others. */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { writeUuid } from '../../../src/common/base/uuid.js';
import { LOG_BYTES_MAX } from '../../../src/integrations/archive/archive.js';
import { appendBlock } from '../../../src/integrations/archive/io/log-file.js';
import { RecordView } from '../../../src/integrations/archive/record.js';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker, type Settings, useBrokers } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { ClusterHost, expectWhole, startAll } from '../../support/e2e/cluster-host.js';
import { eventually } from '../../support/e2e/deadline.js';
import { commandOf, lacksCommit, PREVIOUS_RELEASE } from '../../support/long/old-releases.js';
import { randomFor } from '../../support/seed.js';
import { temporaryFolder } from '../../support/unit/integrations/archive/io/test-node.js';
import { faultsOf } from '../../support/unit/integrations/archive/ledger.js';
import {
  expectRows,
  expectTexts,
  findAll,
  publishMixed,
  recordingSince,
  SteadyPublisher,
  sorted,
} from '../../support/unit/integrations/archive/traffic.js';

const brokers = useBrokers();
const ON = { 'archive.filters': '#' };

function brokerWith(set: Settings): Broker {
  brokers.push(new Broker({ set: { 'threads.mqtt': 1, 'admin.port': 0, ...set } }));
  return brokers.at(-1)!;
}

it('a message with 200,000 user properties is recorded, searched and kept through a deletion', async () => {
  const broker = brokerWith(ON);
  await broker.start();
  const api = new ApiClient(broker);
  await recordingSince(api);
  const client = await connect(broker, { version: 5 });
  await client.publish('t', 'old', { qos: 1 });
  await expectTexts(api, 'default', ['old']);
  const beforeMs = (await findAll(api)).items[0]!.timestamp + 1;
  const properties = { userProperties: { '': Array<string>(200_000).fill('') } };
  await client.publish('t', 'new', { qos: 1, properties });
  await broker.restart();
  await api.send(`DELETE /api/v1/archive/messages?beforeMs=${beforeMs}`);
  for (const { items } of await Promise.all([1, 2, 3, 4].map(() => findAll(api))))
    expect(items.map(item => item.properties.userProperties?.length)).toEqual([200_000]);
  await broker.stop();
  expect(broker.log()).not.toContain('the archive has stopped');
});

it('a file that ends the archive thread costs only its own messages', async () => {
  const dir = temporaryFolder();
  const broker = brokerWith({ ...ON, 'archive.dir': dir });
  // No client can send this many user properties, which need more memory than the thread has.
  const view = new RecordView(Buffer.alloc(LOG_BYTES_MAX - 1000));
  const atMs = Date.now() - 60_000;
  writeUuid(view.words, 0, atMs, 1, 1);
  view.clientStart =
    view.userStart =
    view.propertiesStart =
      view.topicStart + view.bytes.write('t', view.topicStart);
  view.payloadStart = view.end = view.propertiesStart + 5 * 1_650_000;
  view.bytes.fill(Buffer.of(0x26, 0, 0, 0, 0), view.propertiesStart, view.end);
  view.writeHead();
  mkdirSync(join(dir, 'noisy'));
  appendBlock(join(dir, `noisy/_${atMs}-0a0b0c0d.log`), 0, view.bytes.subarray(0, view.end));
  await broker.start();
  const api = new ApiClient(broker);
  const fromMs = await recordingSince(api);
  const publisher = new SteadyPublisher([broker]);
  await publisher.more(20);
  await api.send('PUT /api/v1/archive?tenant=noisy', { filters: ['#'] });
  while (broker.log().split('0a0b0c0d.log').length <= 2) await publisher.more(20);
  await eventually(async () => {
    const { body } = await api.send('GET /api/v1/archive?tenant=noisy');
    expect(body.items[0].nodes).toMatchObject([{ files: 1, problem: expect.stringContaining('damaged') }]);
  });
  const found = await publisher.finish(api);
  const always = { fromMs: 0, toMs: Number.POSITIVE_INFINITY };
  expect(faultsOf(publisher.ledger, found, always)).toEqual([]);
  await eventually(async () => expect((await findAll(api, { fromMs })).gaps).toEqual([]));
  expect((await findAll(api, { tenant: 'noisy' })).gaps).toContainEqual(
    expect.objectContaining({ reason: 'damaged' }),
  );
});

it('a second node with the same directory records nothing and does not start again, until the first has ended', async () => {
  const shared = { 'archive.dir': temporaryFolder() };
  const [first, second] = [brokerWith(shared), brokerWith(shared)];
  await Promise.all([first.start(), second.start()]);
  const [api, other] = [new ApiClient(first), new ApiClient(second)];
  await api.send('PUT /api/v1/archive', { filters: ['#'] });
  await recordingSince(api);
  await api.send('POST /api/v1/publish', { topic: 't', payload: 'own', qos: 1 });
  await other.send('PUT /api/v1/archive', { filters: ['#'] });
  await eventually(async () => expect((await other.run('status')).stdout).toContain('its own archive.dir'));
  await first.restart();
  await second.stop();
  await expect(second.launch()).rejects.toThrow('SHOAL_DATA_DIR_LOCKED');
  await expectTexts(api, 'default', ['own']);
  await first.kill9();
  await second.launch();
  await expectTexts(other, 'default', ['own']);
});

it.skipIf(lacksCommit(PREVIOUS_RELEASE))(
  "nodes of this and the previous release read each other's pages",
  async () => {
    const set = { ...ON, 'threads.mqtt': 1 };
    const old = await ClusterHost.make('a', undefined, set);
    const hosts = [old, await ClusterHost.make('b', old, set)];
    old.broker.cli = commandOf(PREVIOUS_RELEASE);
    brokers.push(...hosts.map(({ broker }) => broker));
    await startAll(hosts);
    await expectWhole(hosts);
    const api = new ApiClient(hosts[1]!.broker);
    const fromMs = await recordingSince(api, 2);
    const rows = await publishMixed(
      hosts.map(({ broker }) => broker),
      randomFor('archives of two releases'),
    );
    await expectRows(api, rows, fromMs);
    expect(sorted((await findAll(new ApiClient(old.broker))).items)).toEqual(sorted(rows));
  },
);
