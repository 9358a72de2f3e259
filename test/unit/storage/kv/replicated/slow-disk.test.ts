import { expect, it, vi } from 'vitest';
import { MemoryEngine } from '../../../../../src/storage/kv/engine/memory-engine.js';
import { OUTCOME } from '../../../../../src/storage/kv/replicated/commands.js';
import { Cluster, put } from '../../../../support/unit/storage/kv/replicated/cluster.js';

it.each([1, 3])(
  '%i stores whose disks are behind keep writing and keep their leader, but apply nothing',
  voters => {
    const engines = [0, 1, 2].map(() => Object.assign(new MemoryEngine(), { isBehind: false }));
    const cluster = new Cluster({ stores: voters, engines: index => engines[index]! });
    const { hosts } = cluster;
    cluster.found(1, 'a', 'z', hosts);
    cluster.put(1, 'b', 'old');
    cluster.run(1000);
    const leader = cluster.leaderOf(1)!;
    const { raft } = leader.store.replica(1)!;
    const { term } = raft;
    // Such a store always has work, so it gets one turn for each tick, as with a slow step in each write.
    let turnsLeft = 0;
    const limits = hosts.map(({ store }) =>
      vi.spyOn(store, 'pending', 'get').mockImplementation(() => turnsLeft-- > 0),
    );
    for (const engine of engines) engine.isBehind = true;
    leader.store.propose(1, cluster.epochOf(1), 5, 1, put('b', 'new'));
    const { commits } = leader.store;
    for (let ticks = 0; ticks < 50; ticks++) {
      for (const { store } of hosts) {
        turnsLeft = 1;
        store.turn();
      }
      cluster.run(100);
    }
    expect(leader.store.commits - commits).toBe(50);
    expect([raft.commitIndex, leader.outcomeOf(5, 1)]).toEqual([raft.lastIndex, undefined]);
    expect(leader.store.replica(1)!.isThrottled).toBe(true);
    for (const limit of limits) limit.mockRestore();
    for (const engine of engines) engine.isBehind = false;
    cluster.settle();
    expect([raft.term, leader.outcomeOf(5, 1)]).toEqual([term, OUTCOME.DONE]);
    for (const host of hosts) expect(cluster.held(host)).toContain('b=new');
  },
);
