import { describe, expect, it } from 'vitest';
import { OP } from '../../../../src/common/contract/contract.js';
import { GATEWAY, GatewayCluster } from '../../../support/unit/storage/inbox/gateway-cluster.js';
import { attachRequest } from '../../../support/unit/storage/inbox/inbox-calls.js';
import { message } from '../../../support/unit/storage/kv/store-harness.js';

const WILL = { delaySeconds: 0, message: message('will', 'gone') };

/** Connects a client to the gateway, and then restarts the voters, which know no status of the gateway any more. */
function afterPowerCut() {
  const cluster = new GatewayCluster();
  const { nowMs } = cluster.gateway;
  cluster.call(OP.INBOX_ATTACH, attachRequest({ clientId: 'ann', nowMs, will: WILL, expirySeconds: 30 }));
  cluster.cutOff.add(GATEWAY);
  cluster.unlisted.add(GATEWAY);
  for (const voter of [0, 1, 2]) cluster.restart(voter);
  cluster.gossip();
  /** Lets time pass, and returns the number of wills that were published. */
  const published = (seconds: number) => {
    let count = 0;
    for (let left = seconds; left > 0; left--) {
      cluster.pass(1000);
      for (const store of cluster.stores)
        for (const will of store.take(OP.INBOX_WILL)) {
          store.answer(will);
          count++;
        }
    }
    return count;
  };
  return { cluster, published, sessions: () => cluster.stores[0]!.ranges.inbox.localSessions };
}

describe('a session whose gateway has no status', () => {
  it('gets its will and expires', { tags: 'long' }, () => {
    const { published, sessions } = afterPowerCut();
    expect([published(20), sessions().count]).toEqual([1, 1]);
    expect([published(30), sessions().count]).toEqual([0, 0]);
  });

  it('stays attached if the status is only late', { tags: 'long' }, () => {
    const { cluster, published, sessions } = afterPowerCut();
    expect(published(8)).toBe(0);
    cluster.cutOff.clear();
    cluster.unlisted.clear();
    cluster.gossip();
    expect([published(60), sessions().attached.size]).toEqual([0, 1]);
  });
});
