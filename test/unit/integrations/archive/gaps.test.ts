import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { covers, matches } from '../../../../src/common/topic/topic.js';
import type { Gap } from '../../../../src/integrations/archive/archive.js';
import { clusterGaps, gapsOf, updatePeers, withGap } from '../../../../src/integrations/archive/gaps.js';

const LEVELS = ['a', 'b', '$a', ''];
const filter = fc
  .tuple(fc.array(fc.constantFrom(...LEVELS, '+'), { maxLength: 3 }), fc.boolean())
  .map(([levels, isOpen]) => [...levels, ...(isOpen ? ['#'] : [])].join('/'))
  .filter(text => text !== '');
const topicsOf = (depth: number): string[] =>
  [...LEVELS, 'c'].flatMap(level => [
    level,
    ...(depth === 1 ? [] : topicsOf(depth - 1).map(rest => `${level}/${rest}`)),
  ]);
const TOPICS = topicsOf(4).filter(topic => topic !== '');

it('a filter covers another only if it matches all its topics', async () => {
  await fc.assert(
    fc.property(filter, filter, (outer, inner) => {
      fc.pre(covers(outer.split('/'), inner.split('/')));
      expect(TOPICS.filter(topic => matches(inner, topic) && !matches(outer, topic))).toEqual([]);
    }),
  );
  expect([
    covers('a/#'.split('/'), 'a'.split('/')),
    covers('a/+'.split('/'), 'a/b'.split('/')),
    covers('#'.split('/'), '+/b/#'.split('/')),
  ]).toEqual([true, true, true]);
});

it('keeps every lost moment in a gap, with a bounded number of gaps', () => {
  const added = Array.from(
    { length: 400 },
    (_, at): Gap => ({ fromMs: at * 5000, toMs: at * 5000 + 10, reason: at % 3 === 0 ? 'disk' : 'overload' }),
  );
  const gaps = added.reduce(withGap, []);
  expect(gaps.length).toBe(256);
  const isKept = ({ fromMs, toMs, reason }: Gap) =>
    gaps.some(gap => gap.reason === reason && gap.fromMs <= fromMs && gap.toMs >= toMs);
  expect(added.filter(gap => !isKept(gap))).toEqual([]);
});

it('names the periods in which the requested topics were not recorded', () => {
  const periods = [
    { fromMs: 10, filters: ['a/#'] },
    { fromMs: 20, filters: [] },
    { fromMs: 30, filters: ['a/b'] },
    { fromMs: 40, filters: ['#'] },
  ];
  expect(gapsOf({ periods, gaps: [], deletedUntilMs: 15 }, 'a/+')).toEqual([
    { fromMs: 10, toMs: 15, reason: 'deleted' },
    { fromMs: 20, toMs: 30, reason: 'not-recording' },
    { fromMs: 30, toMs: 40, reason: 'other-topics', filters: ['a/b'] },
  ]);
});

describe('the gaps of a cluster', () => {
  const range = { fromMs: 100, toMs: 1000 };
  const gapsWith = (
    peer: { fromMs: number; toMs?: number },
    other?: { sinceMs?: number },
    missing: string[] = [],
  ) => {
    const answers = new Map([['one', { sinceMs: 50, gaps: [], peers: [{ name: 'two', ...peer }] }]]);
    if (other !== undefined) answers.set('two', { gaps: [], peers: [], ...other } as never);
    return clusterGaps(answers, missing, range).map(
      gap => `${gap.reason} ${gap.fromMs}-${gap.toMs} ${gap.nodes}`,
    );
  };

  it('have nothing for a node that has joined later', () => {
    expect(gapsWith({ fromMs: 501 }, { sinceMs: 500 })).toEqual([]);
  });

  it('have the past of a node that has lost its files', () => {
    expect(gapsWith({ fromMs: 50 }, { sinceMs: 500 })).toEqual(['not-recording 100-500 two']);
  });

  it('have the whole membership of a node that does not record', () => {
    expect(gapsWith({ fromMs: 200 }, {})).toEqual(['not-recording 200-1000 two']);
  });

  it('have the membership of a node that has left', () => {
    expect(gapsWith({ fromMs: 200, toMs: 300 })).toEqual(['node-left 200-300 two']);
  });

  it('have the whole range of a silent node', () => {
    expect(gapsWith({ fromMs: 200 }, undefined, ['two'])).toEqual(['no-answer 100-1000 two']);
  });

  it('say nothing of the recording if no node answers', () => {
    expect(clusterGaps(new Map(), ['one'], range)).toEqual([
      { ...range, reason: 'no-answer', nodes: ['one'] },
    ]);
  });

  it('have the whole range if no node has ever recorded', () => {
    expect(clusterGaps(new Map([['one', { gaps: [], peers: [] }]]), [], range)).toEqual([
      { ...range, reason: 'not-recording', nodes: ['one'] },
    ]);
  });
});

it('remembers a node that has left until its messages would have expired', () => {
  const left = updatePeers(updatePeers([], ['two'], 10, 0), [], 20, 0);
  expect(updatePeers(left, [], 30, 20)).toEqual([{ name: 'two', fromMs: 10, toMs: 20 }]);
  expect(updatePeers(left, ['two'], 30, 20)).toEqual([{ name: 'two', fromMs: 10 }]);
  expect(updatePeers(left, [], 30, 21)).toEqual([]);
});
