import { describe, expect, it } from 'vitest';
import { History, isWindow, windowOf } from '../../../../../src/admin/ops/monitor/history.js';
import { compactionFindings, mergeHistory, mergeStats } from '../../../../../src/admin/ops/monitor/merge.js';
import { eachStatistic, Meter } from '../../../../../src/admin/ops/monitor/meter.js';

const START_MS = 1_800_000_000_000;
const figures = (value: number) => eachStatistic(() => value);

it('a compaction is suggested for data files that are large and mostly unused', () => {
  const node = (name: string, mib: number, unusedMib: number) => ({
    name,
    value: { dataFiles: { bytes: mib * 2 ** 20, unusedBytes: unusedMib * 2 ** 20 } },
  });
  const responses = [node('a', 577, 555), node('b', 100, 99), node('c', 2000, 555)];
  expect(compactionFindings({ responses } as never)).toMatchObject([
    { node: 'a', remedy: expect.stringContaining('shoalmq storage compact') },
  ]);
});

describe('the meter', () => {
  it('turns totals into rates, leaves amounts alone, and survives the restart of a thread', () => {
    const meter = new Meter(0);
    expect(meter.sample(figures(100), 2_000)).toMatchObject({ connections: 100, messagesSentRate: 50 });
    expect(meter.sample(figures(30), 3_000)).toMatchObject({ connections: 30, messagesSentRate: 0 });
    meter.sample(figures(40), 4_000);
    expect(meter.present(figures(41))).toMatchObject({ connections: 41, messagesSentRate: 20 });
  });
});

describe('the history', () => {
  it('has the mean of each step, and null where there is no sample', () => {
    const history = new History();
    for (const second of [0, 1, 2, 11]) history.add(figures(second), START_MS + second * 1_000);
    expect(history.read(windowOf(20, START_MS + 13_000)).connections).toEqual([null, 1, null, 11]);
  });

  it('covers every span up to a week in at most 336 steps, and shows nothing older', () => {
    const history = new History();
    const endMs = START_MS + 8 * 86_400_000;
    for (let atMs = START_MS; atMs <= endMs; atMs += atMs < endMs - 3_600_000 ? 60_000 : 5_000)
      history.add(figures(atMs), atMs);
    for (const seconds of [1, 900, 901, 3_600, 21_600, 86_400, 604_800]) {
      const window = windowOf(seconds, endMs);
      expect(isWindow(window) && window.steps <= 336).toBe(true);
      expect(window.steps * window.stepMs).toBeGreaterThanOrEqual(seconds * 1_000);
      const steps = history.read(window).connections.map(atMs => Math.floor(atMs! / window.stepMs));
      expect(steps).toEqual(steps.map((_, at) => window.firstStep + at));
    }
    expect(new Set(history.read(windowOf(900, endMs + 1_000_000)).connections)).toEqual(new Set([null]));
  });

  it('is summed over the nodes that have a sample, and names those that did not answer', () => {
    const responses = [
      [null, 1, 2],
      [null, null, 5],
    ].map(values => ({ value: eachStatistic(() => values) }));
    const nodes = { responses, missing: ['c'] } as never;
    expect(mergeHistory(nodes, { stepMs: 5_000, firstStep: 2, steps: 3 })).toMatchObject({
      atMs: [10_000, 15_000, 20_000],
      series: { connections: [null, 1, 7] },
      missing: ['c'],
    });
  });
});

it('the totals add up what the nodes lead, and count a retained message once in each group of stores', () => {
  const node = (name: string, queuedMessages: number) => ({
    name,
    isSelf: false,
    value: {
      figures: figures(2),
      offlineSessions: 1,
      queuedMessages,
      stores: ['', 'gold'].map(group => ({ group, retainedMessages: 3 })),
      dropped: { expired: 4, limit: 0 },
    },
  });
  const { total } = mergeStats({ responses: [node('a', 10), node('b', 5)], missing: [] } as never, 0);
  expect(total).toMatchObject({
    connections: 4,
    offlineSessions: 2,
    queuedMessages: 15,
    retainedMessages: 6,
  });
  expect(total.dropped).toEqual({ expired: 8 });
});
