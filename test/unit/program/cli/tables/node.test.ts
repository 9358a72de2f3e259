import { expect, it } from 'vitest';
import type { NodeRow } from '../../../../../src/admin/ops/maintenance/commands.js';
import {
  drainedText,
  drainingText,
  givingText,
  heldText,
  spreadText,
} from '../../../../../src/program/cli/tables/node.js';

const ROW: NodeRow = {
  id: 1,
  name: 'b',
  phase: 'announced',
  clients: 12,
  shedding: false,
  leads: 1,
  votes: 2,
  votesKept: 0,
  votesHeld: 0,
  missedBy: [],
  isSelf: false,
  takesClients: true,
};

it('a drain reports its remaining work', () => {
  expect(drainingText(ROW)).toBe('b: /readyz fails from now on; its 12 clients will go in a moment');
  expect(drainingText({ ...ROW, phase: 'clients', clients: 1 })).toBe(
    'b: 1 client to be sent to other nodes',
  );
  expect(drainingText({ ...ROW, phase: 'ranges' })).toBe(
    'b: no clients; 1 range to be led by others, 2 votes to move',
  );
});

it('a drained node may be stopped, with warnings about the ranges that depend on it', () => {
  expect(drainedText(ROW, false)).toBe('b is drained and may be stopped.');
  expect(drainedText(ROW, true)).toBe('b is drained and may be stopped for good.');
  expect(
    drainedText({ ...ROW, votesKept: 3, missedBy: ['map'] }, false)
      .split('\n')
      .slice(1),
  ).toEqual([
    'No other node can take 3 votes that it has: start it again before another one goes.',
    'WHILE IT IS DOWN, ranges of map can be neither read nor written.',
  ]);
});

it('votes that stay because a balancer is stopped are named, with the command that starts it', () => {
  const row = { ...ROW, votesHeld: 1 };
  expect(drainedText(row, false)).toBe(
    'b is drained and may be stopped.\n1 vote stayed with it, because an operator has stopped the balancer replica-count: start the node again before another one goes.',
  );
  expect(heldText(row)).toMatch(/^b still has 1 vote: .* "shoalmq kv balancers start replica-count"/);
});

it('a rebalance reports how many clients each node sheds, and the result', () => {
  const giving = [{ name: 'a', clients: 500, away: 166 }];
  expect(givingText({ share: 334, giving })).toBe('a share is 334 clients: a gives 166 of 500');
  expect(givingText({ share: 1, giving: [] })).toBe('no node has more than its share, which is 1 client');
  expect(spreadText([ROW, { ...ROW, name: 'c', clients: 1 }])).toBe('b: 12 clients\nc: 1 client');
});
