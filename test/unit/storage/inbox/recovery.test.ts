import { describe, expect, it } from 'vitest';
import { ByteReader } from '../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import { readLost, recipientOf } from '../../../../src/common/contract/inbox-push.js';
import { counterAfterLoss } from '../../../../src/storage/kv/kv.js';
import { GatewayCluster } from '../../../support/unit/storage/inbox/gateway-cluster.js';
import { insertRequest, payloads, pushed } from '../../../support/unit/storage/inbox/inbox-calls.js';
import { message, TENANT } from '../../../support/unit/storage/kv/store-harness.js';

/** Recovers the range of a client on the store 2, after the loss of the stores 0 and 1. */
function recover(cluster: GatewayCluster, clientId: string, end?: Uint8Array): void {
  cluster.cutOff.clear();
  cluster.cutOff.add(0).add(1);
  const { rangeId } = cluster.replicaOf(2, clientId)!;
  cluster.until(() =>
    cluster.stores[2]!.ranges.raft.recoverAsSoleVoterAndLoseWhatOnlyOthersHave(rangeId, end),
  );
  cluster.settle();
  cluster.gossip();
  cluster.pass(1000);
}

function lostAttachments({ gateway }: GatewayCluster): number[] {
  return gateway.take(OP.INBOX_MESSAGES).map(({ body }) => readLost(new ByteReader(body)));
}

const metaOf = (cluster: GatewayCluster, at: number, clientId: string) =>
  cluster.replicaOf(at, clientId)!.state!.coprocessor.meta;

describe('a range of sessions that has lost writes', () => {
  it('names the client of each push', () => {
    const cluster = new GatewayCluster();
    cluster.connect('ann', 't');
    cluster.connect('bob', 't');
    cluster.reply(cluster.publish('t', 'm1'));
    cluster.pass(500);
    const recipients = pushed(cluster.gateway).map(({ recipient }) => recipient);
    expect(recipients.sort()).toEqual(['ann', 'bob'].map(id => recipientOf(TENANT, id)).sort());
  });

  it('closes its connections in a recovery, and uses no lost number again', () => {
    const cluster = new GatewayCluster();
    const ann = cluster.connect('ann', 't');
    cluster.cutOff.add(2);
    const bob = cluster.connect('bob', 't');
    cluster.reply(cluster.publish('t', 'lost'));
    cluster.pass(500);
    expect(payloads(cluster.gateway)).toEqual(['1:lost', '1:lost']);
    const { nowMs } = cluster.gateway;
    recover(cluster, 'ann');
    expect(lostAttachments(cluster).sort()).toEqual([ann, bob].sort());
    expect(metaOf(cluster, 2, 'ann').newest).toBeGreaterThanOrEqual(counterAfterLoss(nowMs));
    expect([ann, bob]).not.toContain(cluster.connect('cid', 'u'));
    cluster.connect('ann', 't');
    cluster.reply(cluster.publish('t', 'new'));
    cluster.pass(500);
    expect(payloads(cluster.gateway)).toEqual(['1:new']);
  });

  it('leaves the keys of a split that it has missed to the newer range', () => {
    const cluster = new GatewayCluster(3);
    cluster.connect('ann', 't');
    cluster.cutOff.add(2);
    cluster.until(() => cluster.leaderOf('ann') >= 0);
    cluster.split('m');
    cluster.until(() => cluster.leaderOf('zoe') >= 0);
    const { boundary } = cluster.replicaOf(cluster.leaderOf('zoe'), 'zoe')!.descriptor!;
    recover(cluster, 'ann', boundary.start);
    expect(cluster.replicaOf(2, 'ann')!.descriptor!.boundary.end).toEqual(boundary.start);
    expect(cluster.replicaOf(2, 'zoe')).toBeUndefined();
  });

  it('advances its counter when another range knows a later connection of its publisher', () => {
    const cluster = new GatewayCluster();
    cluster.split('m');
    cluster.gossip();
    cluster.connect('zoe', 't');
    const publish = () => {
      const source = cluster.connect('ann', 'u');
      return cluster.call(OP.INBOX_INSERT, insertRequest(message('t', 'm'), { source })).u8();
    };
    const setCounter = (newest: number) => {
      for (const at of [0, 1, 2]) {
        metaOf(cluster, at, 'ann').newest = newest;
        const { memory } = cluster.stores[at]!.ranges.inbox;
        for (const session of memory.attached.values()) session.lastAttachment = 0;
      }
    };
    setCounter(5000);
    expect(publish()).toBe(STATUS.OK);
    setCounter(10);
    expect([publish(), publish()]).toEqual([STATUS.GONE, STATUS.OK]);
  });
});
