import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { NO_ACTION } from '../../../../../src/storage/kv/balance/balancer.js';
import { bootstrap } from '../../../../../src/storage/kv/balance/bootstrap.js';
import { MEMBER, type ReplicaStatus } from '../../../../../src/storage/kv/balance/cluster-view.js';
import { deadReplica } from '../../../../../src/storage/kv/balance/dead-replica.js';
import { leaderSpread } from '../../../../../src/storage/kv/balance/leader-spread.js';
import { merge } from '../../../../../src/storage/kv/balance/merge.js';
import { placement } from '../../../../../src/storage/kv/balance/placement.js';
import { redundant } from '../../../../../src/storage/kv/balance/redundant.js';
import { replicaCount } from '../../../../../src/storage/kv/balance/replica-count.js';
import { DEFAULT_RULES } from '../../../../../src/storage/kv/balance/rules.js';
import { split } from '../../../../../src/storage/kv/balance/split.js';
import { upgrade } from '../../../../../src/storage/kv/balance/upgrade.js';
import type { Lag } from '../../../../../src/storage/kv/replicated/lag.js';
import { RANGE_VERSION, RANGE_VERSION_MIN } from '../../../../../src/storage/kv/replicated/records.js';
import { cases } from '../../../../support/seed.js';
import { between, Model } from '../../../../support/unit/storage/kv/balance/model.js';

const KIB = 1024;
const GIB = 1024 ** 3;

describe('bootstrap', () => {
  it('makes the first ranges of all services at one store, after a while', () => {
    const boundaries = [between('a', 'b'), between('i', 'j')];
    const model = new Model(3, boundaries);
    expect(bootstrap.decide(model.input(2))).toEqual({ kind: 'content' });
    const first = bootstrap.decide(model.input(1));
    expect(first.kind).toBe('later');
    if (first.kind === 'later') model.nowMs = first.atMs;
    expect(bootstrap.decide(model.input(1))).toEqual({ kind: 'bootstrap', boundaries });
    model.settle();
    expect(model.ranges.map(({ boundary }) => boundary.start.toString())).toEqual(['a', 'i']);
    expect(model.ranges.every(({ members }) => members.length === 3)).toBe(true);
  });

  it('is left to a store that takes ranges of the service', () => {
    const model = new Model(3);
    model.servicesOf.set(1, []);
    model.settle();
    expect(model.ranges.map(({ members }) => members.map(({ store }) => store))).toEqual([[2]]);
  });

  it('waits for the data of a store that is lost', () => {
    const model = new Model(3);
    model.addRange('a', 'b', [3]);
    model.kill(3);
    model.nowMs += 3_600_000;
    expect(bootstrap.decide(model.input(1))).toEqual({ kind: 'content' });
  });
});

