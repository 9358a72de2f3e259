import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { type JoinState, JoinWatch } from '../../../src/node/cluster/join-watch.js';

const ALONE: JoinState = {
  knowsRanges: false,
  canFound: true,
  founders: 1,
  hasOtherHosts: false,
  isSettled: false,
  seeds: [],
  silentSeeds: [],
};

function start(expected: number, initial: Partial<JoinState> = {}) {
  const state = { ...ALONE, ...initial };
  const refusals: boolean[] = [];
  const watch = new JoinWatch({ expected, state: () => state, setRefusing: is => refusals.push(is) });
  watch.start();
  return { watch, state, refusals };
}

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

describe('an empty node', () => {
  it('may found a cluster alone by default, and is not ready before it has, but refuses no client', () => {
    const { watch, state, refusals } = start(1);
    state.isSettled = true;
    expect(watch.lacksFounders).toBe(false);
    expect(watch.finding?.remedy).toContain('set cluster.bootstrapExpect to a majority');
    state.knowsRanges = true;
    expect(watch.finding).toBeUndefined();
    expect(refusals).toEqual([]);
  });

  it('founds no cluster with too few nodes, and refuses clients until it knows a range', () => {
    const { watch, state, refusals } = start(3, { founders: 2, hasOtherHosts: true });
    expect(watch.lacksFounders).toBe(true);
    expect(watch.finding?.what).toContain('needs 3 nodes that store data (cluster.bootstrapExpect)');
    state.founders = 3;
    vi.advanceTimersByTime(1_000);
    expect([watch.lacksFounders, refusals.at(-1)]).toEqual([false, true]);
    state.knowsRanges = true;
    vi.advanceTimersByTime(1_000);
    expect([watch.finding, refusals.at(-1), vi.getTimerCount()]).toEqual([undefined, false, 0]);
  });

  it('joins an existing cluster through one node, and stays a member when that node is gone', () => {
    const { watch, state } = start(3);
    state.knowsRanges = true;
    expect(watch.lacksFounders).toBe(false);
    state.knowsRanges = false;
    expect(watch.finding).toBeUndefined();
  });

  it('names the seeds that do not resolve or do not answer', () => {
    const seeds = [
      { seed: 'gone', addresses: [], error: 'ENOTFOUND' },
      { seed: 'slow', addresses: [], error: '' },
      { seed: 'known', addresses: ['10.0.0.2:4800'], error: '' },
    ];
    const { what, remedy } = start(2, { seeds, silentSeeds: ['10.0.0.2:4800'] }).watch.finding!;
    expect(what).toContain('gone (ENOTFOUND), slow (no answer from DNS yet) does not resolve');
    expect(what).toContain('no seed answers at 10.0.0.2:4800');
    expect(remedy).toContain('DNS records');
  });

  it('that stores nothing needs no range by default, because its cluster may have no storage', () => {
    const { watch, state } = start(1, { canFound: false, founders: 0 });
    expect([watch.lacksFounders, watch.finding?.severity]).toEqual([false, 'wrong']);
    state.isSettled = true;
    expect(watch.finding).toBeUndefined();
  });
});

it('a node with data ignores cluster.bootstrapExpect', () => {
  const { watch, refusals } = start(3, { knowsRanges: true });
  expect([watch.finding, watch.lacksFounders, refusals]).toEqual([undefined, false, []]);
});
