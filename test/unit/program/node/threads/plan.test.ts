import { availableParallelism } from 'node:os';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { defaultConfig } from '../../../../../src/broker/config/config.js';
import { MODULE } from '../../../../../src/common/contract/hosts.js';
import { cgroupQuota, cpuShare, parseCpuList } from '../../../../../src/program/node/threads/cpus.js';
import {
  logPlan,
  type NodeShare,
  planThreads,
  THREAD_COST,
} from '../../../../../src/program/node/threads/plan.js';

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

/** Reads the files of a host that has eight CPUs, and could have 128. */
function hostOf8(more: Record<string, string> = {}) {
  const files: Record<string, string> = {
    '/proc/self/status': 'Cpus_allowed_list:\t0-127\n',
    '/sys/devices/system/cpu/online': '0-7\n',
    '/proc/self/cgroup': '0::/\n',
    ...more,
  };
  return (path: string) => files[path];
}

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
    ['a memory limit of 512 MiB', {}, 2 ** 29, 2],
    ['a memory limit that is too small for the request', { cpus: 8 }, 2 ** 29, 2],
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

describe('the limits of memory and open files', () => {
  const MIB = 2 ** 20;
  const within = (cores: number, limits: Partial<NodeShare>, threads: object = {}) =>
    planThreads({ ...defaultConfig().threads, ...threads }, { numbers: [], quota: cores, ...limits }, ALL);

  it.each([
    [16, { memoryBytesMax: 256 * MIB }, 1, 1, 'memory'],
    [16, { memoryBytesMax: 512 * MIB }, 2, 1, 'memory'],
    [16, { memoryBytesMax: 1024 * MIB }, 6, 2, 'memory'],
    [16, { memoryBytesMax: 2048 * MIB }, 11, 4, undefined],
    [16, { filesMax: 1024 }, 11, 4, undefined],
    [64, { filesMax: 1024 }, 15, 5, 'files'],
    [64, { filesMax: 4096 }, 55, 8, undefined],
  ])('give %i cores with %j the threads %i+%i', (cores, limits, mqtt, apply, shortOf) => {
    expect(within(cores, limits)).toMatchObject({ mqtt, apply, shortOf, isExcessive: false });
  });

  it('hold all threads, with those for hashes and sinks, and leave room for clients (property)', async () => {
    const between = (min: number, max: number) => fc.integer({ min, max });
    await fc.assert(
      fc.property(between(1, 256), between(384, 32_768), between(256, 8192), (cores, mib, filesMax) => {
        const { mqtt, match, apply, hash, mqttFiles } = within(cores, {
          memoryBytesMax: mib * MIB,
          filesMax,
        });
        const { main, matchOrStore, sink, ...each } = THREAD_COST;
        const mqttBytes = mqtt * (each.mqtt.memory + hash * each.hash.memory + sink.memory);
        expect(main.memory + (match + apply) * matchOrStore.memory + mqttBytes).toBeLessThanOrEqual(
          0.75 * mib * MIB,
        );
        expect(mqttFiles).toBeLessThan(filesMax / 2);
      }),
    );
  });

  it.each([
    [{}, { memoryBytesMax: 512 * MIB }, ['info: the memory limit bounds the number of threads']],
    [
      { mqtt: 11 },
      { memoryBytesMax: 512 * MIB },
      ['warn: the threads leave too little of the memory limit to the clients'],
    ],
    [
      { mqtt: 55 },
      { filesMax: 1024 },
      ['warn: the threads leave too little of the limit of open files to the clients'],
    ],
    [{}, { memoryBytesMax: 2048 * MIB, filesMax: 1024 }, []],
  ])('are named in the log when the threads %j do not fit into %j', (threads, limits, expected) => {
    const lines: string[] = [];
    const write = (level: string) => (_: object, text: string) =>
      void lines.push(`${level}: ${text.split(':')[0]}`);
    const found = within(16, limits, threads);
    logPlan(found, { debug() {}, info: write('info'), warn: write('warn'), error: write('error') });
    expect(lines).toEqual(expected);
    expect(found).toMatchObject(threads);
  });
});

describe('CPUs', () => {
  it('are given by themselves where every thread but main can have its own', () => {
    expect(cpus(plan(4))).toEqual([-1, 0, 1, 2, 3]);
    expect(cpus(plan(6, {}, 8))).toEqual([-1, 8, 9, 10, 11, 12, 13]);
  });

  it.each([{ mqtt: 4 }, { cpus: 8 }, { cpus: 8, mqtt: 13 }])(
    'are not given to a node that takes a part of its host with %j',
    threads => {
      expect(new Set(cpus(plan(16, threads)))).toEqual(new Set([-1]));
    },
  );

  it.each([
    ['half of the CPUs, to which Node.js lowers its parallelism', 4, 4],
    ['half of the CPUs, if the parallelism is not lowered', 4, 8],
    ['all CPUs', 8, 8],
  ])('are not given under a quota of %s', (_, quota, parallelism) => {
    const share = cpuShare(hostOf8({ '/sys/fs/cgroup/cpu.max': `${quota}00000 100000\n` }), parallelism);
    const found = planThreads(defaultConfig().threads, share, ALL);
    expect(cpus(found)).toEqual(Array(1 + quota).fill(-1));
  });

  it('are all given once by each node of a host, in differing orders', () => {
    const orders = Array.from({ length: 40 }, () =>
      cpus(planThreads(defaultConfig().threads, cpuShare(hostOf8(), 8), ALL)).slice(1),
    );
    for (const order of orders) expect(order.toSorted()).toEqual([0, 1, 2, 3, 4, 5, 6, 7]);
    expect(new Set(orders.map(String)).size).toBeGreaterThan(1);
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
    expect(numbers.length).toBeGreaterThanOrEqual(availableParallelism());
    expect(Math.ceil(quota)).toBeLessThanOrEqual(availableParallelism());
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
