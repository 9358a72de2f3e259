import { expect, it } from 'vitest';
import { WANTS } from '../../src/contract/interest.js';
import { Origin } from '../../src/routes/origin.js';

const STATE = { wants: 0, announced: 0, isEmpty: false };
const routeOf = (members: number) => ({
  filter: 'jobs/#',
  group: 'crew',
  ordered: false,
  shard: 0,
  wants: WANTS.LIVE,
  members,
});

it('keeps a group announced that has emptied and filled again while a change of its weight was pending', () => {
  const origin = new Origin(1);
  const weights: number[] = [];
  const announce = () => origin.takeChanges((_tenant, { weight }) => weights.push(weight));
  origin.added('t', routeOf(2), -1, STATE);
  announce();
  origin.added('t', routeOf(1), 2, STATE);
  origin.removed('t', routeOf(1), 1, STATE);
  announce();
  origin.added('t', routeOf(3), -1, STATE);
  announce();
  origin.second();
  announce();
  expect(weights).toEqual([2, 0, 3]);

  origin.added('t', routeOf(2), 3, STATE);
  origin.second();
  announce();
  expect(weights).toEqual([2, 0, 3, 2]);
});
