import { describe, expect, it } from 'vitest';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { GatewayCluster } from '../../../support/unit/storage/inbox/gateway-cluster.js';
import {
  attachRequest,
  insertRequest,
  payloads,
  pull,
  readAttachReply,
} from '../../../support/unit/storage/inbox/inbox-calls.js';
import type { FullEngine } from '../../../support/unit/storage/kv/full-engine.js';
import { message, TICK_MS } from '../../../support/unit/storage/kv/store-harness.js';

/** Returns a cluster with a queued message for `ann`, and one of the voters, whose disk has just become full. */
function withFullVoter(role: 'leader' | 'follower') {
  const cluster = new GatewayCluster();
  cluster.connect('ann', 't', 0);
  cluster.reply(cluster.publish('t', 'm1'));
  cluster.pass(5000);
  const store = cluster.stores[(cluster.leaderOf('ann') + (role === 'leader' ? 0 : 1)) % 3]!;
  const engine = store.engine as FullEngine;
  engine.full = true;
  const pass = (ms: number) => {
    for (let passed = 0; passed < ms; passed += TICK_MS) cluster.gossip();
  };
  return { cluster, store, engine, pass };
}

describe.each(['leader', 'follower'] as const)('a %s with a full disk', role => {
  it('serves sessions through the other replicas, and from its own again when it has space', () => {
    const { cluster, store, engine, pass } = withFullVoter(role);
    const call = store.ask(1, OP.INBOX_ATTACH, attachRequest({ clientId: 'ann', nowMs: store.nowMs }));
    pass(5000);
    const { attachment, sessionPresent } = readAttachReply(store.reply(call)!);
    expect(sessionPresent).toBe(true);
    pull(store, attachment, 1, 100);
    expect(cluster.call(OP.INBOX_INSERT, insertRequest(message('t', 'm2'))).u8()).toBe(STATUS.OK);
    pass(3000);
    expect(payloads(store)).toEqual(['1:m1', '2:m2']);

    engine.full = false;
    pass(3000);
    const { directory } = store.ranges.inbox.proposer;
    expect(directory.serverOf(directory.ranges[0]!)).toBe(store.ranges.raft.id);
    cluster.reply(cluster.publish('t', 'm3'));
    pass(500);
    expect(payloads(store)).toEqual(['3:m3']);
  });
});

it('a learner that was reopened after a failed write hears from the leader of an idle range', () => {
  const cluster = new GatewayCluster();
  const { gateway } = cluster;
  for (const service of [SERVICE.SESSIONS, SERVICE.RETAINED]) cluster.join(service, gateway);
  cluster.pass(10_000);
  const engine = gateway.engine as FullEngine;
  engine.full = true;
  cluster.stores[0]!.ask(1, OP.INBOX_ATTACH, attachRequest({ clientId: 'ann', nowMs: gateway.nowMs }));
  cluster.until(() => gateway.ranges.raft.failures > 0);
  engine.full = false;
  cluster.pass(4000);
  expect(gateway.ranges.isLed).toBe(true);
});
