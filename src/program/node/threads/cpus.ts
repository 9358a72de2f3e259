import { randomInt } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { join } from 'node:path/posix';

/** The CPUs that this process may use. */
export interface CpuShare {
  /** The numbers of the allowed CPUs. They are in the order in which threads get them. */
  readonly numbers: readonly number[];
  /**
   * How many CPUs may be busy all the time. A quota (`docker run --cpus`, `limits.cpu`) can make it less than their
   * number.
   */
  readonly quota: number;
  /** True under a quota of any size, which suggests that other containers use the same CPUs. */
  readonly isThrottled?: boolean;
}

/** `read` returns a file's text or undefined. `parallelism` is lowered by a quota. */
export function cpuShare(read = readText, parallelism = availableParallelism()): CpuShare {
  const list = /^Cpus_allowed_list:\s*(\S+)$/m.exec(read('/proc/self/status') ?? '')?.[1];
  // Systems other than Linux have no such list, and no pinning either.
  const allowed =
    list === undefined ? Array.from({ length: parallelism }, (_, cpu) => cpu) : parseCpuList(list);
  const quota = cgroupQuota('/', read);
  // The list also names CPUs that are offline, and those that could be added to the machine.
  const online = new Set(parseCpuList(read('/sys/devices/system/cpu/online')?.trim() ?? allowed.join()));
  const numbers = allowed.filter(cpu => online.has(cpu));
  // Nodes that share a host begin at different CPUs, so that their busiest threads seldom meet.
  const first = randomInt(Math.max(1, numbers.length));
  return {
    numbers: [...numbers.slice(first), ...numbers.slice(0, first)],
    quota: Math.min(parallelism, quota),
    isThrottled: Number.isFinite(quota),
  };
}

/** Parses a CPU list in the kernel's format, such as `0-3,8,10-11`. */
export function parseCpuList(list: string): number[] {
  return list.split(',').flatMap(part => {
    const [first, last] = part.split('-').map(Number) as [number, number?];
    return Array.from({ length: (last ?? first) - first + 1 }, (_, offset) => first + offset);
  });
}

/**
 * Returns the tightest CPU quota of this process's control groups, in CPUs, or Infinity if there is none. cgroup v2
 * keeps "QUOTA PERIOD" or "max PERIOD" in cpu.max. cgroup v1 has one file for each value, with -1 for no limit. `read`
 * returns a file's text or undefined, and `root` is the root of the file system.
 */
export function cgroupQuota(root: string, read: (path: string) => string | undefined): number {
  const groups = read(join(root, 'proc/self/cgroup')) ?? '';
  let cpus = Number.POSITIVE_INFINITY;
  for (const line of groups.split('\n')) {
    const [, controllers, group] = /^\d+:([^:]*):(.*)$/.exec(line) ?? [];
    if (controllers === undefined || group === undefined) continue;
    const isV2 = controllers === '';
    if (!isV2 && !controllers.split(',').includes('cpu')) continue;
    const mounts = isV2
      ? ['sys/fs/cgroup', 'sys/fs/cgroup/unified']
      : ['sys/fs/cgroup/cpu', 'sys/fs/cgroup/cpu,cpuacct'];
    for (const mount of mounts) {
      const top = join(root, mount);
      // Inside a container the path may be the host's and not exist. The container's own group is then the mount point.
      for (let at = join(top, group.replace(/^(\/\.\.)+/, '')); at.length >= top.length; at = join(at, '..'))
        cpus = Math.min(cpus, quotaOf(at, read));
    }
  }
  return cpus;
}

function quotaOf(group: string, read: (path: string) => string | undefined): number {
  const [quota, period] = read(join(group, 'cpu.max'))?.trim().split(' ') ?? [
    read(join(group, 'cpu.cfs_quota_us')),
    read(join(group, 'cpu.cfs_period_us')),
  ];
  const cpus = Number(quota) / Number(period);
  return cpus > 0 ? cpus : Number.POSITIVE_INFINITY;
}

function readText(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return undefined;
  }
}
