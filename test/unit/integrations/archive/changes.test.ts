import { expect, it } from 'vitest';
import { awaitPending, type NodeState } from '../../../../src/integrations/archive/changes.js';
import { doubtAbout } from '../../../../src/integrations/archive/words.js';

it('waits for the nodes that are at work, and names those that are absent or have a problem', async () => {
  const node = (name: string, state: Partial<NodeState> = {}) => ({
    node: name,
    hasApplied: true,
    isDeleting: false,
    ...state,
  });
  const failing = node('failing', { isDeleting: true, problem: 'its disk is full' });
  const reports = [
    [node('slow', { hasApplied: false }), node('dying', { isDeleting: true }), failing],
    [node('slow', { isDeleting: true }), failing],
    [node('slow'), failing],
  ];
  const waits: unknown[] = [];
  const left = await awaitPending(
    ['absent', 'dying', 'failing', 'slow'],
    async () => reports.shift()!,
    async busy => waits.push(busy),
  );
  expect(waits).toEqual([['slow', 'dying'], ['slow']]);
  expect(left).toEqual(['absent', 'dying', 'failing']);
});

it('doubts a star and a list, but no other filter', () => {
  const doubted = ['plant/*', 'home/a, home/b', 'home/a,home/b', 'a; b'];
  const plain = ['plant/#', 'living room/+/lamp', 'place/48.1,11.5', 'a,b'];
  expect([...doubted, ...plain].filter(doubtAbout)).toEqual(doubted);
});
