import { describe, expect, it, vi } from 'vitest';
import { OP, STATUS } from '../../../../../src/common/contract/contract.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { conversion, convertAlone } from '../../../../../src/storage/kv/migrate/conversion.js';
import { ROLE } from '../../../../../src/storage/kv/replicated/descriptor.js';
import { RangeLog } from '../../../../../src/storage/kv/replicated/log.js';
import { RANGE_VERSION, RANGE_VERSION_MIN } from '../../../../../src/storage/kv/replicated/records.js';
import { GATEWAY, GatewayCluster } from '../../../../support/unit/storage/inbox/gateway-cluster.js';
import { payloads } from '../../../../support/unit/storage/inbox/inbox-calls.js';
import { StoreCluster } from '../../../../support/unit/storage/kv/store-cluster.js';
import type { StoreHarness } from '../../../../support/unit/storage/kv/store-harness.js';
import { setRequest } from '../../../../support/unit/storage/retain/retain-calls.js';

it('a lone node merges a tenant that was split by hand before it raises any range', () => {
  const cluster = new StoreCluster(1, 6);
  const store = cluster.stores[0]!;
  for (const key of ['acme/m', 'beta']) {
    store.split(SERVICE.SESSIONS, key);
    cluster.pass(200);
  }
  const seen = new Set<string>();
  let sequence = 0;
  for (let second = 0; second < 4; second++) {
    const versions = [...store.ranges.raft.replicas].map(({ descriptor }) => descriptor!.version);
    seen.add(`${store.starts(SERVICE.SESSIONS)}: ${versions.join('')}`);
    convertAlone(store.ranges.raft, 5, () => ++sequence);
    cluster.pass(1000);
  }
  expect([...seen]).toEqual([
    ',acme/m,beta: 6666',
    ',beta: 666',
    `,beta: ${String(RANGE_VERSION).repeat(3)}`,
  ]);
});

