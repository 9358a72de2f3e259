import { expect, it } from 'vitest';
import { ServerState } from '../../../../../src/admin/ops/servers/server-state.js';
import type { Failure } from '../../../../../src/common/base/outside-server.js';

const REFUSED: Failure = { reason: 'refused', isUnreachable: true };
const BAD_GATEWAY: Failure = { reason: '502' };
const ONE_CLIENT: Failure = { reason: '500', isMild: true };

const failed = (count: number, failure = BAD_GATEWAY) => ({ answered: 0, failed: count, failure });
const answered = (count: number) => ({ answered: count, failed: 0 });

/** Plays rounds without a request, and returns the number of probes. */
function idle(state: ServerState, rounds: number, probed?: Failure, quietRoundsMax = 0): number {
  let probes = 0;
  for (let round = 0; round < rounds; round++)
    if (state.onRound([], quietRoundsMax)) {
      probes++;
      state.onProbe(probed);
    }
  return probes;
}

it('probes a new server once, and again only by the setting', () => {
  const state = new ServerState();
  expect([idle(state, 100), idle(state, 100, undefined, 4)]).toEqual([1, 25]);
});

it('gives a server some time to start, and finds its return in the next round', () => {
  const state = new ServerState();
  expect([idle(state, 4, REFUSED), state.failure]).toEqual([4, { ...REFUSED, isMild: true }]);
  expect([idle(state, 1, REFUSED), state.failure]).toEqual([1, REFUSED]);
  expect([idle(state, 100), state.failure]).toEqual([1, undefined]);
});

it('keeps a failure that no probe shows until a request is answered', () => {
  const state = new ServerState();
  state.onRound([failed(1)]);
  expect([idle(state, 100, undefined, 4), state.failure]).toEqual([1, BAD_GATEWAY]);
  state.onRound([failed(1, ONE_CLIENT)]);
  expect(state.failure).toBe(BAD_GATEWAY);
  state.onRound([answered(1)]);
  expect(state.failure).toBeUndefined();
});

it.each([
  [REFUSED, 0],
  [{ reason: 'no such table' }, 1],
])('ends %j by a probe after %i failed ones', (failure, failedProbes) => {
  const state = new ServerState();
  state.onRound([failed(1, failure)]);
  idle(state, failedProbes, failure);
  expect(state.failure).toBe(failure);
  expect([idle(state, 100), state.failure]).toEqual([1, undefined]);
});

it('judges the requests of all threads together, and ignores a probe that they have outdated', () => {
  const state = new ServerState();
  expect(state.onRound([answered(1), failed(1, ONE_CLIENT), failed(9)])).toBe(true);
  expect(state.failure).toBe(BAD_GATEWAY);
  expect(state.onRound([answered(9), failed(1)])).toBe(false);
  state.onProbe(REFUSED);
  expect(state.failure).toBeUndefined();
});
