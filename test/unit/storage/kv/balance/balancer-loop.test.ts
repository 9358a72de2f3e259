import { describe, expect, it } from 'vitest';
import type { Balancer, Decision, Retire } from '../../../../../src/storage/kv/balance/balancer.js';
import { BalancerLoop } from '../../../../../src/storage/kv/balance/balancer-loop.js';
import { changedRules, DEFAULT_RULES } from '../../../../../src/storage/kv/balance/rules.js';
import { Model } from '../../../../support/unit/storage/kv/balance/model.js';

const RETIRE: Retire = { kind: 'retire', range: 1, replica: 2 };

function always(name: string, decision: () => Decision): Balancer {
  return { name, decide: decision };
}

describe('BalancerLoop', () => {
  const input = (nowMs: number) => ({ ...new Model(1).input(1), nowMs });

  it('keeps one command in flight, and polls again after a pause', () => {
    const balancerLoop = new BalancerLoop([always('one', () => RETIRE)]);
    expect(balancerLoop.decide(input(0))).toBe(RETIRE);
    expect(balancerLoop.decide(input(10_000))).toBeUndefined();
    expect(balancerLoop.nextDeadlineMs).toBe(Number.POSITIVE_INFINITY);
    balancerLoop.finished(true, 10_000, 0.5);
    expect(balancerLoop.nextDeadlineMs).toBe(10_600);
    expect(balancerLoop.decide(input(10_599))).toBeUndefined();
    expect(balancerLoop.decide(input(10_600))).toBe(RETIRE);
  });

  it('backs off a failing balancer exponentially, and polls the others meanwhile', () => {
    const other: Retire = { ...RETIRE, range: 9 };
    const balancerLoop = new BalancerLoop([always('failing', () => RETIRE), always('other', () => other)]);
    expect(balancerLoop.decide(input(0))).toBe(RETIRE);
    balancerLoop.finished(false, 0, 0);
    expect(balancerLoop.decide(input(1000))).toBe(other);
    balancerLoop.finished(true, 1000, 0);
    expect(balancerLoop.decide(input(5000))).toBe(RETIRE);
    balancerLoop.finished(false, 5000, 0);
    expect(balancerLoop.states()[0]).toMatchObject({ commands: 2, failures: 2, restsUntilMs: 15_000 });
    expect(balancerLoop.decide(input(14_999))).toBe(other);
  });

  it('is told to stop and start balancers by name', () => {
    const balancerLoop = new BalancerLoop([always('one', () => RETIRE)]);
    expect(balancerLoop.setRunning('another', false)).toBe(false);
    expect(balancerLoop.setRunning('one', false)).toBe(true);
    expect(balancerLoop.decide(input(0))).toBeUndefined();
    expect(balancerLoop.states()[0]).toMatchObject({ name: 'one', running: false, commands: 0 });
    balancerLoop.setRunning('one', true);
    expect(balancerLoop.decide(input(0))).toBe(RETIRE);
  });

  it('wakes at the earliest time that a balancer named', () => {
    const balancerLoop = new BalancerLoop([
      always('late', () => ({ kind: 'later', atMs: 9000 })),
      always('early', () => ({ kind: 'later', atMs: 4000 })),
    ]);
    expect(balancerLoop.decide(input(0))).toBeUndefined();
    expect(balancerLoop.nextDeadlineMs).toBe(4000);
  });
});

describe('changedRules', () => {
  it('changes what is named and keeps the rest', () => {
    expect(changedRules(DEFAULT_RULES, { voters: 5 })).toEqual({ ...DEFAULT_RULES, voters: 5 });
    expect(changedRules(DEFAULT_RULES, { placementSlack: 0.5 })).toMatchObject({ placementSlack: 0.5 });
  });

  it.each([
    [{ voter: 3 }, /no rule is called voter; there are voters, /],
    [{ voters: 4 }, /voters must be an odd number, not 4/],
    [{ voters: 11 }, /voters must be a whole number from 1 to 9, not 11/],
    [{ voters: 1.5 }, /voters must be a whole number/],
    [{ settleMs: '5s' }, /settleMs must be a whole number from 1000 to 86400000, not 5s/],
    [{ deadAfterMs: Number.NaN }, /deadAfterMs must be/],
    [{ toString: 1 }, /no rule is called toString/],
    [{ splitBytes: 64 * 1024 * 1024 }, /mergeBytes must be at most half of splitBytes/],
    [{ mergeWritesPerSecond: 30_000 }, /mergeWritesPerSecond must be at most half/],
  ])('refuses %o and says why', (changes, why) => {
    expect(changedRules(DEFAULT_RULES, changes)).toMatch(why);
  });
});
