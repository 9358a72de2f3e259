import { expect, it } from 'vitest';
import { RecentMap } from '../../src/common/base/recent-map.js';

it('forgets its older half by the costs of its keys, and counts a replaced or deleted key no longer', () => {
  const map = new RecentMap<number>(4, key => key.length);
  const keys = ['aa', 'bbb', 'cc', 'dd', 'e'];
  const known = () => keys.filter(key => map.get(key) !== undefined);
  for (const key of ['aa', 'aa', 'aa', 'bbb', 'xxx']) map.set(key, 1);
  map.deleteAll('x');
  for (const key of ['cc', 'dd']) map.set(key, 1);
  expect(known()).toEqual(['aa', 'bbb', 'cc', 'dd']);
  map.set('e', 1);
  expect(known()).toEqual(['cc', 'dd', 'e']);
});
