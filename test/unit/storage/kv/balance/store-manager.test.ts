import { beforeEach, describe, expect, it } from 'vitest';
import { storeKey } from '../../../../../src/storage/kv/balance/status-codec.js';
import { StoreManagers } from '../../../../support/unit/storage/kv/balance/store-managers.js';

it('an empty store keeps its status until it has no work left', () => {
  const world = new StoreManagers(1);
  const [manager] = world.managers;
  const key = storeKey(world.idOf(0));
  manager.isSettled = true;
  expect(manager.retire(true)).toBe(false);
  const { clock } = world.cluster.env;
  const laterMs = clock.monotonicMs() + 60_000;
  clock.monotonicMs = () => laterMs;
  expect([manager.retire(true), world.map.has(key)]).toEqual([false, true]);
  expect([manager.retire(false), world.map.has(key)]).toEqual([true, false]);
});

describe('the only voter, restarted while it cannot reach its learner,', () => {
  const RANGE = 40;
  const REPLACE_AFTER_MS = 20_000;
  let world: StoreManagers;
  const members = () =>
    world.cluster.hosts[0].store.replica(RANGE).descriptor.members.map(({ store }) => store);

  function run(ms: number): void {
    const [manager] = world.managers;
    manager.isSettled = true;
    for (let left = ms; left > 0; left -= 100) {
      world.cluster.run(100);
      world.look();
    }
  }

  beforeEach(() => {
    world = new StoreManagers(2);
    world.cluster.found(RANGE, '', '\x7f', world.cluster.hosts.slice(0, 1));
    world.managers[0].rules = { ...world.managers[0].rules, learners: 1, replaceAfterMs: REPLACE_AFTER_MS };
    run(5_000);
    const { rules } = world.managers[0];
    world.lose(1);
    world.restart(0);
    world.managers[0].rules = rules;
  });

  it('keeps the learner for as long as it would keep a lost one', () => {
    run(REPLACE_AFTER_MS - 1_000);
    expect(members()).toEqual([world.idOf(0), world.idOf(1)]);
    run(5_000);
    expect(members()).toEqual([world.idOf(0)]);
  });

  it('removes the learner at once if it sees that an operator forgets it', () => {
    const key = storeKey(world.idOf(1));
    world.put(key, world.map.get(key));
    run(5_000);
    expect(members()).toEqual([world.idOf(0), world.idOf(1)]);
    world.put(key, undefined);
    run(5_000);
    expect(members()).toEqual([world.idOf(0)]);
  });
});
