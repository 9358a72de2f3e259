import { expect, it } from 'vitest';
import { KeptPayloads } from '../../../../../src/admin/ops/traces/kept-payloads.js';

const MIB = 2 ** 20;

function started() {
  const payloads = new KeptPayloads();
  const keep = (topic: string, payload: Buffer) => ({
    tenant: 'acme',
    topic,
    id: payloads.keep('acme', topic, payload),
    offset: 0,
  });
  return { payloads, keep };
}

it('gives a copy of a payload only to its own tenant and topic', () => {
  const { payloads, keep } = started();
  const buffer = Buffer.from('first');
  const both = [keep('a', buffer), keep('a', buffer.fill('x'))];
  expect(both.map(one => atob(payloads.read({ ...one, offset: 1 })!.payloadBase64))).toEqual([
    'irst',
    'xxxx',
  ]);
  for (const one of both)
    for (const other of [{ tenant: 'other' }, { topic: 'b' }, { id: '' }])
      expect(payloads.read({ ...one, ...other })).toBeUndefined();
});

it('keeps the payload of a quiet topic beside a busy one, whose oldest payloads go', () => {
  const { payloads, keep } = started();
  const quiet = keep('quiet', Buffer.alloc(2_000));
  const busy = Array.from({ length: 8 }, (_, at) => keep('busy', Buffer.alloc(MIB, at)));
  expect(payloads.read(quiet)).toBeDefined();
  expect(busy.findIndex(one => payloads.read(one))).toBe(4);
});

it('keeps one payload that exceeds its bound, for all traces that have seen it', () => {
  const { payloads, keep } = started();
  const large = Buffer.alloc(9 * MIB);
  const seen = [keep('a', large), keep('a', large)];
  keep('small', Buffer.alloc(2_000));
  for (const one of seen) expect(payloads.read(one)).toBeDefined();
  expect(payloads.read(keep('b', large))).toBeDefined();
  expect(payloads.read(seen[0])).toBeUndefined();
});
