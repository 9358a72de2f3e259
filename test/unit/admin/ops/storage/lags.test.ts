import { describe, expect, it } from 'vitest';
import { copiesProblem, lagsIn } from '../../../../../src/admin/ops/storage/lags.js';
import { kvMetrics } from '../../../../../src/admin/ops/storage/metrics.js';
import { rangesReport } from '../../../../../src/admin/ops/storage/ranges.js';
import { kvFindings } from '../../../../../src/admin/ops/storage/ranges-doctor.js';
import { rangesText } from '../../../../../src/program/cli/tables/kv.js';
import { departure } from '../../../../../src/storage/kv/balance/departure.js';
import { leaderSpread } from '../../../../../src/storage/kv/balance/leader-spread.js';
import { DEFAULT_RULES } from '../../../../../src/storage/kv/balance/rules.js';
import type { Lag } from '../../../../../src/storage/kv/replicated/lag.js';
import { NOW_MS, pictureOf } from '../../../../support/unit/admin/ops/storage/stores.js';

const MIB = 2 ** 20;
const COPY: Lag = {
  range: 40,
  step: 'copy',
  doneBytes: 200 * MIB,
  leftBytes: 400 * MIB,
  bytesPerSecond: 10 * MIB,
  restarts: 0,
};
const WORDS =
  'apply-0@c is behind in range 14, and receives a copy: 200.0 MiB done, 400.0 MiB left, about 40 s.';
const RANGE = { id: 40, stores: [1, 2, 3] };

const viewWith = (lag: Partial<Lag> = {}, alive = true) =>
  pictureOf(3, [RANGE], { 3: { alive, lags: [{ ...COPY, ...lag }] } });

describe('a replica that is behind', () => {
  it('makes its range degraded, and is shown with its progress', () => {
    const view = viewWith();
    const text = rangesText(rangesReport(view));
    expect(text).toMatch(/degraded .* apply-0@c\(behind\)/);
    expect(text).toContain(WORDS);
    const input = {
      view,
      rules: DEFAULT_RULES,
      stopped: [],
      bootstrapped: new Set<number>(),
      nowMs: NOW_MS,
      probes: [],
    };
    expect(kvFindings(input)).toMatchObject([{ severity: 'note', what: WORDS }]);
  });

  it('is not reported from the last status of a lost store', () => {
    expect(lagsIn(viewWith({}, false))).toEqual([]);
    expect(rangesText(rangesReport(viewWith({}, false)))).not.toContain('behind');
  });

  it('appears in the metrics of its own node', async () => {
    const valuesAt = async (store: number) => {
      const metrics = kvMetrics({ statuses: { view: viewWith }, ownStores: [store] } as never);
      const all = await Promise.all(
        metrics.filter(({ name }) => name.includes('_lag_')).map(one => one.get()),
      );
      return all.flatMap(({ values }) => values.map(({ value }) => value));
    };
    expect([await valuesAt(3), await valuesAt(1)]).toEqual([[200 * MIB, 400 * MIB, 40, 0], []]);
  });

  it('raises an alarm without room, and when its copy starts over for the second time', () => {
    const alarmOf = (lag: Partial<Lag>) => copiesProblem(lagsIn(viewWith(lag)))?.what;
    expect(alarmOf({ restarts: 1 })).toBeUndefined();
    expect(alarmOf({ restarts: 2 })).toBe(`${WORDS} The copy has started over 2 times.`);
    expect(alarmOf({ step: 'no-room' })).toContain('its disk lacks 400.0 MiB for a copy');
  });

  it('is not said to catch up by itself while no leader can send its copy', () => {
    const counts = [MIB, 0].map(leftBytes => lagsIn(viewWith({ step: 'waiting', leftBytes })).length);
    expect(counts).toEqual([1, 0]);
  });

  it('does not count towards the majority in a drain', () => {
    const stranded = [viewWith(), pictureOf(3, [RANGE])].map(
      view => departure(view, [], [2], false).stranded.size,
    );
    expect(stranded).toEqual([1, 0]);
  });

  it('keeps its leader during a copy, and gets no leadership until it has caught up', () => {
    const ranges = [
      { ...RANGE, to: 'k' },
      { id: 41, from: 'k', stores: [1] },
    ];
    const decide = (...lags: Lag[]) =>
      leaderSpread.decide({ self: 1, view: pictureOf(3, ranges, { 2: { lags } }) } as never);
    expect([decide(), decide(COPY), decide({ ...COPY, step: 'log' })]).toMatchObject([
      { to: 2 },
      { kind: 'content' },
      { to: 3 },
    ]);
  });
});
