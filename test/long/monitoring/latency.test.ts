/** The histograms of latency agree with the clock of a client, on a node whose disk is slow. */
import { expect, it } from 'vitest';
import { ApiClient } from '../../support/e2e/api-client.js';
import { Broker, useBrokers } from '../../support/e2e/broker.js';
import { connect } from '../../support/e2e/client/client.js';
import { SlowDisk } from '../../support/e2e/slow-disk.js';
import { scratchFolder } from '../../support/long/backups.js';
import { lacksProgram } from '../../support/requirements.js';

const brokers = useBrokers();

/** Returns the number of the bucket that has the 99th percentile. */
const bucketOf = (allMs: number[]) =>
  Math.ceil(Math.log2(allMs.toSorted((one, other) => one - other)[Math.ceil(0.99 * allMs.length) - 1]));

it.skipIf(lacksProgram('cc'))("the p99 is in the bucket of the client's, or in the next", async () => {
  const disk = new SlowDisk(scratchFolder(), 'node');
  const broker = new Broker({ set: { 'admin.port': 0 }, env: disk.env });
  brokers.push(broker);
  await broker.start();
  const subscriber = await connect(broker, { version: 5, clientId: 'backend', clean: false, expiry: 600 });
  await subscriber.subscribe('t', { qos: 1 });
  const publisher = await connect(broker, { version: 5 });
  const [acknowledgedMs, deliveredMs] = [[], []];
  for (let at = 0; at < 200; at++) {
    disk.setDelay(at % 20 === 0 ? 350 : 10);
    const sentMs = performance.now();
    const [, { messageId }] = await Promise.all([
      publisher.publish('t', 'x', { qos: 1 }).then(() => acknowledgedMs.push(performance.now() - sentMs)),
      subscriber.expect('publish').finally(() => deliveredMs.push(performance.now() - sentMs)),
    ]);
    subscriber.send({ cmd: 'puback', messageId });
  }
  const { total } = (await new ApiClient(broker).send('GET /api/v1/stats')).body;
  expect(
    Math.abs(Math.log2(total.acknowledgementLatency.p99Ms) - bucketOf(acknowledgedMs)),
  ).toBeLessThanOrEqual(1);
  expect(Math.abs(Math.log2(total.deliveryLatency.p99Ms) - bucketOf(deliveredMs))).toBeLessThanOrEqual(1);
  expect(await broker.metric('shoalmq_acknowledgement_seconds_count')).toBe(200);
  expect(await broker.metric('shoalmq_delivery_seconds_count')).toBe(200);
});
