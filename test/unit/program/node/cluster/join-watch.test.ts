import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { type JoinState, JoinWatch } from '../../../../../src/program/node/cluster/join-watch.js';

const ALONE: JoinState = {
  knowsRanges: false,
  canFound: true,
  founders: 1,
  hasOtherHosts: false,
  isSettled: false,
  seeds: [],
  silentSeeds: [],
};
const THREE = ['10.0.0.1', '10.0.0.2', '10.0.0.3'];

function start(seeds: string[], bootstrapExpect: number | 'auto', initial: Partial<JoinState> = {}) {
  const state = { ...ALONE, ...initial };
  const refusals: boolean[] = [];
  const config = { seeds, bootstrapExpect };
  const watch = new JoinWatch({ config, state: () => state, setJoining: is => refusals.push(is) });
  watch.start();
  return { watch, state, refusals };
}

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

describe('an empty node', () => {
  const WITH_ONE = { founders: 2, hasOtherHosts: true };

  it.each<[string, string[], number | 'auto', Partial<JoinState>]>([
    ['no seeds and the key set to 1', [], 1, {}],
    ['one seed and a second node', ['127.0.0.1:4800'], 'auto', WITH_ONE],
    ['localhost and a second node', ['localhost:4800'], 'auto', WITH_ONE],
    ['two of three seeds', THREE, 'auto', WITH_ONE],
    ['one of its two peers', THREE.slice(1), 'auto', WITH_ONE],
    ['a DNS name and the key', ['nodes.example'], 2, WITH_ONE],
    ['silent seeds and the key set to 1', THREE, 1, {}],
  ])('founds a cluster with %s', (_, seeds, expected, state) => {
    expect(start(seeds, expected, state).watch.lacksFounders).toBe(false);
  });

  it.each<[string, string[], Partial<JoinState>, RegExp]>([
    ['one of three seeds', THREE, {}, /needs 2 nodes .*a majority of cluster.seeds.*start more/],
    ['one of two seeds', THREE.slice(1), {}, /needs 2 nodes/],
    ['one seed, which may be itself', ['10.0.0.1'], {}, /no cluster alone.*cluster.bootstrapExpect=1/],
    [
      'a second node that stores nothing',
      ['10.0.0.1'],
      { hasOtherHosts: true },
      /second node that stores data/,
    ],
    ['no seeds', [], {}, /no cluster alone.*start a second node/],
    ['a DNS name of only itself', ['nodes.example'], {}, /DNS name.*set cluster.bootstrapExpect/],
    ['an SRV name of many nodes', ['_shoalmq._udp.example'], { ...WITH_ONE, founders: 9 }, /DNS name/],
  ])('by default founds none with %s, and says why', async (_, seeds, state, reason) => {
    const { watch, refusals } = start(seeds, 'auto', state);
    await vi.advanceTimersByTimeAsync(120_000);
    expect([watch.lacksFounders, refusals]).toEqual([true, [true]]);
    expect(`${watch.finding?.what} ${watch.finding?.remedy}`).toMatch(reason);
  });

  it('refuses clients until it knows a range and has taken its steps', async () => {
    const { watch, state, refusals } = start(['nodes.example'], 'auto');
    let finish = () => {};
    watch.addStep({
      until: 'it has read the users',
      remedy: '',
      run: () => new Promise(done => (finish = done)),
    });
    state.knowsRanges = true;
    expect(watch.lacksFounders).toBe(false);
    await vi.advanceTimersByTimeAsync(1_000);
    state.knowsRanges = false;
    expect([watch.lacksFounders, refusals]).toEqual([false, [true]]);
    expect(watch.finding?.what).toContain('refuses clients until it has read the users');
    finish();
    await vi.advanceTimersByTimeAsync(0);
    expect([watch.finding, refusals, vi.getTimerCount()]).toEqual([undefined, [true, false], 0]);
  });

  it('names the seeds that do not resolve or do not answer', () => {
    const seeds = [
      { seed: 'gone', addresses: [], error: 'ENOTFOUND' },
      { seed: 'slow', addresses: [], error: '' },
      { seed: 'known', addresses: ['10.0.0.2:4800'], error: '' },
    ];
    const { what, remedy } = start([], 2, { seeds, silentSeeds: ['10.0.0.2:4800'] }).watch.finding!;
    expect(what).toContain('gone (ENOTFOUND), slow (no answer from DNS yet) does not resolve');
    expect(what).toContain('no seed answers at 10.0.0.2:4800');
    expect(remedy).toContain('DNS records');
  });

  it('that stores nothing waits for a node with storage, unless it is told that there may be none', async () => {
    const frontend = { canFound: false, founders: 0, isSettled: true, hasOtherHosts: true };
    const [waiting, serving] = [start(['10.0.0.1'], 'auto', frontend), start(['10.0.0.1'], 1, frontend)];
    serving.watch.addStep({ until: 'it has read the users', remedy: '', run: () => new Promise(() => {}) });
    await vi.advanceTimersByTimeAsync(1_000);
    expect(waiting.watch.finding?.remedy).toContain('set cluster.bootstrapExpect to 1');
    expect([waiting.refusals, serving.refusals]).toEqual([[true], [true, false]]);
  });
});

it('a node with data ignores cluster.bootstrapExpect, and takes no steps', () => {
  const { watch, refusals } = start(THREE, 3, { knowsRanges: true });
  watch.addStep({ until: 'it has read the users', remedy: '', run: () => new Promise(() => {}) });
  expect([watch.finding, watch.lacksFounders, refusals]).toEqual([undefined, false, []]);
});
