import { expect, it } from 'vitest';
import { Alarms } from '../../../../../src/admin/ops/monitor/alarms.js';
import { latencyOf, RecentLatencies } from '../../../../../src/admin/ops/monitor/latency.js';
import { CounterBlock, DELIVERY_SECONDS } from '../../../../../src/common/base/metrics.js';

const nothing = () => undefined;
const loud = (clientId: string, amount: number) => ({ tenant: 'acme', clientId, amount, threadAmount: 100 });
const LOUDNESS = new Map([
  ['mqtt-0', { messages: loud('chatty', 90), bytesIn: loud('camera', 80) }],
  ['mqtt-1', { messages: loud('gateway', 75), bytesIn: loud('gateway', 10) }],
]);

/** Plays a load for some seconds, and returns the alarms. Each figure is a share of the time. */
function alarmsAfter(seconds: number, { busy = 0, waiting = 0, disk = 0, hasQuorum = true }) {
  let second = 0;
  const clock = { wallMs: () => 1000 * second, monotonicMs: () => 1000 * second };
  const alarms = new Alarms('a', { clock, log: { warn: nothing, info: nothing } } as never);
  const well = {
    memory: [],
    memoryPressure: 0,
    nearlyFullLimits: [],
    drops: {},
    certificates: [],
    fileFaults: [],
  };
  for (; second < 100 + seconds; second++) {
    const loaded = Math.max(0, second - 99);
    const threads = [
      { name: 'mqtt-0', utilization: 0.3, nodeWaitSeconds: loaded * waiting },
      { name: 'mqtt-1', utilization: loaded > 0 ? busy : 0, nodeWaitSeconds: 0 },
    ];
    const written = { bytes: loaded * 2 ** 20, flushes: loaded * 12 };
    const load = { threads, written, diskLimitedSeconds: [loaded * disk], loudness: LOUDNESS };
    alarms.update({ ...well, ...load, hasQuorum } as never);
  }
  return alarms.list.map(({ name, what }) => `${name}: ${what}`);
}

it.each([
  ['a thread', { busy: 1 }, /^bottleneck: The thread mqtt-1 .*"gateway" in the tenant "acme", with 75 %/],
  [
    'other nodes',
    { waiting: 0.8 },
    /^bottleneck: Other nodes .*"camera".* 40 % of the recent received bytes/,
  ],
  ['a thread that makes it wait for others', { busy: 1, waiting: 1 }, /^bottleneck: The thread/],
  [
    'a disk that keeps a thread busy',
    { busy: 1, waiting: 1, disk: 0.9 },
    /^disk-load: .*1.0 MiB in 12 flushes.*"camera"/,
  ],
  ['a missing majority', { waiting: 1, hasQuorum: false }, /^quorum/],
])('names %s as the one cause after a minute', (_, load, text) => {
  expect(alarmsAfter(60, load)).toEqual([expect.stringMatching(text)]);
});

it.each([
  ['a burst', 25, { busy: 1, waiting: 1 }],
  ['a high load with room to spare', 600, { busy: 0.8, waiting: 0.2 }],
])('raises no alarm for %s', (_, seconds, load) => {
  expect(alarmsAfter(seconds, load)).toEqual([]);
});

it('gives the median and the p99 of all nodes, and forgets them after a minute', () => {
  const nodes = [0.003, 0.9].map((seconds, at) => {
    const [recent, block] = [new RecentLatencies(), new CounterBlock()];
    recent.sample([block]);
    block.observe(DELIVERY_SECONDS, seconds, at === 0 ? 98 : 2);
    return { recent, block };
  });
  const after = (seconds: number) =>
    latencyOf(
      nodes.map(({ recent, block }) => {
        for (let second = 0; second < seconds; second++) recent.sample([block]);
        return recent.lastMinute([block]).delivery;
      }),
    );
  expect([after(59), after(2)]).toEqual([{ medianMs: 4, p99Ms: 1024 }, undefined]);
});
