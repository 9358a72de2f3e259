import { readFileSync } from 'node:fs';
import { totalmem } from 'node:os';
import { type Cgroup, findCgroups, type GroupUsage, readContainerUsage } from '../cgroup.js';

/**
 * Returns the anonymous resident memory of the process. The whole resident size, which is all that other systems than
 * Linux report, includes the mapped pages of the databases, and the kernel reclaims those when it needs them.
 */
export function anonymousBytes(): number {
  try {
    return Number(/^RssAnon:\s+(\d+) kB$/m.exec(readFileSync('/proc/self/status', 'latin1'))![1]) * 1024;
  } catch {
    return residentBytes();
  }
}

/** Returns the resident size of the process. Use it in place of `process.memoryUsage`, which throws without a free descriptor. */
export function residentBytes(): number {
  try {
    return process.memoryUsage.rss();
  } catch {
    return process.resourceUsage().maxRSS * 1024;
  }
}

let cgroups: readonly Cgroup[] | undefined;

/** Returns the control groups that limit the memory of this process. Other systems than Linux have none. */
export function limitingCgroups(): readonly Cgroup[] {
  return (cgroups ??= process.platform === 'linux' ? findCgroups(readText, totalmem()) : []);
}

/** Measures those of `groups` that can be read. */
export function groupUsages(groups: readonly Cgroup[], connections: number): GroupUsage[] {
  return groups.flatMap(group => readContainerUsage(group, readText, connections) ?? []);
}

function readText(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return undefined;
  }
}