describe('redundant', () => {
  it('retires a replica that the leader no longer counts, and none whose members are newer than the leader’s', () => {
    const model = new Model(4);
    const range = model.addRange('a', 'b', [1, 2, 3]);
    const old: ReplicaStatus = { ...model.replica(range, 2), replica: 99, leads: false, membersAt: 1 };
    model.leftOver.set(4, [old]);
    expect(redundant.decide(model.input(4))).toEqual({ kind: 'retire', range: range.id, replica: 99 });
    // It may have gone while its range was changing.
    model.leftOver.set(4, [{ ...old, changing: true }]);
    expect(redundant.decide(model.input(4)).kind).toBe('retire');
    model.leftOver.set(4, [{ ...old, membersAt: range.membersAt + 1 }]);
    expect(redundant.decide(model.input(4))).toEqual({ kind: 'content' });
  });

  it('discards only what is empty, whichever key space is older', () => {
    const model = new Model(2);
    const mine = model.addRange('a', 'b', [1]);
    const theirs = model.addRange('a', 'b', [2]);
    mine.keySpaceId = 9;
    theirs.keySpaceId = 3;
    expect(redundant.decide(model.input(1))).toEqual({ kind: 'content' });
    expect(redundant.decide(model.input(2))).toEqual({ kind: 'content' });
    theirs.isEmpty = true;
    expect(redundant.decide(model.input(2))).toEqual({ kind: 'discard', range: theirs.id, keySpaceId: 3 });
    const input = model.input(2);
    const changing = input.view.stores.map(status => ({
      ...status,
      replicas: status.replicas.map(one => ({ ...one, changing: true })),
    }));
    expect(redundant.decide({ ...input, view: { stores: changing } }).kind).toBe('discard');
    mine.isEmpty = true;
    expect(redundant.decide(model.input(2))).toEqual({ kind: 'content' });
    expect(redundant.decide(model.input(1))).toEqual({ kind: 'discard', range: mine.id, keySpaceId: 9 });
  });

  it('asks whether a replica of a leaderless range is still a member', () => {
    const model = new Model(3);
    const whole = model.addRange('a', 'b', [1, 2, 3]);
    const gone: ReplicaStatus = {
      ...model.replica(whole, 2),
      range: 500,
      replica: 98,
      boundary: between('am', 'b'),
    };
    model.leftOver.set(2, [gone]);
    expect(redundant.decide(model.input(2))).toEqual({ kind: 'retire', range: 500, replica: 98 });
    model.leftOver.set(2, [
      { ...gone, leads: true, members: [{ replica: 98, store: 2, role: MEMBER.VOTER }] },
    ]);
    expect(redundant.decide(model.input(2))).toEqual({ kind: 'content' });
  });
});

describe('dead-replica', () => {
  it('takes out a member whose living store neither holds it nor waits for a copy', () => {
    const model = new Model(3);
    const range = model.addRange('a', 'b', [1, 2, 3]);
    const input = model.input(1);
    const lost = range.members[2]!;
    const stores = input.view.stores.map(status => ({
      ...status,
      replicas:
        status.store === 3
          ? []
          : status.replicas.map(one => ({
              ...one,
              silent: [{ replica: lost.replica, sinceMs: model.nowMs }],
            })),
    }));
    const later = { ...input, view: { stores } };
    const dueMs = model.nowMs + DEFAULT_RULES.deadAfterMs;
    expect(deadReplica.decide(later)).toEqual({ kind: 'later', atMs: dueMs });
    expect(deadReplica.decide({ ...later, nowMs: dueMs })).toMatchObject({ kind: 'change', voters: [1, 2] });
    const lags = [{ range: range.id, step: 'waiting' } as Lag];
    const waiting = { stores: stores.map(status => (status.store === 3 ? { ...status, lags } : status)) };
    expect(deadReplica.decide({ ...input, view: waiting, nowMs: dueMs })).toBe(NO_ACTION);
  });
});

