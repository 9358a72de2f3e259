import fc from 'fast-check';
import { expect, it } from 'vitest';
import type { ArchivedMessage } from '../../src/archive/archive.js';
import {
  mergeSlices,
  ORDERS,
  type PageQuery,
  positionOf,
  precedes,
  sliceOf,
  timestampOf,
} from '../../src/archive/slices.js';

const messageAt = (timestamp: number, node: number, payloadBase64 = '') =>
  ({
    id: `${positionOf(timestamp).slice(0, -1)}${node + 1}`,
    timestamp,
    topic: 't',
    properties: {},
    payloadBase64,
  }) as ArchivedMessage;

it('pages have each message of all nodes once and in order, however early a node stops', () => {
  const node = fc.record({
    times: fc.uniqueArray(fc.nat(40), { maxLength: 20 }),
    stopsAfter: fc.integer({ min: 1, max: 8 }),
  });
  fc.assert(
    fc.property(
      fc.array(node, { maxLength: 4 }),
      fc.constantFrom(...ORDERS),
      fc.integer({ min: 1, max: 6 }),
      (nodes, order, limit) => {
        const sorted = (all: ArchivedMessage[]) =>
          all.sort((one, other) => (precedes(one.id, other.id, order) ? -1 : 1));
        const stored = nodes.map(({ times }, at) => sorted(times.map(time => messageAt(time, at))));
        const found: ArchivedMessage[] = [];
        let cursor: string | undefined;
        do {
          const slices = stored.map((own, at) =>
            sliceOf(
              own.filter(({ id }) => cursor === undefined || precedes(cursor, id, order)),
              nodes[at]!.stopsAfter,
            ),
          );
          const page = mergeSlices(slices, { order, limit } as PageQuery);
          expect(page.messages.length).toBeLessThanOrEqual(limit);
          found.push(...page.messages);
          cursor = page.reached;
        } while (cursor !== undefined);
        expect(found).toEqual(sorted(stored.flat()));
      },
    ),
  );
});

it('a page ends with the message that exceeds its size', () => {
  const large = [1, 2, 3].map(time => messageAt(time, 0, 'x'.repeat(500_000)));
  expect(sliceOf(large, 100)).toEqual({ messages: large.slice(0, 2), reached: large[1]!.id });
});

it('a position tells its timestamp', () => {
  expect(timestampOf(positionOf(1_799_080_647_386))).toBe(1_799_080_647_386);
});
