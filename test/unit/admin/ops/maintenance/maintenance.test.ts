import { describe, expect, it } from 'vitest';
import {
  type Drain,
  distribute,
  excesses,
  Maintenance,
  type Steps,
} from '../../../../../src/admin/ops/maintenance/plan.js';

const TICK_MS = 100;
const DRAIN: Drain = { kind: 'drain', noticeMs: 1_000, clientsPerSecond: 50, isForGood: false };

/** A node with clients that go when they are told to, of which some come back. */
class Node {
  readonly machine = new Maintenance();
  nowMs = 5_000;
  clients: number;
  isEmpty = false;
  isMoving = false;
  returning = 0;
  steps: Steps = { clients: 0, refusesNewcomers: false, stores: 'no' };

  constructor(clients: number) {
    this.clients = clients;
  }

  pass(ms: number): Steps {
    for (const endMs = this.nowMs + ms; this.nowMs < endMs;) {
      this.nowMs += TICK_MS;
      this.steps = this.machine.tick(this);
      this.clients -= Math.round(this.steps.clients * (1 - this.returning));
    }
    return this.steps;
  }
}

describe('a node that is drained', () => {
  it('fails its probe, then redirects clients at a set rate, and then gives up its ranges', () => {
    const node = new Node(100);
    node.machine.apply(DRAIN, node.nowMs);
    expect(node.machine.phase).toBe('announced');
    expect(node.pass(900)).toEqual({ clients: 0, refusesNewcomers: false, stores: 'no' });
    expect(node.clients).toBe(100);
    node.pass(1_100);
    expect(node.machine.phase).toBe('clients');
    expect(node.clients).toBeGreaterThan(40);
    expect(node.clients).toBeLessThan(60);
    expect(node.steps.refusesNewcomers).toBe(true);
    expect(node.pass(1_500).stores).toBe('yes');
    expect([node.machine.phase, node.clients]).toEqual(['ranges', 0]);
    node.isEmpty = true;
    node.pass(TICK_MS);
    expect(node.machine.phase).toBe('drained');
    node.machine.apply({ kind: 'undrain' }, node.nowMs);
    expect(node.machine.isBusy).toBe(false);
    expect(node.pass(TICK_MS)).toEqual({ clients: 0, refusesNewcomers: false, stores: 'no' });
  });

  it('waits until the backlogs of its shared groups have moved', () => {
    const node = new Node(1);
    node.isEmpty = node.isMoving = true;
    node.machine.apply(DRAIN, node.nowMs);
    node.pass(5_000);
    expect(node.machine.phase).toBe('ranges');
    node.isMoving = false;
    node.pass(TICK_MS);
    expect(node.machine.phase).toBe('drained');
  });

  it('continues at the new rate when the order is repeated', () => {
    const node = new Node(1_000);
    node.machine.apply(DRAIN, node.nowMs);
    node.pass(2_000);
    node.machine.apply({ ...DRAIN, clientsPerSecond: 10_000, isForGood: true }, node.nowMs);
    expect(node.pass(300)).toMatchObject({ stores: 'for-good' });
  });

  it('resumes draining when the order changes to permanent removal and it still has voters', () => {
    const node = new Node(0);
    node.isEmpty = true;
    node.machine.apply({ ...DRAIN, noticeMs: 0 }, node.nowMs);
    node.pass(1_000);
    expect(node.machine.phase).toBe('drained');
    node.isEmpty = false;
    node.machine.apply({ ...DRAIN, isForGood: true }, node.nowMs);
    expect(node.pass(1_000)).toMatchObject({ stores: 'for-good' });
    expect(node.machine.phase).toBe('ranges');
    node.isEmpty = true;
    node.pass(TICK_MS);
    expect(node.machine.phase).toBe('drained');
  });

  it('catches up only a limited time after a late tick', () => {
    const node = new Node(10_000);
    node.machine.apply({ ...DRAIN, noticeMs: 0 }, node.nowMs);
    node.nowMs += 60_000;
    expect(node.pass(TICK_MS).clients).toBeLessThanOrEqual(50);
  });
});

describe('a node that has more clients than its share', () => {
  const shed = { kind: 'shed', downTo: 60, countMax: 200, clientsPerSecond: 20 } as const;

  it('sheds clients, sheds again if they return, and then stops', () => {
    const node = new Node(100);
    node.returning = 0.5;
    node.machine.apply(shed, node.nowMs);
    expect(node.pass(1_000).refusesNewcomers).toBe(false);
    expect(node.clients).toBeGreaterThanOrEqual(90);
    node.pass(6_000);
    expect(node.clients).toBeLessThanOrEqual(60);
    node.pass(5_000);
    expect(node.machine.isBusy).toBe(false);
  });

  it('gives up when they all come back', () => {
    const node = new Node(100);
    node.returning = 1;
    node.machine.apply(shed, node.nowMs);
    node.pass(12_000);
    expect(node.machine.isBusy).toBe(false);
  });
});

it('clients are taken from threads in proportion', () => {
  expect(distribute(10, [30, 10, 60])).toEqual([3, 1, 6]);
  expect(distribute(1, [1, 1, 1]).reduce((sum, share) => sum + share)).toBe(1);
  expect(distribute(0, [0, 0])).toEqual([0, 0]);
});

it('a node sheds clients only if it clearly exceeds the mean of all nodes', () => {
  const nodes = [{ clients: 500 }, { clients: 500 }, { clients: 0 }];
  expect(excesses(nodes)).toMatchObject([{ downTo: 334, away: 166 }, { away: 166 }]);
  expect(excesses([{ clients: 104 }, { clients: 96 }])).toEqual([]);
});
