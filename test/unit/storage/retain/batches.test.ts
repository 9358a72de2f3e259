/** A RETAIN_BATCH has the same replies and the same effect as its single requests. */
import * as fc from 'fast-check';
import { expect, it, vi } from 'vitest';
import { ByteWriter } from '../../../../src/common/base/bytes.js';
import { OP, STATUS } from '../../../../src/common/contract/contract.js';
import { readPartReplies, SET_BY, writeRetain } from '../../../../src/common/contract/retain.js';
import { SERVICE } from '../../../../src/storage/kv/keys.js';
import { RetainCoprocessor } from '../../../../src/storage/retain/retain.js';
import { cases, SEED } from '../../../support/seed.js';
import { message, StoreHarness, TENANT } from '../../../support/unit/storage/kv/store-harness.js';
import { batchRequest, page, set } from '../../../support/unit/storage/retain/retain-calls.js';

const NOW_MS = 100_000;
const hex = bytes => Buffer.from(bytes).toString('hex');
const BARE_OK = hex([STATUS.OK]);

const ROOMY = { retainedMessagesMax: 100, retainedBytesMax: 100_000 };

const scene = fc.record({
  limits: fc.constantFrom({}, {}, { messagesMax: 4 }, { bytesMax: 500 }),
  quotas: fc.constantFrom(undefined, undefined, { retainedMessagesMax: 3 }, { retainedBytesMax: 100 }, ROOMY),
  isDeletion: fc.constantFrom(false, false, false, true),
  split: fc.constantFrom('never', 'before', 'meanwhile'),
  // An old batch yields to the stored status.
  ageMs: fc.constantFrom(0, 0, 600, 20_000),
  batch: fc.array(fc.tuple(fc.constantFrom(...'abcdef'), fc.integer({ min: 1, max: 200 })), {
    minLength: 2,
    maxLength: 8,
  }),
});

function play({ limits, quotas, isDeletion, split, ageMs, batch }, isBatched: boolean) {
  const store = new StoreHarness({ retain: limits }, NOW_MS);
  set(store, 'b', 'stored', { publishedAtMs: NOW_MS });
  const status = message('d', 'online', { publishedAtMs: NOW_MS });
  const fence = { stamp: { connectedMs: NOW_MS, client: 1, nonce: 1 }, setBy: SET_BY.CLIENT, sentMs: NOW_MS };
  store.call(1, OP.RETAIN_SET, writer => writeRetain(writer, TENANT, status, 0, undefined, fence));
  if (split !== 'never') store.split(SERVICE.RETAINED, `${TENANT}/c`);
  if (split === 'before') store.pass(200);
  const requests = batch.map(([topic, size], at) => {
    const request = new ByteWriter();
    const more = { retain: true, publishedAtMs: NOW_MS - ageMs };
    writeRetain(
      request,
      TENANT,
      message(topic, isDeletion ? '' : `${at}`.padEnd(size, 'x'), more),
      0,
      quotas,
    );
    return request.view();
  });
  const calls = isBatched
    ? [store.ask(1, OP.RETAIN_BATCH, writer => requests.map(request => writer.blob(request)))]
    : requests.map(request => store.ask(1, OP.RETAIN_SET, writer => writer.raw(request)));
  store.pass(500);
  const readers = calls.map(call => store.reply(call)!);
  const replies = isBatched
    ? repliesIn(readers[0], batch.length)
    : readers.map(one => hex(one.raw(one.remaining)));
  const stored = page(store.restarted(), '#').messages.map(({ topic, payload }) => `${topic}=${payload}`);
  return { replies, stored, ranges: store.starts(SERVICE.RETAINED).length };
}

function repliesIn(reader, count: number): string[] {
  const replies = Array(count).fill(BARE_OK);
  expect(reader.u8()).toBe(STATUS.OK);
  for (const { index, reply } of readPartReplies(reader)) replies[index] = hex(reply);
  return replies;
}

it('at limits, after a delay, and while its range splits', { tags: 'slow' }, async () => {
  const kinds = new Set();
  await fc.assert(
    fc.property(scene, one => {
      const single = play(one, false);
      expect(play(one, true)).toEqual(single);
      expect(single.ranges).toBe(one.split === 'never' ? 1 : 2);
      for (const reply of single.replies) kinds.add(reply === BARE_OK ? 'ok' : reply.slice(0, 2));
    }),
    { numRuns: cases(100), seed: SEED },
  );
  expect(kinds).toEqual(new Set(['ok', BARE_OK, hex([STATUS.LIMIT])]));
});

it.each([
  ['with a quota', { quotas: ROOMY }, 1],
  ['of deletions', { payload: '' }, 1],
  ['that has waited', { ageMs: 600 }, 1],
  ['for two ranges', { split: 'before' }, 2],
  ['whose range splits', { split: 'meanwhile' }, 2],
])('a batch %s is one command for each range', (_, { quotas, payload = 'x', ageMs = 0, split }, commands) => {
  const store = new StoreHarness({}, NOW_MS);
  if (split !== undefined) store.split(SERVICE.RETAINED, `${TENANT}/c`);
  if (split === 'before') store.pass(200);
  const more = { retain: true, publishedAtMs: store.nowMs - ageMs };
  const requestOf = topic => writer => writeRetain(writer, TENANT, message(topic, payload, more), 0, quotas);
  using mutate = vi.spyOn(RetainCoprocessor.prototype, 'mutate');
  const call = store.ask(1, OP.RETAIN_BATCH, batchRequest(...[...'aebfa'].map(requestOf)));
  store.pass(500);
  expect([repliesIn(store.reply(call), 5), mutate.mock.calls.length]).toEqual([
    Array(5).fill(BARE_OK),
    commands,
  ]);
  expect(page(store, '#').topics).toEqual(payload === '' ? [] : [...'abef']);
});
