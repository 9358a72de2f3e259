import { describe, expect, it } from 'vitest';
import { arrival } from '../../../../../src/storage/kv/balance/arrival.js';
import { type ClusterView, statusOf } from '../../../../../src/storage/kv/balance/cluster-view.js';
import { replicaCount } from '../../../../../src/storage/kv/balance/replica-count.js';
import { DEFAULT_RULES } from '../../../../../src/storage/kv/balance/rules.js';
import { NOW_MS, pictureOf, type RangeSpec } from '../../../../support/unit/admin/ops/storage/stores.js';

const RANGE: RangeSpec = { id: 1, stores: [1, 2, 3] };
const INPUT = { rules: DEFAULT_RULES, nowMs: NOW_MS };
/** The store 3 was lost a moment ago, and its node has returned with the store 4. */
const RETURNED = { 3: { alive: false, sinceMs: NOW_MS - 5_000 }, 4: { name: 'apply-0@c', sinceMs: NOW_MS } };

/** Returns the names of the figures that keep a store from being ready. */
function waits(view: ClusterView, store: number, stopped: string[] = []): string {
  const figures = Object.entries(arrival({ ...INPUT, view, stopped }, statusOf(view, store)!));
  return figures.flatMap(([name, count]) => (count > 0 ? [name] : [])).join();
}

function decide(view: ClusterView) {
  return replicaCount.decide({ ...INPUT, self: 1, view, services: [], jitter: 0 });
}

describe('a voter whose node returns with a new store', () => {
  it('is replaced at once', () => {
    expect(decide(pictureOf(4, [RANGE], RETURNED))).toMatchObject({ kind: 'change', voters: [1, 2, 4] });
  });

  it('is expected back if the name is shared by several nodes, or by one that has long been running', () => {
    const shared = { ...RETURNED, 2: { name: 'apply-0@c' } };
    expect(decide(pictureOf(4, [RANGE], shared)).kind).toBe('later');
    const older = { ...RETURNED, 4: { name: 'apply-0@c', sinceMs: 0 } };
    expect(decide(pictureOf(4, [RANGE], older)).kind).toBe('later');
  });
});

describe('a store that has started', () => {
  it('waits until its replica has caught up', () => {
    expect(waits(pictureOf(3, [{ ...RANGE, more: { catchingUp: true } }]), 3)).toBe('behind');
    expect(waits(pictureOf(3, [RANGE], { 3: { replicas: [] } }), 3)).toBe('lacking');
    expect(waits(pictureOf(3, [RANGE]), 3)).toBe('');
  });

  it('waits for a vote that it is about to get, until the change has ended', () => {
    const growing = pictureOf(3, [{ id: 1, stores: [1] }]);
    expect(waits(growing, 3)).toBe('votes');
    expect(waits(growing, 3, ['replica-count'])).toBe('');
    expect(waits(pictureOf(3, [{ ...RANGE, more: { changing: true } }]), 3)).toBe('votes');
    expect(waits(pictureOf(4, [RANGE]), 4)).toBe('');
  });

  it('waits until its predecessor is replaced, also by another store and in a range without data', () => {
    expect(waits(pictureOf(4, [RANGE], RETURNED), 4)).toBe('votes');
    expect(waits(pictureOf(5, [{ ...RANGE, learners: [5] }], RETURNED), 4)).toBe('votes');
    expect(waits(pictureOf(4, [{ ...RANGE, more: { isEmpty: true } }], RETURNED), 4)).toBe('votes');
    expect(waits(pictureOf(4, [{ id: 1, stores: [1, 2, 4] }], RETURNED), 4)).toBe('');
  });

  it('waits for a change that removes its predecessor, even if a new voter is lost', () => {
    const stuck = { id: 1, stores: [1, 4, 5], more: { changing: true } };
    expect(waits(pictureOf(5, [stuck], { ...RETURNED, 5: { alive: false } }), 4)).toBe('votes');
  });

  it('does not wait for the voters of a new cluster, or for other nodes that are down', () => {
    expect(waits(pictureOf(3, [{ id: 1, stores: [1], more: { isEmpty: true } }]), 3)).toBe('');
    expect(waits(pictureOf(3, [{ ...RANGE, more: { changing: true } }], { 2: { alive: false } }), 3)).toBe(
      '',
    );
  });

  it('cannot judge a range without a leader, a missing service, or a voter of its own name', () => {
    expect(waits(pictureOf(3, [{ ...RANGE, leader: 0 }]), 3)).toBe('undecided');
    expect(waits(pictureOf(3, []), 3)).toBe('undecided');
    expect(waits(pictureOf(4, [RANGE], { 4: { name: 'apply-0@c' } }), 4)).toBe('undecided');
  });
});
