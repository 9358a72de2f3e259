/** Queues that grow beyond their limits into a share of the disk. */
import { afterEach, describe, expect, it } from 'vitest';
import { DROP } from '../../../../src/common/base/metrics.js';
import { OP } from '../../../../src/common/contract/contract.js';
import { capacityOf } from '../../../../src/storage/inbox/backlog/capacity-grants.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { Broker, type BrokerOptions } from '../../../support/unit/broker/mqtt/harness.js';
import { GatewayCluster } from '../../../support/unit/storage/inbox/gateway-cluster.js';
import { insertRequest } from '../../../support/unit/storage/inbox/inbox-calls.js';
import { message } from '../../../support/unit/storage/kv/store-harness.js';

const LIMITS = {
  queueMessagesMax: 2,
  queueBytesMax: 2 ** 20,
  queueDropPolicy: 'newest',
  backlogAwaySecondsMax: 3600,
  backlogWhileConnected: true,
} as const;
const LARGE = 'x'.repeat(10_000);

describe('on one node', () => {
  let broker: Broker;
  let freeBytes: number;
  afterEach(() => broker.close());

  function open(free: number, limits: BrokerOptions['limits'] = {}): void {
    freeBytes = free;
    broker = new Broker({ limits: { ...LIMITS, ...limits }, freeDiskBytes: () => freeBytes });
    broker.advance(1000);
  }
  const resume = (clientId: string) => broker.connect({ clientId, expiry: 100_000, clean: false });
  function leave(clientId: string, filter = clientId): void {
    const client = resume(clientId);
    client.subscribe(filter, { qos: 1 });
    client.cut();
    broker.advance(100);
  }
  /** Publishes without any time passing, and returns the number of messages that were accepted. */
  function accepted(topic: string, count: number, payload = LARGE): number {
    const publisher = broker.connect();
    const answers = Array.from({ length: count }, () => publisher.publish(topic, payload, { qos: 1 }));
    return answers.filter(({ reasonCode }) => !reasonCode).length;
  }

  it('an unused range stays empty, so that a new cluster can discard a duplicate of it', () => {
    open(2 ** 30);
    expect([...broker.store.raft.replicas].filter(({ descriptor }) => !descriptor!.isEmpty).length).toBe(0);
  });

  it('a session grows for an hour, keeps its backlog afterwards, and grows again when it is back', () => {
    open(2 ** 30);
    leave('a');
    broker.wallMs += 3_590_000;
    broker.advance(100);
    expect(accepted('a', 5)).toBe(5);
    broker.wallMs += 10_000;
    broker.advance(100);
    expect(accepted('a', 1)).toBe(0);
    const back = resume('a');
    expect(accepted('a', 1)).toBe(1);
    expect(back.receive()).toHaveLength(6);
  });

  it('the largest backlog stops first, and all stay within half of the disk without a new grant', () => {
    open(1_000_000);
    for (const clientId of 'abc') leave(clientId);
    const grown = [...'abc'].map(topic => accepted(topic, 60) - LIMITS.queueMessagesMax);
    expect(grown[0]).toBeGreaterThan(40);
    expect(grown[1]).toBeGreaterThan(2);
    expect((grown[0] + grown[1] + grown[2]) * LARGE.length).toBeLessThan(500_000);
  });

  it('a payload for many sessions counts once', () => {
    open(1_000_000);
    for (let n = 0; n < 20; n++) leave(`device-${n}`, 'firmware');
    for (let n = 0; n < 20; n++) {
      accepted('firmware', 1, n + LARGE);
      broker.advance(100);
    }
    expect(broker.store.inbox.memory.messages).toBe(400);
  });

  it('a lower bound deletes nothing and leaves the limits, and freed space comes back', () => {
    open(1_000_000);
    for (const clientId of 'ab') leave(clientId);
    expect(accepted('a', 30)).toBe(30);
    freeBytes = 0;
    broker.advance(1000);
    expect([accepted('a', 1), accepted('b', 3), broker.drops(DROP.QUEUE_FULL)]).toEqual([0, 2, 2]);
    expect(resume('a').receive()).toHaveLength(30);
    freeBytes = 1_000_000;
    broker.advance(2000);
    expect(accepted('b', 40)).toBe(40);
  });

  it('the backlog of an ended session is deleted within seconds', () => {
    open(2 ** 30);
    leave('a');
    expect(accepted('a', 400, 'x')).toBe(400);
    broker.connect({ clientId: 'a' });
    broker.advance(2000);
    expect(broker.store.inbox.memory.tenantStates.size).toBe(0);
  });

  it.each([
    ['disk', 400_000, {}],
    ['absence', 2 ** 30, { backlogAwaySecondsMax: 30 }],
    ['limits', 2 ** 30, { backlogAwaySecondsMax: 0, queueMessagesMax: 30 }],
  ])('the alarm tells the time until the first loss (%s)', (bound, free, limits) => {
    open(free, limits);
    leave('a');
    let warning: { atMs: number; leftMs: number; bound: string } | undefined;
    while (accepted('a', 1) === 1) {
      broker.advance(1000);
      warning ??= broker.filling[0] && { ...broker.filling[0], atMs: broker.wallMs };
    }
    expect(warning!.bound).toBe(bound);
    expect(warning!.leftMs).toBeGreaterThan(10_000);
    expect(Math.abs(warning!.atMs + warning!.leftMs - broker.wallMs)).toBeLessThan(3000);
    broker.filling = [];
    broker.advance(1000);
    expect(broker.filling).toEqual([]);
  });

  it('a backlog that is far from its bound raises no alarm', () => {
    open(2 ** 30);
    leave('a');
    for (let n = 0; n < 6; n++) {
      accepted('a', 1);
      broker.advance(1000);
    }
    expect(broker.filling).toEqual([]);
  });
});

