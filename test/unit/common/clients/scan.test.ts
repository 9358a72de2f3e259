import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { RequestContext } from '../../../../src/admin/ops/clients/request-context.js';
import { SessionIndex } from '../../../../src/broker/mqtt/session/session-index.js';
import {
  compareClients,
  compareText,
  mergeSlices,
  positionOf,
  readSlice,
} from '../../../../src/common/clients/scan.js';
import { cases, randomFor } from '../../../support/seed.js';

const text = (maxLength: number) =>
  fc.string({ unit: fc.constantFrom('\x01', 'a', 'b', '\uff5e', '\u{1f41f}'), maxLength });
const tenant = text(1).map(rest => `t${rest}`);
const client = fc.record({ tenant, clientId: text(2), filters: fc.uniqueArray(text(2), { maxLength: 3 }) });
const byBytes = (one: string, other: string) => Buffer.compare(Buffer.from(one), Buffer.from(other));

function indexOf(clients) {
  const index = new SessionIndex();
  for (const identity of clients) index.add({ ...identity, identity });
  return index;
}

/** A clock that advances by `stepMs` each time it is read. */
function clockOf(stepMs: number) {
  let nowMs = 0;
  return { monotonicMs: () => (nowMs += stepMs), wallMs: () => 0 };
}

describe('pages that are merged from the slices of several threads', () => {
  it('hold every wanted item once, in the order of UTF-8, however early a slice ends (property)', async () => {
    const thread = fc.record({
      clients: fc.uniqueArray(client, { selector: positionOf, maxLength: 12 }),
      stepMs: fc.constantFrom(0, 1, 5),
    });
    const wanted = fc.record({ tenant, prefix: text(1), ids: fc.array(text(2)) }, { requiredKeys: [] });
    const property = fc.property(
      fc.array(thread, { maxLength: 3 }),
      wanted,
      fc.integer({ min: 1, max: 5 }),
      fc.nat(3),
      async (threads, { tenant, prefix, ids }, limit, skip) => {
        const itemsOf = ({ tenant, clientId, filters }, from = '') =>
          filters
            .filter(filter => compareText(filter, from) >= 0)
            .sort(compareText)
            .map(filter => ({ tenant, clientId, filter }));
        const read = async scan => {
          const slices = threads.map(({ clients, stepMs }) =>
            readSlice(
              key => indexOf(clients).from(key),
              { tenant, prefix, candidates: () => ids },
              scan,
              clockOf(stepMs),
              itemsOf,
            ),
          );
          return mergeSlices(slices, scan.limit, one => one);
        };
        const context = new RequestContext({ clock: clockOf(400), lost: () => [] } as never);
        let page = await context.page({ limit, skip }, read);
        const found = [...page.items];
        while (page.cursor !== undefined) {
          page = await context.page({ limit, cursor: page.cursor }, read);
          found.push(...page.items);
        }
        const all = threads
          .flatMap(({ clients }) => clients)
          .filter(
            one =>
              (tenant ?? one.tenant) === one.tenant &&
              one.clientId.startsWith(prefix ?? '') &&
              ids?.includes(one.clientId) !== false,
          );
        const expected = [...new Set(all.flatMap(one => itemsOf(one)).map(positionOf))].sort(byBytes);
        expect(found.map(positionOf)).toEqual(expected.slice(skip));
      },
    );
    await fc.assert(property, { numRuns: cases(150) });
  });

  it('reads no more clients for a page than it lists, plus those at which it seeks', () => {
    const clients = Array.from({ length: 3_000 }, (_, at) => ({ tenant: `t${at % 3}`, clientId: `c${at}` }));
    const index = indexOf(clients);
    let read = 0;
    function* source(key) {
      for (const one of index.from(key)) {
        read++;
        yield one;
      }
    }
    const { items } = readSlice(source, { prefix: 'c299' }, { from: '', limit: 100 }, clockOf(0), one => [
      one,
    ]);
    expect(items).toHaveLength(11);
    expect(read).toBeLessThanOrEqual(11 + 2 * 3);
  });
});

it('SessionIndex keeps its order while chunks split and empty', () => {
  const random = randomFor('session index');
  const index = new SessionIndex();
  const model = new Map();
  for (const addsOfTen of [9, 0]) {
    for (let step = 0; step < 1_200; step++) {
      const identity = { tenant: 't', clientId: `${random.u32() % 600}` };
      const known = model.get(identity.clientId);
      expect(index.get(identity)).toBe(known);
      const session = { identity };
      if (random.u32() % 10 < addsOfTen) {
        index.add(session);
        model.set(identity.clientId, session);
      } else model.delete(identity.clientId);
      // A session that was replaced is removed later, which must not remove its successor.
      if (known !== undefined) index.remove(known);
    }
    const expected = [...model.values()].sort((one, other) => compareClients(one.identity, other.identity));
    expect([...index.from({ tenant: '', clientId: '' })]).toEqual(expected);
  }
});
