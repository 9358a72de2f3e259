import { totalmem } from 'node:os';
import { limitingCgroups } from '../base/io/resident-memory.js';
import type { MemoryLimit } from '../base/memory-pressure.js';

/** The value of `node.memoryBytesMax`. */
type Setting = number | 'auto' | 'off';

/** Returns the memory for which threads and budgets are sized, or Infinity if neither a container nor the setting limits it. */
export function memoryBytesOf(setting: Setting): number {
  const container = process.constrainedMemory();
  return Math.min(
    // A control group without a limit reports a huge number.
    container > 0 && container <= totalmem() ? container : Number.POSITIVE_INFINITY,
    // Node.js does not look at the ancestors of the process's group.
    ...limitingCgroups().map(({ limitBytes }) => limitBytes),
    typeof setting === 'number' ? setting : Number.POSITIVE_INFINITY,
  );
}

/** Returns the memory that the node may use, which is that of the machine if nothing else limits it. */
export function usableMemoryBytesOf(setting: Setting): number {
  return Math.min(memoryBytesOf(setting), totalmem());
}

/** Returns the limit that the node enforces, if it has one. */
export function memoryLimitOf(setting: Setting): MemoryLimit | undefined {
  const bytes = memoryBytesOf(setting);
  if (setting === 'off' || !Number.isFinite(bytes)) return undefined;
  return { bytes, isConfigured: setting !== 'auto' };
}