describe('replica-count', () => {
  it.each([
    [1, 1],
    [2, 1],
    [3, 3],
    [4, 3],
    [7, 3],
  ])('on %i stores keeps %i voters', (stores, voters) => {
    const model = new Model(stores);
    model.addRange('a', 'b', [1]);
    model.settle();
    expect(model.ranges[0]!.members.length).toBe(voters);
  });

  it('replaces a lost store after a while, and keeps its place when nobody can take it', () => {
    const model = new Model(3);
    const range = model.addRange('a', 'b', [1, 2, 3]);
    model.kill(3);
    model.settle(DEFAULT_RULES.replaceAfterMs * 2);
    expect(range.members.map(({ store }) => store)).toEqual([1, 2, 3]);
    model.addStore();
    model.settle();
    expect(range.members.map(({ store }) => store)).toEqual([1, 2, 4]);
  });

  it('leaves a membership change alone, unless a new member’s store is lost', () => {
    const model = new Model(4);
    const range = model.addRange('a', 'b', [1, 2, 3]);
    const changing = () => {
      const input = model.input(1);
      const stores = input.view.stores.map(store => ({
        ...store,
        replicas: store.replicas.map(replica => ({ ...replica, changing: true })),
      }));
      return replicaCount.decide({ ...input, view: { stores }, rules: { ...input.rules, voters: 1 } });
    };
    expect(changing()).toEqual({ kind: 'content' });
    model.kill(3);
    model.nowMs += DEFAULT_RULES.replaceAfterMs;
    expect(changing()).toMatchObject({ kind: 'change', range: range.id, voters: [1] });
  });

  it('does not replace a store that is gone for a short time', () => {
    const model = new Model(4);
    model.addRange('a', 'b', [1, 2, 3]);
    model.kill(3);
    model.nowMs += DEFAULT_RULES.replaceAfterMs - 1;
    expect(replicaCount.decide(model.input(1))).toEqual({ kind: 'later', atMs: model.nowMs + 1 });
    model.nowMs += 1;
    expect(replicaCount.decide(model.input(1))).toMatchObject({ kind: 'change', voters: [1, 2, 4] });
  });

  it('brings the number down when the rules want fewer, and up by learners first', () => {
    const model = new Model(5);
    const range = model.addRange('a', 'b', [1, 2, 3, 4, 5]);
    model.rules = { ...DEFAULT_RULES, learners: -1 };
    model.settle();
    expect(range.members.filter(({ role }) => role === MEMBER.VOTER).length).toBe(3);
    expect(range.members.filter(({ role }) => role === MEMBER.LEARNER).length).toBe(2);
    const learners = range.members
      .filter(({ role }) => role === MEMBER.LEARNER)
      .map(({ replica }) => replica);
    model.rules = { ...DEFAULT_RULES, voters: 5 };
    model.settle();
    const voters = range.members.filter(({ role }) => role === MEMBER.VOTER).map(({ replica }) => replica);
    expect(voters).toEqual(expect.arrayContaining(learners));
  });

  it('keeps retained messages on every store, and sessions only on their voters', () => {
    const model = new Model(5, [between('s', 't'), between('t', 'u')]);
    model.rules = { ...DEFAULT_RULES, learners: 0 };
    const ranges = [model.addRange('s', 't', [1, 2, 3]), model.addRange('t', 'u', [1, 2, 3])];
    model.settle();
    expect(ranges.map(({ members }) => members.length)).toEqual([3, 5]);
  });

  it('empties a store that drains', () => {
    const model = new Model(4);
    for (let i = 0; i < 6; i++) model.addRange(`a${i}`, `a${i + 1}`, [1, 2, 3]);
    model.stores[0]!.draining = true;
    model.settle();
    for (const range of model.ranges) {
      expect(range.leader).not.toBe(1);
      expect(range.members.map(({ store }) => store).sort()).toEqual([2, 3, 4]);
    }
  });
});

