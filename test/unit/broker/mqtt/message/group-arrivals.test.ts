import { expect, it } from 'vitest';
import { GroupArrivals } from '../../../../../src/broker/mqtt/message/group-arrivals.js';

const topicOf = (key: string) => ({ key, arrivals: null });
const countsOf = (all: GroupArrivals, nowMs: number) => Array.from(all.read(nowMs), ({ count }) => count);

it('adds up the topics of a group in each tenant, and counts anew after a long pause', () => {
  const all = new GroupArrivals();
  const [one, other] = [topicOf('$share/g/#'), topicOf('$share/g/#')];
  all.add('acme', one, 2);
  all.add('acme', other, 3);
  all.add('beta', topicOf('$share/g/#'), 1);
  expect([0, 100_000, 200_000].map(nowMs => countsOf(all, nowMs))).toEqual([[5, 1], [5, 1], []]);
  all.add('acme', one, 7);
  expect(countsOf(all, 900_000)).toEqual([7]);
});

it('stays small if nobody reads it', () => {
  const all = new GroupArrivals();
  for (let at = 0; at < 500; at++) all.add('acme', topicOf(`$share/${at}/${'x'.repeat(60_000)}`), 1);
  expect(countsOf(all, 0).length).toBeLessThan(100);
});
