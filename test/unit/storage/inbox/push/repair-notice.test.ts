/** The part of a push which says that a full queue has dropped a message with RETAIN. */
import { expect, it } from 'vitest';
import { ByteReader } from '../../../../../src/common/base/bytes.js';
import { ownLimits } from '../../../../../src/common/base/queue-limits.js';
import { BRIDGE_ID_PREFIX } from '../../../../../src/common/contract/bridges.js';
import { OP } from '../../../../../src/common/contract/contract.js';
import { writeSetLimits } from '../../../../../src/common/contract/inbox.js';
import { BatchReader } from '../../../../../src/common/contract/inbox-push.js';
import { REPAIR, type Repair, writeRepair } from '../../../../../src/common/contract/queue-repair.js';
import { GatewayCluster } from '../../../../support/unit/storage/inbox/gateway-cluster.js';
import { insertRequest } from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { message } from '../../../../support/unit/storage/kv/store-harness.js';

function fullQueue(clientId: string) {
  const cluster = new GatewayCluster();
  const attachment = cluster.connect(clientId, 't');
  const limits = ownLimits({ queueMessagesMax: 1 });
  cluster.call(OP.INBOX_SUBSCRIBE, writer => writeSetLimits(writer, attachment, limits, false));
  const retain = (): unknown =>
    cluster.call(OP.INBOX_INSERT, insertRequest(message('t', 'x', { retain: true })));
  const report = (repair: Repair): unknown =>
    cluster.call(OP.INBOX_UNSUBSCRIBE, writer => writeRepair(writer, attachment, repair));
  const notices = (ms = 500): number => {
    cluster.pass(ms);
    let count = 0;
    for (const { body } of cluster.gateway.take(OP.INBOX_BATCH))
      for (const batch = new BatchReader().over(new ByteReader(body)); batch.nextConnection();)
        count += Number(batch.isRepairDue);
    return count;
  };
  retain();
  expect(notices()).toBe(0);
  return { cluster, retain, report, notices };
}

it('a gateway without replicas passes it on once for each repair, and again from a new leader', () => {
  const { cluster, retain, report, notices } = fullQueue('viewer');
  retain();
  retain();
  expect(notices()).toBe(1);
  report(REPAIR.RUNNING);
  retain();
  expect(notices()).toBe(1);
  // The end of the first repair does not cancel the second.
  report(REPAIR.NONE);
  cluster.cutOff.add(cluster.leaderOf('viewer'));
  expect(notices(15_000)).toBe(1);
});

it("the broker's own sessions get none", () => {
  const { retain, notices } = fullQueue(`${BRIDGE_ID_PREFIX}cloud`);
  retain();
  expect(notices()).toBe(0);
});
