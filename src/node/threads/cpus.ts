import { readFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';

/** What this process may use of the machine. */
export interface CpuShare {
  /** Numbers of CPUs: in a container often not the first ones. */
  readonly numbers: readonly number[];
  /** How many of them may be busy all the time; a quota (`docker run --cpus`, `limits.cpu`) allows fewer than there are. */
  readonly quota: number;
}

export function cpuShare(): CpuShare {
  const numbers = allowedCpus();
  return { numbers, quota: Math.min(numbers.length, cgroupQuota('/', readText)) };
}

/** No more than Node.js says there is room for. */
function allowedCpus(): number[] {
  const list = /^Cpus_allowed_list:\s*(\S+)$/m.exec(readText('/proc/self/status') ?? '')?.[1];
  if (list !== undefined) return parseCpuList(list).slice(0, availableParallelism());
  // Not Linux; there is no pinning there either.
  return Array.from({ length: availableParallelism() }, (_, cpu) => cpu);
}

/** The kernel's form: `0-3,8,10-11`. */
export function parseCpuList(list: string): number[] {
  return list.split(',').flatMap(part => {
    const [first, last] = part.split('-').map(Number) as [number, number?];
    return Array.from({ length: (last ?? first) - first + 1 }, (_, offset) => first + offset);
  });
}

/**
 * CPUs' worth of time that the control groups of this process allow, the tightest of them; Infinity where there is none.
 * Version 2 keeps "QUOTA PERIOD" or "max PERIOD" in cpu.max, version 1 a file for each, with -1 for no limit. `read`
 * gives a file's text or undefined; `root` is where the system's files are.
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
      // From inside a container the path may be the host's, which is not there: its own group is then the top.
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
