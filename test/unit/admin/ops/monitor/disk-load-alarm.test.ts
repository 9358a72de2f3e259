import { performance } from 'node:perf_hooks';
import { expect, it, vi } from 'vitest';
import { Alarms } from '../../../../../src/admin/ops/monitor/alarms.js';
import { DiskLoad } from '../../../../../src/admin/ops/monitor/disk-load-alarm.js';
import { alarmFields } from '../../../../../src/admin/ops/monitor/merge.js';
import {
  CounterBlock,
  DISK_LIMITED_SECONDS,
  DISK_READ_SECONDS,
} from '../../../../../src/common/base/metrics.js';
import { MeteredEngine } from '../../../../../src/program/node/threads/metered-engine.js';

const MIB = 2 ** 20;
const nothing = () => undefined;

/** A node with an idle store and a busy one. The result plays a load, and returns its alarms, by the fields in which other nodes get them. */
function watch(isBehind = false, { dataMib = 0, readMsPerSecond = 0 } = {}) {
  let [nowMs, nextFlushMs] = [0, 0];
  vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
  const clock = { wallMs: () => nowMs, monotonicMs: () => nowMs };
  const alarms = new Alarms('a', { clock, log: { warn: nothing, info: nothing } } as never);
  const write = (work: () => void, durable: () => void) => {
    work();
    nowMs += nextFlushMs;
    durable();
  };
  const block = new CounterBlock();
  const disk = { write, isBehind, readWaitedMs: 0 };
  const engine = new MeteredEngine(disk as never, block);
  const well = {
    hasQuorum: true,
    memory: [{ thread: undefined, usedBytes: 200 * MIB, limitBytes: 512 * MIB }],
    dataBytes: dataMib * MIB,
    memoryPressure: 0,
    nearlyFullLimits: [],
    drops: {},
    certificates: [],
    fileFaults: [],
  };
  return (seconds: number, flushesPerSecond: number, flushMs: number) => {
    nextFlushMs = flushMs;
    for (let second = 0; second < seconds; second++) {
      for (let at = 0; at < flushesPerSecond; at++) engine.write(nothing, nothing);
      nowMs += 1000 - flushesPerSecond * flushMs;
      disk.readWaitedMs += readMsPerSecond;
      engine.second();
      alarms.update({
        ...well,
        diskLimitedSeconds: [0, block.values[DISK_LIMITED_SECONDS]],
        diskReadSeconds: [0, block.values[DISK_READ_SECONDS]],
      } as never);
    }
    return alarmFields(alarms.list);
  };
}

it.each([
  ['short flushes all of the time', 30, 100, 10],
  ['a slow flush in each second', 30, 1, 300],
  ['a burst of five seconds', 5, 2, 500],
])('a disk with %s is not saturated', (_, ...load) => {
  expect(watch()(...load)).toEqual(alarmFields([]));
});

it.each([0, 1])(
  'a flush that has lasted through a freeze of the process, and ends %i s later, blames no disk',
  late => {
    const load = new DiskLoad();
    const at = (second: number, flushSeconds: number) =>
      load.update({ flushSeconds: [flushSeconds], readSeconds: [0] }, undefined, second * 1000);
    for (let second = 0; second <= 5; second++) at(second, 0);
    for (let second = 17; second < 30; second++)
      expect(at(second, second < 17 + late ? 0 : 12)).toBeUndefined();
    for (let second = 30; second < 40; second++) at(second, second - 18);
    expect(at(40, 22)).toBeDefined();
  },
);

it('a store that falls behind blames the disk only if it mostly waits for it', () => {
  expect(watch(true)(20, 80, 10).mildAlarms).toMatchObject([{ name: 'disk-load' }]);
  expect(watch(true)(20, 80, 2).mildAlarms).toEqual([]);
});

it('a saturated disk raises an alarm that no release takes for a fault, until the load has gone', () => {
  const run = watch();
  expect(run(20, 9, 100)).toMatchObject({
    alarms: [],
    mildAlarms: [{ name: 'disk-load', what: expect.stringContaining('90 %') }],
  });
  expect(run(40, 100, 1)).toEqual(alarmFields([]));
});

it.each([
  [
    'reads data that does not fit',
    1000,
    800,
    0,
    /memory is too small.* 80 %/,
    'at least 752.0 MiB more memory',
  ],
  ['reads data that fits', 100, 800, 0, /fit into the memory.* 80 %/, 'more IOPS shorten it'],
  [
    'is saturated only by reads and flushes together',
    1000,
    300,
    3,
    /memory is too small.* 60 %/,
    'more memory',
  ],
  ['mostly flushes', 1000, 100, 8, /The disk is the limit.* 90 %/, 'Give the volume more IOPS'],
])('the alarm of a store that %s names the remedy', (_, dataMib, readMsPerSecond, flushes, what, remedy) => {
  expect(watch(false, { dataMib, readMsPerSecond })(20, flushes, 100)).toMatchObject({
    alarms: [],
    mildAlarms: [
      { name: 'disk-load', what: expect.stringMatching(what), remedy: expect.stringContaining(remedy) },
    ],
  });
});

it('occasional reads of a large file raise no alarm', () => {
  expect(watch(false, { dataMib: 1000, readMsPerSecond: 300 })(20, 0, 0)).toEqual(alarmFields([]));
});
