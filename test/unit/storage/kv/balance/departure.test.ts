import { describe, expect, it } from 'vitest';
import { departure, MOVES_VOTES } from '../../../../../src/storage/kv/balance/departure.js';
import { SERVICE } from '../../../../../src/storage/kv/keys.js';
import { pictureOf, type RangeSpec } from '../../../../support/unit/admin/ops/storage/stores.js';

const RANGE: RangeSpec = { id: 1, stores: [1, 2, 3] };

function of(
  stores: number,
  range: RangeSpec,
  more: Parameters<typeof pictureOf>[2] = {},
  isForGood = false,
  stopped: readonly string[] = [],
) {
  const {
    stranded,
    electing: _,
    ...counts
  } = departure(pictureOf(stores, [range], more), stopped, [1], isForGood);
  return { ...counts, stranded: [...stranded] };
}

describe('a departing store', () => {
  it('gives up leadership, and its vote where another can take it', () => {
    expect(of(4, RANGE)).toEqual({ leads: 1, votes: 1, held: 0, kept: 0, stranded: [] });
    expect(of(3, RANGE)).toEqual({ leads: 1, votes: 0, held: 0, kept: 1, stranded: [] });
    expect(of(3, { ...RANGE, leader: 2 })).toEqual({ leads: 0, votes: 0, held: 0, kept: 1, stranded: [] });
    expect(of(2, { id: 1, stores: [1], learners: [2] })).toMatchObject({ leads: 1, votes: 1, kept: 0 });
  });

  it('strands a range whose other voters are no majority, not counting draining stores', () => {
    const missed = [SERVICE.MAP];
    expect(of(1, { id: 1, stores: [1] })).toEqual({ leads: 0, votes: 0, held: 0, kept: 1, stranded: missed });
    expect(of(3, RANGE, { 3: { alive: false } }).stranded).toEqual(missed);
    expect(of(3, RANGE, { 3: { draining: true } }).stranded).toEqual(missed);
    expect(of(4, RANGE, { 3: { draining: true } }).stranded).toEqual([]);
    expect(of(3, { ...RANGE, leader: 0 }).stranded).toEqual(missed);
  });

  it('keeps its movable votes while the replica-count balancer is stopped', () => {
    const held = (stores: number, range: RangeSpec, isForGood: boolean) =>
      of(stores, range, {}, isForGood, [MOVES_VOTES]);
    expect(held(4, RANGE, false)).toEqual({ leads: 1, votes: 0, held: 1, kept: 0, stranded: [] });
    expect(held(3, RANGE, false)).toEqual({ leads: 1, votes: 0, held: 0, kept: 1, stranded: [] });
    expect(held(3, RANGE, true)).toEqual({ leads: 1, votes: 0, held: 1, kept: 0, stranded: [] });
    const lone = { leads: 0, votes: 0, held: 1, kept: 0, stranded: [SERVICE.MAP] };
    for (const isForGood of [false, true])
      expect(held(2, { id: 1, stores: [1], learners: [2] }, isForGood)).toEqual(lone);
    expect(of(4, RANGE, {}, false, ['merge'])).toMatchObject({ votes: 1, held: 0 });
  });

  it('that leaves for good keeps no vote if another store exists', () => {
    expect(of(3, RANGE, {}, true)).toEqual({ leads: 1, votes: 1, held: 0, kept: 0, stranded: [] });
    expect(of(1, { id: 1, stores: [1] }, {}, true).stranded).toEqual([SERVICE.MAP]);
  });
});

describe('a departure beside other changes', () => {
  it('does not count on a restored voter', () => {
    expect(of(3, { ...RANGE, more: { restored: true } }).stranded).toEqual([SERVICE.MAP]);
  });

  it('strands a range whose draining voters have no other store to give their votes to', () => {
    const range = { id: 1, stores: [2, 3, 4] };
    expect(of(4, range, { 3: { draining: true }, 4: { draining: true } }).stranded).toEqual([SERVICE.MAP]);
    expect(of(4, range, { 4: { draining: true } }).stranded).toEqual([]);
  });

  it('counts a range without a leader as electing only if it has a majority', () => {
    const electing = (range: RangeSpec, more = {}) =>
      departure(pictureOf(3, [range], more), [], [1], false).electing;
    expect(electing(RANGE)).toBe(0);
    expect(electing({ ...RANGE, leader: 0 })).toBe(1);
    expect(electing({ ...RANGE, leader: 0 }, { 2: { alive: false }, 3: { alive: false } })).toBe(0);
  });

  it('is not over until the successor has the vote', () => {
    const range = { id: 1, stores: [2, 3, 4], learners: [1] };
    expect(of(4, { ...range, more: { changing: true } }).votes).toBe(1);
    expect(of(4, range).votes).toBe(0);
  });

  it('for good is not over while the successor of the only voter is down without its copy', () => {
    const range = { id: 1, stores: [2], learners: [1], leader: 1, more: { changing: true } };
    const view = pictureOf(2, [range], { 2: { alive: false, replicas: [] } });
    expect(departure(view, [], [1], true).votes).toBe(1);
  });
});
