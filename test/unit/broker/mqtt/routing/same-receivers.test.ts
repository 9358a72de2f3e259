import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { matches } from '../../../../../src/common/topic/topic.js';
import { cases } from '../../../../support/seed.js';
import { Broker } from '../../../../support/unit/broker/mqtt/harness.js';

const joined = (level, last) =>
  fc
    .tuple(fc.array(level, { minLength: 1, maxLength: 3 }), last)
    .map(levels => ['t', ...levels.flat()].join('/'));
const level = fc.constantFrom('a', 'a', 'a', 'ab', '');
const name = joined(level, fc.constant([]));
const filter = fc.oneof(
  { weight: 9, arbitrary: joined(fc.oneof(level, fc.constant('+')), fc.constantFrom([], ['#'])) },
  fc.constantFrom('#', '+/+/+', '+/a/#'),
);
const subscription = fc.record({ filter, shard: fc.nat(1), expiry: fc.constantFrom(undefined, 100) });

it.each([false, true])(
  'two names have the same receivers exactly if they match the same filters, in a cluster: %s',
  async isInCluster => {
    const agrees = fc.property(
      fc.uniqueArray(subscription, { maxLength: 4, selector: one => one.filter }),
      fc.array(fc.array(name, { minLength: 2, maxLength: 6 }), { minLength: 20, maxLength: 20 }),
      (subscriptions, batches) => {
        const broker = new Broker({ shards: 2, isInCluster });
        for (const { filter, ...options } of subscriptions)
          broker.connect(options).subscribe(filter, { qos: 1 });
        const publisher = broker.connect();
        const { router } = broker.shards[0];
        const filtersOf = text => subscriptions.map(({ filter }) => matches(filter, text)).join();
        for (const [first, ...others] of batches) {
          publisher.publish(first, '');
          const topic = router.topicOf(router.tenant('default'), Buffer.from(first), 0, first.length);
          expect(router.isReady(topic)).toBe(true);
          router.sameReceivers.begin(topic, false);
          for (const other of others) {
            const isSame = router.sameReceivers.has(Buffer.from(`/${other}/`), 1, other.length + 1);
            expect(isSame, `${first} and ${other}`).toBe(filtersOf(first) === filtersOf(other));
            if (!isSame) break;
          }
        }
        broker.close();
      },
    );
    await fc.assert(agrees, { numRuns: cases(60) });
  },
);
