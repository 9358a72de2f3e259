import { expect, it } from 'vitest';
import { Origin } from '../../../../src/broker/routes/origin.js';
import { WANTS } from '../../../../src/common/contract/interest.js';
import { cases, randomFor } from '../../../support/seed.js';

const STATE = { wants: 0, announced: 0, isEmpty: false };
const routeOf = (members: number, shard = 0) => ({
  filter: 'jobs/#',
  group: 'crew',
  ordered: false,
  shard,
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

it('tells other nodes the size of a group within a second, in whatever order members come and go', () => {
  const random = randomFor('turnover of a group');
  for (let run = 0; run < cases(200); run++) {
    const origin = new Origin(1);
    const membersByShard = [0, 0];
    let announcedSize = 0;
    const announce = () =>
      origin.takeChanges((_tenant, { wants, weight }) => {
        announcedSize = wants === 0 ? 0 : weight;
      });

    const changeMembers = () => {
      const shard = random.below(membersByShard.length);
      const before = membersByShard[shard]!;
      const members = random.pick([0, 0, 1, 2, 20, before + 1]);
      membersByShard[shard] = members;
      if (members > 0) origin.added('t', routeOf(members, shard), before || -1, STATE);
      else if (before > 0) origin.removed('t', routeOf(before, shard), before, STATE);
    };
    const passSecond = () => {
      origin.second();
      announce();
      expect(announcedSize, `run ${run}`).toBe(membersByShard[0]! + membersByShard[1]!);
    };
    const steps = [changeMembers, changeMembers, changeMembers, announce, announce, () => origin.tick()];
    for (let second = 0; second < 5; second++) {
      for (let left = random.below(30); left > 0; left--) random.pick(steps)();
      passSecond();
    }
  }
});