describe('on three replicas', () => {
  /** Only one follower has a small disk, with room for about ten messages. */
  function open() {
    const cluster = new GatewayCluster();
    cluster.gateway.ranges.inbox.limits.set(LIMITS);
    cluster.connect('ann', 't', 0);
    const small = (cluster.leaderOf('ann') + 1) % 3;
    for (const [at, store] of cluster.stores.entries())
      store.freeDiskBytes = at === small ? 200_000 : 2 ** 30;
    cluster.pass(1000);
    cluster.gossip();
    cluster.pass(1000);
    const publish = (count: number) => {
      for (let n = 0; n < count; n++)
        cluster.gateway.ask(1, OP.INBOX_INSERT, insertRequest(message('t', LARGE)));
      cluster.pass(1000);
      return cluster.stores.slice(0, 3).map(({ ranges }) => ranges.inbox.localSessions.messages);
    };
    return { cluster, small, publish };
  }

  it('the smallest disk decides for all, and a restarted replica knows the same room', () => {
    const { cluster, small, publish } = open();
    cluster.restart(small);
    expect(publish(20)).toEqual([10, 10, 10]);
    const [first, ...others] = cluster.states(SERVICE.SESSIONS).slice(0, 3);
    expect(others).toEqual([first, first]);
  });

  it('the halves of a split range share the room', () => {
    const { cluster, publish } = open();
    cluster.connect('zoe', 't', 0);
    cluster.split('m');
    cluster.gossip();
    cluster.pass(2000);
    expect(publish(20)).toEqual([14, 14, 14]);
  });

  it('a backlog loses nothing while the new half of a split range waits for its first grant', () => {
    const { cluster } = open();
    cluster.connect('zoe', 'z', 0);
    cluster.split('m');
    const rooms = cluster.stores
      .slice(0, 3)
      .map((_, at) => capacityOf(cluster.replicaOf(at, 'zoe')!).leftBytes);
    expect(Math.min(...rooms)).toBeGreaterThan(90_000);
  });
});
