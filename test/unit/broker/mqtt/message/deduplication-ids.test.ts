import { expect, it } from 'vitest';
import { DeduplicationIds } from '../../../../../src/broker/mqtt/message/deduplication-ids.js';
import { randomFor } from '../../../../support/seed.js';

it('tells an id from its neighbours, also after the memory has turned over', () => {
  const ids = new DeduplicationIds(randomFor('ids'));
  const all = Array.from({ length: 140_000 }, () => ids.next());
  const [even, odd] = [0, 1].map(rest => all.filter(id => id % 2 === rest));
  expect(even!.some(id => ids.isRepeated(id))).toBe(false);
  expect(even!.every(id => ids.isRepeated(id))).toBe(true);
  expect(odd!.some(id => ids.isRepeated(id))).toBe(false);
  expect(odd!.slice(-65_536).every(id => ids.isRepeated(id))).toBe(true);
});
