/** Neither a tenant's message, nor a file, nor a second node may stop the recording of the others. */
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { LOG_BYTES_MAX } from '../../src/archive/archive.js';
import { appendBlock } from '../../src/archive/io/log-file.js';
import { RecordView } from '../../src/archive/record.js';
import { writeUuid } from '../../src/base/uuid.js';
import { temporaryFolder } from '../archive/io/test-node.js';
import { faultsOf } from '../archive/ledger.js';
import { findAll, recordingSince, SteadyPublisher } from '../archive/traffic.js';
import { ApiClient } from '../e2e/api-client.js';
import { Broker, type Settings, useBrokers } from '../e2e/broker.js';
import { eventually } from '../e2e/deadline.js';

const brokers = useBrokers();
const ON = { 'archive.filters': '#' };

function brokerWith(set: Settings): Broker {
  brokers.push(new Broker({ set: { 'threads.mqtt': 1, 'admin.port': 0, ...set } }));
  return brokers.at(-1)!;
}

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
  await recordingSince(api);
  const publisher = new SteadyPublisher([broker]);
  await publisher.more(20);
  await api.send('PUT /api/v1/archive?tenant=noisy', { filters: ['#'] });
  while (broker.log().split('0a0b0c0d.log').length <= 2) await publisher.more(20);
  await eventually(async () => {
    const { body } = await api.send('GET /api/v1/archive?tenant=noisy');
    expect(body.items[0].nodes).toMatchObject([{ files: 0, problem: expect.stringContaining('damaged') }]);
  });
  const found = await publisher.finish(api);
  const always = { fromMs: 0, toMs: Number.POSITIVE_INFINITY };
  expect(faultsOf(publisher.ledger, found, always)).toEqual([]);
  expect((await findAll(api, { tenant: 'noisy' })).gaps).toContainEqual(
    expect.objectContaining({ reason: 'damaged' }),
  );
});
