import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import type { ArchivedMessage } from '../../../../src/integrations/archive/archive.js';
import { RecordView } from '../../../../src/integrations/archive/record.js';
import {
  mergeSlices,
  messagesIn,
  ORDERS,
  positionOf,
  precedes,
  sliceOf,
  startsIn,
  timestampOf,
} from '../../../../src/integrations/archive/slices.js';
import { entriesOf } from '../../../support/unit/integrations/archive/entries.js';

const messageAt = (timestamp: number, node: number, payloadBytes = 0): ArchivedMessage => ({
  id: `${positionOf(timestamp).slice(0, -1)}${node + 1}`,
  topic: 't',
  clientid: null,
  username: 'ü',
  timestamp,
  qos: 1,
  retain: true,
  properties: {},
  payloadBytes,
  payloadBase64: Buffer.alloc(payloadBytes, 'x').toString('base64'),
});

function sliceOfMessages(messages: readonly ArchivedMessage[], limit: number, payloadBytesMax = 2 ** 21) {
  const view = new RecordView(entriesOf(messages));
  return sliceOf(view, startsIn(view), { limit, payloadBytesMax });
}

it('pages have each message of all nodes once and in order, however early a node stops', async () => {
  const node = fc.record({
    times: fc.uniqueArray(fc.nat(40), { maxLength: 20 }),
    stopsAfter: fc.integer({ min: 1, max: 8 }),
  });
  await fc.assert(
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
            sliceOfMessages(
              own.filter(({ id }) => cursor === undefined || precedes(cursor, id, order)),
              Math.min(limit, nodes[at]!.stopsAfter),
            ),
          );
          const page = mergeSlices(slices, { order, limit });
          expect(messagesIn(page.entries).length).toBeLessThanOrEqual(limit);
          found.push(...messagesIn(page.entries));
          cursor = page.reached;
        } while (cursor !== undefined);
        expect(found).toEqual(sorted(stored.flat()));
      },
    ),
  );
});

it('a page ends before the message that exceeds its size, unless that is its first', () => {
  const large = [400_000, 400_000, 2_000_000, 1].map((bytes, time) => messageAt(time, 0, bytes));
  expect(sliceOfMessages(large, 100).reached).toBe(large[1]!.id);
  expect(sliceOfMessages(large.slice(2), 100).reached).toBe(large[2]!.id);
});

it('a cut payload keeps its length through a merge', () => {
  const slices = [0, 1].map(node => sliceOfMessages([messageAt(node, node, 9 * node + 1)], 5, 3));
  expect(messagesIn(mergeSlices(slices, { order: 'oldest', limit: 5 }).entries)).toMatchObject([
    { payloadBytes: 1, payloadBase64: btoa('x') },
    { payloadBytes: 10, payloadBase64: btoa('xxx') },
  ]);
});

it('a position tells its timestamp', () => {
  expect(timestampOf(positionOf(1_799_080_647_386))).toBe(1_799_080_647_386);
});