describe('a store that drains', () => {
  const everywhere = [between('t', 'u')];
  const drained = (stores: number, voters: readonly number[], services: readonly number[] = [0x74]) => {
    const model = new Model(stores, everywhere);
    const range = model.addRange('t', 'u', voters);
    model.settle();
    model.stores[0]!.draining = true;
    model.servicesOf.set(1, services);
    model.settle();
    const inRole = (role: number) => range.members.filter(one => one.role === role).map(({ store }) => store);
    return { leader: range.leader, voters: inRole(MEMBER.VOTER), learners: inRole(MEMBER.LEARNER) };
  };

  it('gives its vote to another store, and stays a learner of fully replicated ranges', () => {
    expect(drained(5, [1, 2, 3])).toEqual({ leader: 2, voters: [2, 3, 4], learners: [1, 5] });
  });

  it('leads nothing, though nobody can take its vote', () => {
    const { leader, voters } = drained(3, [1, 2, 3]);
    expect(voters).toEqual([1, 2, 3]);
    expect(leader).not.toBe(1);
  });

  it('gives away the only vote there is', () => {
    expect(drained(2, [1])).toEqual({ leader: 2, voters: [2], learners: [1] });
  });

  it('for good leaves the others with as many voters as they can have', () => {
    expect(drained(3, [1, 2, 3], [])).toEqual({ leader: 2, voters: [2], learners: [1, 3] });
    expect(drained(4, [1, 2, 3], [])).toEqual({ leader: 2, voters: [2, 3, 4], learners: [1] });
  });

  it('for good is removed from all ranges as soon as it has stopped', () => {
    const model = new Model(4, everywhere);
    const range = model.addRange('t', 'u', [1, 2, 3]);
    model.stores[0]!.draining = true;
    model.servicesOf.set(1, []);
    model.settle();
    model.kill(1);
    model.settle(DEFAULT_RULES.replaceAfterMs / 5);
    expect(range.members.map(({ store }) => store)).toEqual([2, 3, 4]);
  });

  it('and then stops stays a learner until it has been lost for long', () => {
    const model = new Model(4, everywhere);
    const range = model.addRange('t', 'u', [1, 2, 3]);
    model.settle();
    model.stores[0]!.draining = true;
    model.settle();
    model.kill(1);
    model.settle(1_000);
    expect(range.members.map(({ store }) => store)).toEqual([2, 3, 4, 1]);
    model.settle(DEFAULT_RULES.replaceAfterMs);
    expect(range.members.map(({ store }) => store)).toEqual([2, 3, 4]);
  });
});

describe('leader-spread', () => {
  it('takes all ranges from a store with a full disk, unless the others are full too', () => {
    const leadersWith = (full: readonly number[]) => {
      const model = new Model(3);
      for (let i = 0; i < 3; i++) model.addRange(`a${i}`, `a${i + 1}`, [1, 2, 3]);
      for (const store of full) model.stores[store - 1]!.isFull = true;
      model.settle();
      return new Set(model.ranges.map(({ leader }) => leader));
    };
    expect([leadersWith([1]), leadersWith([1, 2, 3])]).toEqual([new Set([2, 3]), new Set([1])]);
  });

  it('evens leaders, and leaves a difference of one', () => {
    const model = new Model(3);
    for (let i = 0; i < 8; i++) model.addRange(`a${i}`, `a${i + 1}`, [1, 2, 3]);
    model.settle();
    const led = [1, 2, 3].map(id => model.ranges.filter(({ leader }) => leader === id).length);
    expect(led.toSorted()).toEqual([2, 3, 3]);
  });

  it('evens those of all services, where each has few', () => {
    const services = [between('m', 'n'), between('s', 't'), between('t', 'u')];
    const model = new Model(3, services);
    for (const [start, end] of ['mn', 'st', 'tu'] as const) model.addRange(start!, end!, [1, 2, 3]);
    model.settle();
    expect(model.ranges.map(({ leader }) => leader).toSorted()).toEqual([1, 2, 3]);
  });

  it('does not give to a store that is silent', () => {
    const model = new Model(2);
    model.addRange('a0', 'a1', [1, 2]);
    model.addRange('a1', 'a2', [1, 2]);
    const input = model.input(1);
    const stores = input.view.stores.map(status => ({
      ...status,
      replicas: status.replicas.map(one => ({
        ...one,
        silent: one.leads ? [{ replica: one.members[1]!.replica, sinceMs: 0 }] : [],
      })),
    }));
    expect(leaderSpread.decide(input).kind).toBe('transfer');
    expect(leaderSpread.decide({ ...input, view: { stores } })).toEqual({ kind: 'content' });
  });
});

