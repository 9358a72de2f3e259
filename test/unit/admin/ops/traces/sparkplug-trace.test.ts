import { describe, expect, it } from 'vitest';
import { SparkplugTrace } from '../../../../../src/admin/ops/traces/sparkplug-trace.js';
import { birthOf, dataOf } from '../../../../support/unit/common/sparkplug/payloads.js';

const base64Of = (name: string) => birthOf(0, [name]).toString('base64');
const COMMON = { atMs: 0, node: 'a', tenant: 'acme', detail: '' };
const birth = (publishedAtMs: number, name?: string) => ({
  ...COMMON,
  kind: 'notice',
  topic: 'spBv1.0/g/NBIRTH/e',
  birth: { publishedAtMs, base64: name && base64Of(name) },
});
const data = (kind: string, publishedAtMs: number) => ({
  ...COMMON,
  kind,
  topic: 'spBv1.0/g/NDATA/e',
  whole: { publishedAtMs, base64: dataOf(1, 1, 0).toString('base64') },
});

/** Returns the names in events that have all arrived before the first is decoded. A certificate was retained at the time 10. */
async function namesIn(...events) {
  let nowMs = 0;
  const trace = new SparkplugTrace({
    clock: { monotonicMs: () => nowMs },
    readCertificate: async () => ({ publishedAtMs: 10, payloadBase64: base64Of('certified') }),
  });
  const admitted = events.filter(trace.admit);
  nowMs += 1_000;
  const names = [];
  for await (const { sparkplug } of trace.decode(admitted, new AbortController().signal))
    names.push(sparkplug.metrics[0].name);
  return names;
}

describe('a trace that decodes Sparkplug', () => {
  it("follows the order of an edge node's own messages within one millisecond", async () => {
    expect(
      await namesIn(birth(20, 'old'), data('in', 20), birth(20, 'new'), data('in', 20), data('out', 20)),
    ).toEqual(['old', 'new', undefined]);
  });

  it('gives a delivery the birth of its time, although another thread reports that later', async () => {
    expect(
      await namesIn(birth(20, 'old'), data('out', 31), birth(30, 'new'), data('out', 25), data('out', 15)),
    ).toEqual(['new', 'old', undefined]);
  });

  it('uses a certificate only for later messages', async () => {
    expect(await namesIn(data('out', 9), data('in', 11))).toEqual([undefined, 'certified']);
  });

  it('forgets its births when one was not reported', async () => {
    expect(await namesIn(birth(1, 'old'), birth(2), data('in', 3))).toEqual([undefined]);
  });
});
