import { describe, expect, it } from 'vitest';
import { Gaps, Outages } from '../../../../../src/admin/ops/serving/gaps.js';
import {
  ALL_SESSIONS,
  type KeySpan,
  unreachedRanges,
} from '../../../../../src/admin/ops/serving/unreached.js';
import { type Survey, Unserved } from '../../../../../src/admin/ops/serving/unserved.js';

const LOWER = { start: ALL_SESSIONS.start, end: `${ALL_SESSIONS.start}m` };
const UPPER = { start: LOWER.end, end: ALL_SESSIONS.end };

it.each([
  ['a local replica that hears its leader', { server: 1, isLinked: false }, true],
  ['a local replica without a leader', { server: 1, leader: 0 }, false],
  ['a linked leader', {}, true],
  ['a leader behind a broken link', { isLinked: false }, false],
  ['a leader on the same node', { isLinked: false, node: 1 }, true],
  ['a former leader', { leads: false }, false],
])('whether a range is reached through %s', (_, change, isReached) => {
  const { server, leader, isLinked, node, leads } = {
    server: 2,
    leader: 2,
    isLinked: true,
    node: 2,
    leads: true,
    ...change,
  };
  const range = { range: 7, leads, boundary: { start: Buffer.from('a'), end: Buffer.from('b') } };
  const stores = [
    { store: 1, node: 1, replicas: [] },
    { store: 2, node, alive: true, replicas: [range] },
  ];
  const directory = { ranges: [range], leaderOf: () => leader, serverOf: () => server };
  expect(unreachedRanges(directory, { stores }, 1, () => isLinked)).toEqual(
    isReached ? [] : [{ start: 'a', end: 'b' }],
  );
});

describe('stored sessions', () => {
  function run(
    seconds: number,
    unreached: KeySpan[] | undefined,
    survey: Partial<Survey>,
    unserved = new Unserved(),
  ) {
    for (let second = 0; second < seconds; second++) {
      if (unreached !== undefined) unserved.report(unreached);
      unserved.second({ isInMinority: false, others: [], ...survey });
    }
    return unserved;
  }

  it('are left by a minority, after it has warned the load balancer, and only while it cannot serve them', () => {
    const minority = { isInMinority: true };
    const unserved = run(8, [LOWER], minority);
    expect(unserved).toMatchObject({ isWorseThanOthers: true, abandoned: [] });
    expect(run(1, [LOWER], minority, unserved).abandoned).toEqual([LOWER]);
    expect(run(1, [], minority, unserved)).toMatchObject({ isWorseThanOthers: false, abandoned: [] });
    expect(run(8, [LOWER], minority, unserved).abandoned).toEqual([]);
  });

  it('are left only in the ranges that another node reaches', () => {
    expect(run(10, [LOWER, UPPER], { others: [[LOWER], [ALL_SESSIONS]] }).abandoned).toEqual([UPPER]);
  });

  it('stay if nobody reaches their range, and if another node finds its new leader a little sooner', () => {
    const unserved = run(60, [ALL_SESSIONS], { others: [[LOWER, UPPER]] });
    expect(unserved).toMatchObject({ isWorseThanOthers: false, reachesNothing: true });
    expect(run(4, [ALL_SESSIONS], { others: [[]] }, unserved).abandoned).toEqual([]);
  });

  it('send refused publishers away only if another node has said that it reaches the range', () => {
    expect(run(10, [LOWER], { others: [[UPPER]] }).redirectsPublishers).toBe(true);
    expect(run(8, [LOWER], { others: [[UPPER]] }).redirectsPublishers).toBe(false);
    expect(run(60, [LOWER], { isInMinority: true, others: [[LOWER]] }).redirectsPublishers).toBe(false);
  });

  it('keep the publishers of a minority if the quorum returns, and another node finds the leader a little sooner', () => {
    const unserved = run(60, [LOWER], { isInMinority: true });
    expect(run(4, [LOWER], { others: [[]] }, unserved).redirectsPublishers).toBe(false);
    expect(run(1, [LOWER], { others: [[]] }, unserved).redirectsPublishers).toBe(true);
  });

  it('are left if the store thread stands still', () => {
    expect(run(11, undefined, { others: [[]] }).abandoned).toEqual([ALL_SESSIONS]);
  });
});

describe('a gap', () => {
  const givenUp = { startMs: 0, endMs: 9_000, wasGivenUp: true };
  const brief = { ...givenUp, wasGivenUp: false };

  it.each([
    ['the node that two others have given up', 3, [givenUp, givenUp], true],
    ['that node if only one has lost messages', 3, [givenUp, brief], true],
    ['a short cut', 3, [brief, brief], false],
    ['a healthy node', 3, [givenUp], false],
    ['the larger side of five', 5, [givenUp, givenUp], false],
    ['faults of two other nodes in a row', 3, [givenUp, { ...givenUp, startMs: 9_500, endMs: 9_900 }], false],
  ])('for %s', (_, members, outages, isGap) => {
    const gaps = new Gaps();
    for (const [from, outage] of outages.entries()) gaps.report(from, outage, 10_000);
    const ends = [11_000, 12_000, 13_000].map(nowMs => gaps.second(members, nowMs));
    expect(ends).toEqual([undefined, isGap ? 9_000 : undefined, undefined]);
  });

  it.each([
    ['is not hidden by a later short outage of one link', [1, 2], 9_900],
    ['does not arise from a report that one node has repeated', [1, 1], undefined],
  ])('%s', (_, senders, endMs) => {
    const gaps = new Gaps();
    for (const from of senders) gaps.report(from, givenUp, 9_000);
    gaps.report(1, { ...brief, startMs: 9_500, endMs: 9_900 }, 10_000);
    expect(gaps.second(3, 12_000)).toBe(endMs);
  });

  it('does not arise from an old report when further members are lost', () => {
    const gaps = new Gaps();
    gaps.report(1, givenUp, 10_000);
    expect([gaps.second(3, 12_000), gaps.second(2, 20_000)]).toEqual([undefined, undefined]);
  });

  it('is still reported if the node fails again before it has heard of it', () => {
    const outages = new Outages();
    outages.down(1, true, 0);
    outages.second(() => false, 5_000);
    outages.down(1, false, 6_000);
    outages.second(() => true, 7_000);
    expect(outages.ended.size).toBe(0);
    outages.second(() => false, 9_000);
    expect([...outages.ended]).toEqual([[1, givenUp]]);
  });
});
