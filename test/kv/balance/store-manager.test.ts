import { expect, it } from 'vitest';
import { storeKey } from '../../../src/kv/balance/status-codec.js';
import { StoreManagers } from './store-managers.js';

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
