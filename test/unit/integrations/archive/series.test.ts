import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { stepsOf } from '../../../../src/integrations/archive/payload-paths.js';
import { type Chart, Downsampler, type SeriesQuery } from '../../../../src/integrations/archive/series.js';

const QUERY = { tenant: 'default', topic: 't', fromMs: 0, toMs: 10_000, buckets: 10 };

function chartOf(payloads: readonly string[], query: Partial<SeriesQuery> = {}, fromMs = 0) {
  const sampler = new Downsampler({ ...QUERY, ...query });
  for (const [at, payload] of payloads.entries()) sampler.addPayload(fromMs + at, Buffer.from(payload));
  return sampler.chart;
}

it('keeps a single peak, a single dip and the last value, also when the parts of two nodes are merged', () => {
  const parts = [new Downsampler(QUERY), new Downsampler(QUERY)];
  const special = { 4321: 99, 4322: -99, 9990: 60, 9991: -3.25, 9999: 53 };
  for (let time = 0; time < QUERY.toMs; time++)
    parts[time % 2]!.addPayload(time, Buffer.from(String(special[time] ?? 20)));
  const merged = new Downsampler(QUERY);
  for (const { chart } of parts) merged.addChart(chart);
  const [{ points, messages }] = merged.chart.series;
  expect(points.length).toBeLessThanOrEqual(2 * QUERY.buckets + 1);
  expect(points.filter(([, value]) => value !== 20).map(([, value]) => value)).toEqual([
    99, -99, 60, -3.25, 53,
  ]);
  expect(messages).toBe(QUERY.toMs);
});

it('counts wills without drawing them, and knows which series had words, also beside a node of 0.13.0', () => {
  const [node, merged] = [new Downsampler(QUERY), new Downsampler(QUERY)];
  node.addPayload(1, Buffer.from('{"level":1,"pump":"ON","door":false}'));
  node.addPayload(2, Buffer.from('{"level":-99}'), true);
  merged.addChart(node.chart);
  const series = [{ path: '.level', points: [[3, 0]], messages: 1 }];
  merged.addChart({ messages: 1, series, paths: ['.level'], hasMorePaths: false } as unknown as Chart);
  expect(merged.chart).toMatchObject({
    messages: 3,
    wills: 1,
    series: [{ messages: 2, hasSwitch: false }, { hasSwitch: true }, { hasSwitch: true }],
  });
  expect(merged.chart.series[0].points.map(([, value]) => value)).toEqual([1, 0]);
});

it('keeps every point of a short recording in a long range', () => {
  const { series } = chartOf(['3', '1', '2', '2'], { toMs: 2e12 }, 1e12);
  expect(series[0].points.map(([, value]) => value)).toEqual([3, 1, 2, 2]);
});

it.each([
  ['21.5', { '.': 21.5 }],
  [' -3e2\n', { '.': -300 }],
  ['"7"', { '.': 7 }],
  ['{"a":{"b":[1,"2"]},"two words":3,"no":"x"}', { '.a.b[0]': 1, '.a.b[1]': 2, '["two words"]': 3 }],
  ['[{"é":1,"0":2}]', { '[0].é': 1, '[0]["0"]': 2 }],
  ['97.5\0\0', { '.': 97.5 }],
  ['\ufeff{"flow":97.5}\0', { '.flow': 97.5 }],
  [
    '{"nan":1,"a":nan,"b":-inf,"c":[NaN,Infinity,2],"d\\" inf":3}',
    { '.nan': 1, '.c[2]': 2, '["d\\" inf"]': 3 },
  ],
  ['{"open":true,"POWER":"OFF"}', { '.open': 1, '.POWER': 0 }],
  ['ON', { '.': 1 }],
  ['false', { '.': 0 }],
  ...['', '1e999', 'nan', '97,5', '21 °C', '1\0 2', 'online', '{"cut":', "{'a':1}"].map(text => [text, {}]),
])('finds the numbers in %j', (payload, numbers) => {
  const valuesOf = (path?: string) =>
    chartOf([payload], { path }).series.map(one => [one.path, one.points[0][1]]);
  expect(Object.fromEntries(valuesOf())).toEqual(numbers);
  for (const [path, value] of Object.entries(numbers)) expect(valuesOf(path)).toEqual([[path, value]]);
});

it('counts the messages that have no value', () => {
  expect(chartOf(['61', '97,5', '62'])).toMatchObject({ messages: 3, series: [{ messages: 2 }] });
});

it('charts 32 numbers, names 1,000, says that there are more, and charts any on request', () => {
  const numbers = (length: number) => [JSON.stringify([...Array(length).keys()])];
  const sizesOf = ({ series, paths, hasMorePaths }) => [series.length, paths.length, hasMorePaths];
  expect(sizesOf(chartOf(numbers(1000)))).toEqual([32, 1000, false]);
  expect(sizesOf(chartOf(numbers(1001)))).toEqual([32, 1000, true]);
  expect(chartOf(numbers(5000), { path: '[4999]' }).series[0].points).toEqual([[0, 4999]]);
});

it('finds a known number behind more unknown ones than it names', () => {
  const payloads = ['{"a":1}', ...[2, 3].map(a => JSON.stringify({ samples: Array(2000).fill(0), a }))];
  expect(chartOf(payloads).series[0]).toMatchObject({ path: '.a', messages: 3 });
});

it('returns no series that lacks the values of some part', async () => {
  const kinds = fc.array(fc.constantFrom('power', 'energy', 'state'), { maxLength: 3 });
  await fc.assert(
    fc.property(fc.array(kinds, { maxLength: 4 }), parts => {
      const merged = new Downsampler(QUERY);
      const payloadOf = (kind: string) =>
        JSON.stringify({ [kind]: Array(kind === 'state' ? 1 : 20).fill(1) });
      for (const part of parts) merged.addChart(chartOf(part.map(payloadOf)));
      const { series, paths } = merged.chart;
      const kindOf = (path: string) => stepsOf(path)![0];
      for (const { path, messages } of series)
        expect(messages).toBe(parts.flat().filter(kind => kind === kindOf(path)).length);
      expect(new Set(paths.map(kindOf))).toEqual(new Set(parts.flat()));
    }),
  );
});

it('takes no inherited property and no malformed text for a path', () => {
  expect(chartOf(['[1,2]'], { path: '.length' }).series).toEqual([]);
  for (const path of ['', 'celsius', '.a.', '[01]', '["\\x"]']) expect(stepsOf(path)).toBeUndefined();
});
