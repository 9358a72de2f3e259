import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { SubscriptionSet } from '../../../../../src/broker/mqtt/delivery/subscription-set.js';
import { matches } from '../../../../../src/common/topic/topic.js';
import { cases } from '../../../../support/seed.js';

const levels = (...names: string[]) =>
  fc.array(fc.constantFrom('a', 'b', '', '$a', ...names), { maxLength: 3 });
const topic = levels().map(all => all.join('/') || 'a');
const filter = fc
  .tuple(levels('+'), fc.boolean())
  .map(([all, isOpen]) => [...all, ...(isOpen ? ['#'] : [])].join('/') || '+');

it('finds exactly the subscriptions that match a topic, while they come and go', async () => {
  const step = fc.record({ filter, isAdded: fc.nat(3).map(Boolean), isShared: fc.boolean(), topic });
  const property = fc.property(fc.array(step, { minLength: 30, maxLength: 60 }), steps => {
    const set = new SubscriptionSet();
    for (const { filter, isAdded, isShared, topic } of steps) {
      const text = isShared ? `$share/g/${filter}` : filter;
      if (isAdded) set.set({ filter: text, qos: 0, group: isShared ? { filter } : null } as never);
      else set.delete(text);
      const textsOf = (all: { filter: string }[]) => all.map(one => one.filter).sort();
      const expected = set.where(one => matches(one.group?.filter ?? one.filter, topic));
      expect(textsOf(set.matching(topic))).toEqual(textsOf(expected));
    }
  });
  await fc.assert(property, { numRuns: cases(50) });
});
