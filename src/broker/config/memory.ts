import { totalmem } from 'node:os';
import { lowestLimitOf } from '../../common/base/cgroup.js';
import { groupUsages, limitingCgroups } from '../../common/base/io/resident-memory.js';
import type { MemoryLimit } from '../../common/base/memory-pressure.js';

/** The value of `node.memoryBytesMax`. */
type Setting = number | 'auto' | 'off';

/** Returns the memory for which threads and budgets are sized, or Infinity if neither a container nor the setting limits it. */
export function memoryBytesOf(setting: Setting): number {
  return Math.min(fixedBytesOf(setting), lowestLimitOf(limitingCgroups()));
}

/** Returns the memory for which the node plans, which is that of the machine if nothing else limits it. */
export function usableMemoryBytesOf(setting: Setting): number {
  return Math.min(memoryBytesOf(setting), totalmem());
}

/** Returns the memory that the node may use now. The limits of its control groups may have changed since its start. */
export function presentMemoryBytesOf(setting: Setting): number {
  return Math.min(fixedBytesOf(setting), lowestLimitOf(groupUsages(limitingCgroups(), 0)), totalmem());
}

/**
 * Returns the limit that the node enforces beside those of its control groups, which it measures. It is Infinity if there
 * are only those, and undefined if the node enforces none.
 */
export function memoryLimitOf(setting: Setting): MemoryLimit | undefined {
  if (setting === 'off' || !Number.isFinite(memoryBytesOf(setting))) return undefined;
  return { bytes: fixedBytesOf(setting), isConfigured: setting !== 'auto' };
}

/** Returns the lower of the setting and of a limit that only Node.js knows of, or Infinity. */
function fixedBytesOf(setting: Setting): number {
  const known = process.constrainedMemory();
  // A control group without a limit reports a huge number.
  const isFurther = known > 0 && known <= totalmem() && known < lowestLimitOf(limitingCgroups());
  return Math.min(
    isFurther ? known : Number.POSITIVE_INFINITY,
    typeof setting === 'number' ? setting : Number.POSITIVE_INFINITY,
  );
}
