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
    // On Linux `rss` reads a file too, and would throw in a process that has run out of descriptors.
    return process.platform === 'linux' ? process.resourceUsage().maxRSS * 1024 : process.memoryUsage.rss();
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
