import { expect, it } from 'vitest';
import { PROBE_MS_MAX } from '../../../src/base/outside-server.js';
import { timingsAt } from '../../../src/base/timings.js';
import { ServerState } from '../../../src/ops/servers/server-state.js';

const ROUNDS_OF_A_MINUTE = Math.floor((60_000 - PROBE_MS_MAX) / timingsAt(1).serverRoundMs);
const failed = (count: number) => ({ answered: 0, failed: count, reason: '503' });
const answered = (count: number) => ({ answered: count, failed: 0 });

function afterQuietRounds(state: ServerState, rounds: number, probed?: string): string | undefined {
  for (let round = 0; round < rounds; round++) if (state.onRound([])) state.onProbe(probed);
  return state.problem;
}

it('finds a dead server within a minute without any request, and its return in the next round', () => {
  const state = new ServerState();
  expect(afterQuietRounds(state, ROUNDS_OF_A_MINUTE, 'refused')).toBe('refused');
  expect(afterQuietRounds(state, 1)).toBeUndefined();
});

it('believes failed requests more than a probe, but for less than a minute', () => {
  const state = new ServerState();
  state.onRound([failed(1)]);
  expect(afterQuietRounds(state, 5)).toBe('503');
  expect(afterQuietRounds(state, ROUNDS_OF_A_MINUTE - 5)).toBeUndefined();
});

it('judges the requests of all threads together, and does not probe a server that answers', () => {
  const state = new ServerState();
  expect([state.onRound([answered(1), failed(9)]), state.problem]).toEqual([true, '503']);
  expect([state.onRound([answered(9), failed(1)]), state.problem]).toEqual([false, undefined]);
});
