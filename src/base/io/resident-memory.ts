import { readFileSync } from 'node:fs';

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