describe('upgrade', () => {
  const beforeUpgrade = () => {
    const model = new Model(4);
    const range = model.addRange('a', 'b', [1, 2, 3]);
    for (const store of model.stores) store.version = RANGE_VERSION;
    return { model, range };
  };

  it('raises a range’s version when all current and possible members support it', () => {
    const { model, range } = beforeUpgrade();
    for (const late of [2, 4]) {
      model.stores[late - 1]!.version = RANGE_VERSION_MIN;
      model.settle();
      expect(range.version).toBe(RANGE_VERSION_MIN);
      model.stores[late - 1]!.version = RANGE_VERSION;
    }
    model.settle();
    expect(range.version).toBe(RANGE_VERSION);
  });

  it('waits for a member that is lost, and for one that nobody knows', () => {
    const { model, range } = beforeUpgrade();
    model.stores[2]!.version = RANGE_VERSION_MIN;
    model.kill(3);
    model.settle(DEFAULT_RULES.replaceAfterMs / 2);
    expect(range.version).toBe(RANGE_VERSION_MIN);
    const input = model.input(1);
    const stores = input.view.stores.filter(({ store }) => store !== 3);
    expect(upgrade.decide({ ...input, view: { stores } })).toEqual({ kind: 'content' });
  });
});

describe('placement', () => {
  it('moves a replica from the costliest store to the cheapest, by at most half of the gap', () => {
    const model = new Model(2);
    model.rules = { ...DEFAULT_RULES, voters: 1 };
    model.addRange('a0', 'a1', [1], { writesPerSecond: 10_000 });
    model.addRange('a1', 'a2', [1], { writesPerSecond: 3000 });
    model.addRange('a2', 'a3', [2], { writesPerSecond: 100 });
    const decision = placement.decide(model.input(1));
    expect(decision).toMatchObject({ kind: 'change', range: model.ranges[1]!.id, voters: [2] });
  });
});

describe('split and merge', () => {
  it('splits a large range until it is small enough, also on a small machine', () => {
    const model = new Model(1);
    model.addRange('a', 'b', [1], { bytes: 4 * GIB, splitKey: Buffer.from('ammmmm') });
    model.settle();
    expect(model.ranges.length).toBe(4);
    expect(model.ranges.every(({ load }) => load.bytes <= DEFAULT_RULES.splitBytes)).toBe(true);
  });

  it('waits until the load window lies after the last split', () => {
    const model = new Model(1);
    const epochSinceMs = model.nowMs - 1000;
    model.addRange('a', 'b', [1], { bytes: 4 * GIB, splitKey: Buffer.from('am'), epochSinceMs });
    expect(split.decide(model.input(1))).toEqual({ kind: 'later', atMs: epochSinceMs + 30_000 });
  });

  it('splits a range with slow queries only if they keep a core busy', () => {
    const model = new Model(1);
    const slow = { queryMicros: 1000, splitKey: Buffer.from('am'), epochSinceMs: 0 };
    const range = model.addRange('a', 'b', [1], { ...slow, queriesPerSecond: 99 });
    expect(split.decide(model.input(1))).toEqual({ kind: 'content' });
    range.load = { ...range.load, queriesPerSecond: 100 };
    expect(split.decide(model.input(1))).toMatchObject({ kind: 'split', range: range.id });
  });

  it('does not split if the coprocessor names no key, or one outside the range', () => {
    const model = new Model(1);
    const range = model.addRange('a', 'b', [1], { bytes: 4 * GIB });
    expect(split.decide(model.input(1))).toEqual({ kind: 'content' });
    range.load = { ...range.load, splitKey: Buffer.from('a') };
    expect(split.decide(model.input(1))).toEqual({ kind: 'content' });
    range.load = { ...range.load, splitKey: Buffer.from('b') };
    expect(split.decide(model.input(1))).toEqual({ kind: 'content' });
  });

  it('brings cold neighbours together and joins them, within a service', () => {
    const model = new Model(5, [between('a', 'b'), between('b', 'c')]);
    model.addRange('a', 'ag', [1, 2, 3], { bytes: KIB });
    model.addRange('ag', 'am', [3, 4, 5], { bytes: KIB });
    model.addRange('am', 'b', [2, 4, 5], { bytes: KIB });
    model.addRange('b', 'c', [1, 4, 5], { bytes: KIB });
    model.settle(DEFAULT_RULES.settleMs * 2);
    expect(model.ranges.map(({ boundary }) => boundary)).toEqual([between('a', 'b'), between('b', 'c')]);
  });

  it('merges nothing while a replica does not answer', () => {
    const model = new Model(3);
    model.addRange('a', 'ag', [1, 2, 3]);
    model.addRange('ag', 'b', [1, 2, 3]);
    model.nowMs += DEFAULT_RULES.settleMs;
    expect(merge.decide(model.input(1)).kind).toBe('merge');
    model.kill(3);
    expect(merge.decide(model.input(1))).toEqual({ kind: 'content' });
  });

  it('leaves warm or young neighbours alone', () => {
    const model = new Model(1);
    model.addRange('a', 'ag', [1], { bytes: KIB });
    const upper = model.addRange('ag', 'b', [1], { writesPerSecond: 1000 });
    expect(merge.decide(model.input(1))).toEqual({ kind: 'content' });
    upper.load = { ...upper.load, writesPerSecond: 0, epochSinceMs: model.nowMs };
    expect(merge.decide(model.input(1))).toEqual({
      kind: 'later',
      atMs: model.nowMs + DEFAULT_RULES.settleMs,
    });
  });
});

