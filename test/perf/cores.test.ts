import { describe, expect, it } from 'vitest';
import { ceilingOf, threadNamesIn, usageOf } from '../../perf/cores/usage.js';
import { SHAPES, shapeOf } from '../../perf/shape.js';
import { loadConfig } from '../../src/broker/config/config.js';
import { planThreads } from '../../src/program/node/threads/plan.js';

it.each(SHAPES)(
  'a host with $cores cores gets $mqtt mqtt threads and $stores stores',
  ({ cores, mqtt, stores }) => {
    const cpus = { numbers: Array.from({ length: cores }, (_, cpu) => cpu), quota: cores };
    const plan = planThreads(loadConfig({ set: [], env: {} }).threads, cpus, undefined, 1, true);
    expect(plan).toMatchObject({ mqtt, apply: stores });
  },
);

it('divides the usage by the operations, and sums the threads that have no name', () => {
  const names = threadNamesIn('shoalmq_kernel_thread_id{thread="mqtt-0"} 11\n');
  const byThread = {
    11: { cpuUs: 6000, wakeUps: 100 },
    12: { cpuUs: 1000, wakeUps: 50 },
    13: { cpuUs: 1000, wakeUps: 50 },
  };
  const result = { rate: 100, seconds: 2, broker: { cpuSeconds: 0.008, anonymousKb: 2048, byThread } };
  expect(usageOf(result, 'rate', names)).toEqual({
    perSecond: 100,
    cpuUs: 40,
    wakeUps: 1,
    anonymousMib: 2,
    threads: new Map([
      ['mqtt-0', { cpuUs: 30, wakeUps: 0.5 }],
      ['other', { cpuUs: 10, wakeUps: 0.5 }],
    ]),
  });
});

describe('the estimate for a larger host', () => {
  const costs = (cpuUs: Record<string, number>) =>
    new Map(Object.entries(cpuUs).map(([name, one]) => [name, { cpuUs: one, wakeUps: 0 }]));

  it('grows with the mqtt threads until a thread that exists once is full', () => {
    const threads = costs({ main: 1, 'match-0': 0.5, 'mqtt-0': 5, 'mqtt-1': 5 });
    expect(ceilingOf(threads, shapeOf(8))).toEqual({ role: 'mqtt', perSecond: 500_000 });
    expect(ceilingOf(threads, shapeOf(64))).toEqual({ role: 'main', perSecond: 1_000_000 });
  });

  it('does not divide the work for a single receiver', () => {
    const threads = costs({ 'apply-0': 10, 'apply-1': 0, 'mqtt-0': 1, 'mqtt-1': 1 });
    expect(ceilingOf(threads, shapeOf(64), true)).toEqual({ role: 'apply', perSecond: 100_000 });
  });
});
