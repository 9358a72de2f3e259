/** The statistics are recorded from Linux 6.12 for version 2, and from Linux 7.3 for version 1, without their event counts. */
import { describe, expect, it } from 'vitest';
import { findCgroups, readContainerUsage } from '../../../../src/common/base/cgroup.js';

const MIB = 2 ** 20;
const MACHINE_BYTES = 8192 * MIB;
const UNLIMITED = '9223372036854771712';

const STAT_2 = `anon 100904960
file 1867190272
kernel 92491776
kernel_stack 360448
pagetables 1445888
sec_pagetables 0
percpu 247248
sock 0
vmalloc 405504
shmem 319488
file_mapped 113012736
file_dirty 0
anon_thp 69206016
shmem_thp 0
inactive_anon 0
active_anon 107634688
slab_reclaimable 88047352
slab_unreclaimable 1512008
slab 89559360
`;
const STAT_1 = `cache 18366464
rss 1740800
rss_huge 0
shmem 0
mapped_file 20480
hierarchical_memory_limit ${UNLIMITED}
hierarchical_memsw_limit ${UNLIMITED}
total_cache 18366464
total_rss 1740800
total_rss_huge 0
total_shmem 0
total_mapped_file 20480
`;
const mount2 = (root: string) =>
  `31 23 0:26 ${root} /sys/fs/cgroup rw,nosuid,nodev,noexec,relatime shared:8 - cgroup2 cgroup2 rw,nsdelegate,memory_recursiveprot\n`;
const mounts1 = (root: string) => `37 36 0:33 ${root} /sys/fs/cgroup/cpu rw,relatime - cgroup cgroup rw,cpu
40 36 0:36 ${root} /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory
46 36 0:42 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw
`;
const limited1 = (mib: number) => STAT_1.replace(UNLIMITED, `${mib * MIB}`);

/** The paths of `files` are relative to /sys/fs/cgroup. */
function found(membership: string, mounts: string, files: Record<string, string | number>) {
  const read = (path: string) => {
    if (path.startsWith('/proc/self/')) return path.endsWith('/cgroup') ? membership : mounts;
    const file = files[path.slice('/sys/fs/cgroup/'.length)];
    return typeof file === 'number' ? `${file * MIB}\n` : file;
  };
  return findCgroups(read, MACHINE_BYTES).map(
    ({ version, directory, limitBytes }) =>
      `${version} ${directory.slice('/sys/fs/'.length)} ${limitBytes / MIB}`,
  );
}

describe('the groups that limit a process', () => {
  it('are its container in version 2', () => {
    expect(found('0::/\n', mount2('/'), { 'memory.max': 256, 'memory.high': 'max\n' })).toEqual([
      '2 cgroup 256',
    ]);
  });

  it.each([
    [{ 'a/memory.max': 512, 'a/b/memory.max': 'max\n' }, ['2 cgroup/a 512']],
    [{ 'a/memory.max': 512, 'a/b/memory.high': 256 }, ['2 cgroup/a 512', '2 cgroup/a/b 256']],
    [{ 'a/memory.max': 512, 'a/b/memory.max': 512 }, ['2 cgroup/a 512', '2 cgroup/a/b 512']],
    [{ 'a/memory.max': 9000, 'other/memory.max': 256 }, []],
  ])('include its ancestors, with %o', (files, groups) => {
    expect(found('0::/a/b\n', mount2('/'), files)).toEqual(groups);
  });

  it('are in version 1 where both versions are mounted', () => {
    const files = {
      'memory/memory.stat': STAT_1,
      'memory/a/memory.stat': limited1(512),
      'memory/a/b/memory.stat': limited1(512),
    };
    expect(found('4:memory:/a/b\n1:cpu:/\n0::/\n', mounts1('/'), files)).toEqual([
      '1 cgroup/memory/a 512',
      '1 cgroup/memory/a/b 512',
    ]);
  });

  it('are at the mount point if that shows only the container', () => {
    const files = { 'memory/memory.stat': limited1(256) };
    expect(found('4:memory:/docker/c 1\n', mounts1('/docker/c\\0401'), files)).toEqual([
      '1 cgroup/memory 256',
    ]);
  });

  it.each([
    ['no limit', '4:memory:/\n', mounts1('/')],
    ['a group outside the mount', '0::/ab\n', mount2('/a')],
    ['a group outside the namespace', '0::/../a\n', mount2('/')],
    ['no mount', '0::/\n', ''],
    ['no control groups', '', ''],
  ])('are none with %s', (_, membership, mounts) => {
    expect(found(membership, mounts, { 'memory.max': 256, 'memory/memory.stat': STAT_1 })).toEqual([]);
  });
});

describe('the use of a group', () => {
  const usageOf = (version: 1 | 2, files: Record<string, string>, connections = 0) =>
    readContainerUsage(
      { version, directory: '', limitBytes: 1 },
      path => files[path.slice('/memory.'.length)],
      connections,
    );
  const stat = STAT_2.replace('sock 0', 'sock 136314880');
  const usedBytes = 100_904_960 + 319_488 + 136_314_880 + 92_491_776 - 88_047_352;

  it('leaves out the caches of files in version 2, but not the objects of sockets', () => {
    const files = { stat, max: `${256 * MIB}\n` };
    expect(usageOf(2, files)).toMatchObject({ limitBytes: 256 * MIB, usedBytes, socketBytes: 130 * MIB });
    expect(usageOf(2, files, 1000)!.usedBytes).toBe(usedBytes + 1_280_000);
  });

  it("adds up the kernel's parts before Linux 5.18", () => {
    const old = usageOf(2, { stat: stat.replace(/^kernel .*\n/m, ''), max: '1' })!;
    expect(old.usedBytes).toBe(usedBytes - 92_491_776 + 360_448 + 1_445_888 + 247_248 + 405_504 + 89_559_360);
  });

  it("counts the kernel's memory of version 1 only as far as it cannot be caches, and no sockets", () => {
    const files = {
      stat: limited1(256),
      'kmem.usage_in_bytes': '1449984\n',
      'kmem.tcp.usage_in_bytes': '8192\n',
    };
    expect(usageOf(1, files)).toMatchObject({
      limitBytes: 256 * MIB,
      usedBytes: 1_740_800 + 1_449_984,
      socketBytes: 0,
    });
    const cached = { stat: limited1(256), 'kmem.usage_in_bytes': '132997120\n' };
    expect(usageOf(1, cached, 1000)!.usedBytes).toBe(1_740_800 + 4 * MIB + 5_120_000);
  });

  it('tells the limit that kills from the one that throttles', () => {
    expect([
      usageOf(2, { stat, max: '2048', high: '1024' }),
      usageOf(2, { stat, max: 'max', high: '1024' }),
    ]).toMatchObject([
      { limitBytes: 1024, hardLimitBytes: 2048 },
      { limitBytes: 1024, hardLimitBytes: Number.POSITIVE_INFINITY },
    ]);
  });

  it('has no limit once that is lifted, and is unknown once the files are gone', () => {
    const lifted = [usageOf(2, { stat, max: 'max\n' }), usageOf(1, { stat: STAT_1 })];
    expect(lifted.map(usage => usage!.limitBytes > Number.MAX_SAFE_INTEGER)).toEqual([true, true]);
    expect(usageOf(2, {})).toBeUndefined();
  });
});
