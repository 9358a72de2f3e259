import { describe, expect, it } from 'vitest';
import { lose } from '../../support/sim/disasters/scenarios.js';
import { DisasterWorld } from '../../support/sim/disasters/world.js';

describe('a lost node', { tags: 'long' }, () => {
  it('returns with its disk only if the cluster has not recreated its data', () => {
    const world = new DisasterWorld(1);
    const [victim, survivor] = world.stores;
    const beginData = (store, device) => {
      store.start();
      world.time.run(10_000);
      device.keepConnected();
      world.time.run(2_000);
      expect(device.isReady).toBe(true);
    };
    beginData(victim, world.devices[0]);
    const { id } = victim.ranges.raft;
    lose(world, [victim])();
    world.time.run(1_000);
    expect(victim.ranges.raft.id).toBe(id);

    const bringBack = lose(world, [victim]);
    world.time.run(1_000);
    beginData(survivor, world.devices[1]);
    bringBack();
    expect(victim.ranges.raft.id).not.toBe(id);
  });
});
