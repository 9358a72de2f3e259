import { availableParallelism } from 'node:os';
import { describe, expect, it } from 'vitest';
import { defaultConfig } from '../../../src/config/config.js';
import { MODULE } from '../../../src/contract/hosts.js';
import { cgroupQuota, cpuShare, parseCpuList } from '../../../src/node/threads/cpus.js';
import { planThreads } from '../../../src/node/threads/plan.js';

const ALL = MODULE.MQTT | MODULE.INBOX | MODULE.RETAIN;

const plan = (cpus: number, threads: object = {}, first = 0, quota = cpus) =>
  planThreads(
    { ...defaultConfig().threads, ...threads },
    { numbers: Array.from({ length: cpus }, (_, index) => first + index), quota },
    ALL,
  );

/** CPUs of main, the mqtt, the match and the apply threads. */
const cpus = (found: ReturnType<typeof plan>) =>
  Array.from({ length: 1 + found.mqtt + found.match + found.apply }, (_, peer) => found.cpuOf(peer));

describe('the number of threads', () => {
  it.each([
    [1, 1, 1, 1],
    [2, 1, 1, 1],
    [3, 1, 1, 1],
    [4, 2, 1, 1],
    [7, 5, 1, 1],
    [8, 5, 1, 2],
    [16, 11, 1, 4],
    [64, 55, 1, 8],
  ])('on %i cores is %i for mqtt, %i for matching and %i for stores', (cores, mqtt, match, apply) => {
    expect(plan(cores)).toMatchObject({ mqtt, match, apply, extra: apply - 1 });
  });

  it('gives a group of tenants one store, and extra stores only to a node that keeps sessions', () => {
    const threads = (apply: number | 'auto') => ({ ...defaultConfig().threads, apply });
    const share = { numbers: [...Array(16).keys()], quota: 16 };
    expect(planThreads(threads('auto'), share, ALL, 2)).toMatchObject({ apply: 5, extra: 3 });
    expect(planThreads(threads(4), share, ALL, 2)).toMatchObject({ apply: 4, extra: 2 });
    expect(planThreads(threads('auto'), share, MODULE.MQTT)).toMatchObject({ apply: 1, extra: 0 });
  });

  it('leaves a CPU for each worker on any machine of four or more cores', () => {
    for (let cores = 4; cores <= 256; cores++) {
      const { mqtt, match, apply } = plan(cores);
      expect(mqtt + match + apply, `${cores} cores`).toBeLessThanOrEqual(cores);
    }
  });

  it.each([
    [0.5, 1],
    [2, 1],
    [4, 2],
    [5.5, 3],
  ])('goes by a quota of %d CPUs of a machine that has 16, and binds none then', (quota, mqtt) => {
    const found = plan(16, {}, 0, quota);
    expect(found.mqtt).toBe(mqtt);
    expect(new Set(cpus(found))).toEqual(new Set([-1]));
  });

  it.each([
    ['a request of one CPU', { cpus: 1 }, undefined, 1],
    ['a request of eight CPUs', { cpus: 8 }, undefined, 6],
    ['a memory limit of 512 MiB', {}, 2 ** 29, 4],
  ])('goes by %s on a machine that has 64, and binds none then', (_, threads, memoryBytesMax, mqtt) => {
    const share = { numbers: [...Array(64).keys()], quota: 64, ...(memoryBytesMax && { memoryBytesMax }) };
    const found = planThreads({ ...defaultConfig().threads, ...threads }, share);
    expect(found.mqtt).toBe(mqtt);
    expect(new Set(cpus(found))).toEqual(new Set([-1]));
  });

  it('is what the settings say, whatever the machine, except that one match thread is enough', () => {
    expect(plan(2, { mqtt: 5, match: 2, apply: 3 })).toMatchObject({ mqtt: 5, match: 1, apply: 3 });
  });
});

describe('CPUs', () => {
  it('are given by themselves where every thread but main can have its own', () => {
    expect(cpus(plan(4))).toEqual([-1, 0, 1, 2, 3]);
    expect(cpus(plan(6, {}, 8))).toEqual([-1, 8, 9, 10, 11, 12, 13]);
    expect(cpus(plan(16, { mqtt: 4 }))).toEqual([-1, 0, 1, 2, 3, 4, 5, 6, 7, 8]);
  });

  it('are not given by themselves where there are few, or more threads than CPUs', () => {
    for (const count of [1, 2, 3]) expect(cpus(plan(count))).toEqual([-1, -1, -1, -1]);
    expect(cpus(plan(4, { mqtt: 3 }))).toEqual([-1, -1, -1, -1, -1, -1]);
  });

  it('are not given where that is off, and are taken in turn from a list', () => {
    expect(cpus(plan(16, { mqtt: 2, apply: 1, pin: 'off' }))).toEqual([-1, -1, -1, -1, -1]);
    expect(cpus(plan(2, { mqtt: 3, pin: [4, 9] }))).toEqual([-1, 4, 9, 4, 9, 4]);
  });
});

describe('the CPUs that there are', () => {
  it('are read from the list of the kernel', () => {
    expect(parseCpuList('0')).toEqual([0]);
    expect(parseCpuList('0-3,8,10-11')).toEqual([0, 1, 2, 3, 8, 10, 11]);
  });

  it('are those that this process may use', () => {
    const { numbers, quota } = cpuShare();
    expect(numbers.length).toBe(availableParallelism());
    expect(quota).toBeGreaterThan(0);
    expect(quota).toBeLessThanOrEqual(numbers.length);
  });

  it.each([
    ['a container of version 2', '0::/\n', { 'sys/fs/cgroup/cpu.max': '150000 100000\n' }, 1.5],
    ['a group above its own', '0::/../../x\n', { 'sys/fs/cgroup/cpu.max': '300000 100000\n' }, 3],
    ['none', '0::/\n', { 'sys/fs/cgroup/cpu.max': 'max 100000\n' }, Infinity],
    [
      'a unit below a slice with less',
      '0::/a.slice/b.service\n',
      {
        'sys/fs/cgroup/a.slice/b.service/cpu.max': '400000 100000\n',
        'sys/fs/cgroup/a.slice/cpu.max': '200000 100000\n',
      },
      2,
    ],
    [
      'a container of version 1 that sees the path of its host',
      '4:memory:/docker/7\n3:cpu,cpuacct:/docker/7\n0::/\n',
      { 'sys/fs/cgroup/cpu/cpu.cfs_quota_us': '50000\n', 'sys/fs/cgroup/cpu/cpu.cfs_period_us': '100000\n' },
      0.5,
    ],
    [
      'none in version 1',
      '3:cpu:/\n',
      { 'sys/fs/cgroup/cpu/cpu.cfs_quota_us': '-1\n', 'sys/fs/cgroup/cpu/cpu.cfs_period_us': '100000\n' },
      Infinity,
    ],
    ['no control groups', undefined, {}, Infinity],
  ])('have the quota of %s', (_, groups, files, quota) => {
    const all = new Map(Object.entries({ ...files, 'proc/self/cgroup': groups }));
    expect(cgroupQuota('/', path => all.get(path.slice(1)))).toBe(quota);
  });
});
