import { expect, it } from 'vitest';
import { Downsampler } from '../../src/archive/series.js';

const QUERY = { tenant: 'default', topic: 't', fromMs: 0, toMs: 10_000, buckets: 10 };

it('keeps a single peak and a single dip, also when the parts of two nodes are merged', () => {
  const parts = [new Downsampler(QUERY), new Downsampler(QUERY)];
  for (let time = 0; time < QUERY.toMs; time++)
    parts[time % 2]!.addPayload(time, Buffer.from(String({ 4321: 99, 4322: -99 }[time] ?? 20)));
  const merged = new Downsampler(QUERY);
  for (const { series } of parts) merged.addSeries(series[0]!);
  const [{ points }] = merged.series;
  expect(points.length).toBeLessThanOrEqual(2 * QUERY.buckets);
  expect(points.filter(([, value]) => value !== 20)).toEqual([
    [4321, 99],
    [4322, -99],
  ]);
});

it.each([
  ['21.5', { '.': 21.5 }],
  [' -3e2\n', { '.': -300 }],
  ['"7"', { '.': 7 }],
  ['{"a":{"b":[1,"2"]},"two words":3,"no":true}', { '.a.b[0]': 1, '.a.b[1]': 2, '["two words"]': 3 }],
  ['[{"é":1}]', { '[0].é': 1 }],
  ['', {}],
  ['1e999', {}],
  ['{"cut":', {}],
])('finds the numbers in %j', (payload, numbers) => {
  const sampler = new Downsampler(QUERY);
  sampler.addPayload(1, Buffer.from(payload));
  expect(Object.fromEntries(sampler.series.map(({ path, points }) => [path, points[0]![1]]))).toEqual(
    numbers,
  );
});

it('charts the first 32 numbers of a payload, and any other on request', () => {
  const pathsOf = (path?: string) => {
    const sampler = new Downsampler({ ...QUERY, path });
    sampler.addPayload(1, Buffer.from(JSON.stringify([...Array(100).keys()])));
    return sampler.series.map(series => series.path);
  };
  expect(pathsOf()).toHaveLength(32);
  expect(pathsOf('[99]')).toEqual(['[99]']);
});
