/** The part of a push which says that the last messages of a queue will not come. */
import { expect, it } from 'vitest';
import { ByteReader } from '../../../../../src/common/base/bytes.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { BatchReader, BatchWriter, RUN_BYTES } from '../../../../../src/common/contract/inbox-push.js';
import { GatewayCluster } from '../../../../support/unit/storage/inbox/gateway-cluster.js';
import { insertRequest, pull } from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { message } from '../../../../support/unit/storage/kv/store-harness.js';

it('a gateway without replicas passes it on after the deliveries, and later messages follow', () => {
  const cluster = new GatewayCluster();
  const { gateway } = cluster;
  const attachment = cluster.connect('device', 't', 0);
  for (const expirySeconds of [-1, 1, 1]) {
    const expiring = message('t', 'x', { expirySeconds, publishedAtMs: gateway.nowMs });
    cluster.call(OP.INBOX_INSERT, insertRequest(expiring));
  }
  cluster.pass(2000);
  const parts = () => {
    cluster.pass(500);
    const [batch, found] = [new BatchReader(), [] as string[]];
    for (const { body } of gateway.take(OP.INBOX_BATCH)) {
      batch.over(new ByteReader(body));
      while (batch.nextConnection()) {
        expect(batch.attachment).toBe(attachment);
        while (batch.nextDelivery()) found.push(`pushed ${batch.seq}`);
        if (batch.skippedSeq > 0) found.push(`skipped to ${batch.skippedSeq}`);
      }
    }
    return found;
  };
  pull(gateway, attachment, 0, 10);
  expect(parts()).toEqual(['pushed 1', 'skipped to 3']);
  cluster.publish('t', 'later');
  expect(parts()).toEqual(['pushed 4']);
});

it('release 0.6.0 reads it as one run for an attachment that no connection has', () => {
  const writer = new BatchWriter();
  writer.skip(7, 99, 300);
  const reader = new ByteReader(writer.frame.view().subarray(5));
  const [entries, attachment, , credit, runs] = [
    reader.u32(),
    reader.u53(),
    reader.u32(),
    reader.u32(),
    reader.u32(),
  ];
  expect([entries, attachment, credit, runs * RUN_BYTES]).toEqual([0, 0, 0, reader.remaining]);
});