describe('a cluster that was killed at storage format 13', () => {
  const OLD = 13;
  const MESSAGES = ['1:first', '2:second', '3:third'];

  /** The queue of `ann` has three acknowledged messages. Her range begins at the first key, and another one at `m`. */
  function written(): GatewayCluster {
    const cluster = new GatewayCluster(1, OLD);
    cluster.connect('ann', 't', 0);
    cluster.split('m');
    cluster.until(() => cluster.leaderOf('m') >= 0);
    cluster.gossip();
    for (const text of ['first', 'second', 'third'])
      expect(cluster.reply(cluster.publish('t', text)).u8()).toBe(STATUS.OK);
    return cluster;
  }

  function restartAll(cluster: GatewayCluster): void {
    for (const at of cluster.stores.keys()) cluster.restart(at);
  }

  const versionsOf = ({ ranges }: StoreHarness) =>
    [...ranges.raft.replicas].flatMap(({ descriptor }) => descriptor?.version ?? []);
  const isConverted = (store: StoreHarness) => versionsOf(store).every(one => one === RANGE_VERSION_MIN);
  const isServing = ({ ranges }: StoreHarness) => ranges.inbox.proposer.directory.ranges.length > 0;
  let sequence = 0;

  /** Lets each store's balancer propose its next command. */
  function propose(cluster: GatewayCluster): void {
    cluster.gossip();
    for (const { ranges } of cluster.stores) {
      const decision = conversion.decide({ self: ranges.raft.id, view: cluster.view, areHostsCurrent: true });
      if (decision.kind === 'raise') ranges.raft.raise(decision.range, decision.version, 5, ++sequence);
    }
  }

  function convert(cluster: GatewayCluster, stores = cluster.stores): void {
    cluster.until(() => {
      propose(cluster);
      return stores.every(store => isConverted(store) && isServing(store));
    });
  }

  function queueOfAnn(cluster: GatewayCluster): string[] {
    cluster.connect('ann', 't');
    cluster.pass(1000);
    return payloads(cluster.gateway);
  }

  it('serves nothing until its ranges are converted', () => {
    const cluster = written();
    restartAll(cluster);
    cluster.until(() => cluster.leaderOf('ann') >= 0);
    cluster.gossip();
    expect(cluster.stores.filter(isServing)).toEqual([]);
    convert(cluster);
    expect(queueOfAnn(cluster)).toEqual(MESSAGES);
  });

  it('applies the entries that a replica has only in its log under their old rules', () => {
    const cluster = written();
    const retain = (payload: string, publishedAtMs: number) =>
      cluster.stores[0]!.ask(1, OP.RETAIN_SET, setRequest('state', payload, { publishedAtMs }));
    cluster.pass(10_000);
    retain('newer', cluster.gateway.nowMs);
    cluster.pass(1000);
    // The power cut keeps the flushed entry of a follower, but not its effect, which is written without a flush.
    const late = cluster.stores.findIndex(({ ranges }) => !ranges.retain.proposer.ranges[0]!.isLeader);
    const { engine, ranges } = cluster.stores[late]!;
    const lost = vi.spyOn(engine, 'writeUnflushed').mockImplementation(() => {
      cluster.cutOff.add(late);
      throw new Error('power cut');
    });
    retain('older', cluster.gateway.nowMs - 10_000);
    expect(() => cluster.pass(1000)).toThrow('power cut');
    lost.mockRestore();
    const log = RangeLog.open(ranges.retain.proposer.ranges[0]!.rangeId, engine)!;
    expect(log.applied).toBeLessThan(log.lastIndex);
    restartAll(cluster);
    cluster.cutOff.clear();
    convert(cluster);
    // From format 14 on, the older message would yield to the newer one.
    const [first, ...others] = cluster.states(SERVICE.RETAINED).slice(0, 3);
    expect([first!.join().includes('older'), ...others]).toEqual([true, first, first]);
  });

  it.each([0, 1, 2, 3, 4, 5, 6])('loses nothing if it is killed after %i frames of its conversion', count => {
    const cluster = written();
    restartAll(cluster);
    cluster.until(() => cluster.leaderOf('ann') >= 0);
    propose(cluster);
    let frames = 0;
    cluster.passes = () => frames++ < count;
    cluster.settle();
    restartAll(cluster);
    cluster.passes = () => true;
    convert(cluster);
    expect(queueOfAnn(cluster)).toEqual(MESSAGES);
  });

  it('is served by a node with a full disk, whose own replicas are converted when it has room', () => {
    const cluster = written();
    restartAll(cluster);
    cluster.until(() => cluster.leaderOf('ann') >= 0 && cluster.leaderOf('m') >= 0);
    const leaders = [cluster.leaderOf('ann'), cluster.leaderOf('m')];
    const full = cluster.stores.find((_, at) => !leaders.includes(at))!;
    full.engine.full = true;
    convert(
      cluster,
      cluster.stores.filter(store => store !== full),
    );
    cluster.gossip();
    expect([versionsOf(full), isServing(full)]).toEqual([[OLD, OLD, OLD], true]);
    expect(queueOfAnn(cluster)).toEqual(MESSAGES);
    full.engine.full = false;
    convert(cluster);
  });

  it('converts a range that was moving to another store, and finishes the move', () => {
    const cluster = written();
    const leader = cluster.leaderOf('ann');
    const staying = [...cluster.stores.keys()].filter(at => at !== (leader + 1) % 3);
    const voters = staying.map(at => ({ store: cluster.stores[at]!.ranges.raft.id, role: ROLE.VOTER }));
    cluster.cutOff.add(GATEWAY);
    cluster.stores[leader]!.ranges.raft.configure(cluster.replicaOf(leader, 'ann')!.rangeId, 6, 1, voters);
    cluster.pass(1000);
    restartAll(cluster);
    convert(cluster, cluster.stores.slice(0, 3));
    expect(cluster.replicaOf(leader, 'ann')!.descriptor!.changing).toBe(true);
    cluster.cutOff.clear();
    cluster.until(() => cluster.replicaOf((leader + 1) % 3, 'ann') === undefined);
    convert(cluster);
    expect([versionsOf(cluster.gateway), queueOfAnn(cluster)]).toEqual([[RANGE_VERSION_MIN], MESSAGES]);
  });

  it('does not raise the source of a merge, whose replicas could be absorbed at different versions', () => {
    const cluster = written();
    const leader = cluster.leaderOf('m');
    const [target, source] = ['ann', 'm'].map(id => cluster.replicaOf(leader, id)!.rangeId);
    cluster.cutOff.add((leader + 1) % 3);
    cluster.stores[leader]!.ranges.raft.merge(source!, target!, 6, 1);
    cluster.settle();
    expect(cluster.stores[leader]!.ranges.raft.raise(source!, RANGE_VERSION_MIN, 6, 2)).toBe(false);
    restartAll(cluster);
    cluster.cutOff.clear();
    convert(cluster);
    expect(queueOfAnn(cluster)).toEqual(MESSAGES);
  });
});
