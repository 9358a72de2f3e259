import { expect, it } from 'vitest';
import { StoreManagers } from './store-managers.js';

it('a range that is blocked by another key space on its new store delays no other range', () => {
  const world = new StoreManagers();
  const { cluster } = world;
  const [a, b] = cluster.hosts;
  a.store.bootstrap({ ...cluster.descriptor(1, 'a', 'c', [a]), pristine: false });
  b.store.bootstrap({ ...cluster.descriptor(2, 'a', 'c', [b]), pristine: false, genesis: 2 });
  cluster.found(3, 'x', 'z', [a]);
  world.look();
  world.managers[0].isSettled = true;
  for (let looks = 0; looks < 50; looks++) {
    world.look();
    cluster.run(100);
  }
  expect(cluster.hosts.map(({ store }) => store.replica(3)?.state !== undefined)).toEqual([true, true, true]);
});