describe('all balancers together', () => {
  const load = fc.record({
    bytes: fc.integer({ min: 0, max: 3 * GIB }),
    writesPerSecond: fc.integer({ min: 0, max: 120_000 }),
    queriesPerSecond: fc.integer({ min: 0, max: 10_000 }),
    queryMicros: fc.integer({ min: 0, max: 900 }),
  });

  it('merge two ranges although placement would even out the stores by moving the lower one', () => {
    const model = new Model(4);
    model.addRange('a', 'am', [2, 1, 3], { queriesPerSecond: 5000 });
    model.addRange('am', 'b', [1, 2, 3], { queriesPerSecond: 5000 });
    model.settle(DEFAULT_RULES.settleMs * 2);
    expect(model.ranges).toHaveLength(1);
  });

  it('converge from any view to the wanted voters, with the whole key space covered', async () => {
    await fc.assert(
      fc.property(
        fc.integer({ min: 1, max: 7 }),
        fc.array(fc.tuple(load, fc.array(fc.integer({ min: 1, max: 7 }), { minLength: 1, maxLength: 5 })), {
          minLength: 1,
          maxLength: 12,
        }),
        (stores, ranges) => {
          const model = new Model(stores);
          for (const [at, [figures, places]] of ranges.entries()) {
            const last = at === ranges.length - 1;
            const start = at === 0 ? 'a' : `a${String.fromCharCode(98 + at)}`;
            const end = last ? 'b' : `a${String.fromCharCode(99 + at)}`;
            const members = [...new Set(places.map(place => ((place - 1) % stores) + 1))];
            model.addRange(start, end, members, { ...figures, splitKey: Buffer.from(`${start}m`) });
          }
          model.settle(DEFAULT_RULES.settleMs * 2);
          const sorted = model.ranges.toSorted((a, b) => Buffer.compare(a.boundary.start, b.boundary.start));
          expect(sorted[0]!.boundary.start).toEqual(Buffer.from('a'));
          expect(sorted.at(-1)!.boundary.end).toEqual(Buffer.from('b'));
          for (const [at, { boundary, members }] of sorted.entries()) {
            if (at > 0) expect(boundary.start).toEqual(sorted[at - 1]!.boundary.end);
            const voters = members.filter(({ role }) => role === MEMBER.VOTER).length;
            expect(voters).toBeGreaterThanOrEqual(stores >= 3 ? 3 : 1);
            expect(voters).toBeLessThanOrEqual(3);
          }
        },
      ),
      { numRuns: cases(4) },
    );
  });
});
