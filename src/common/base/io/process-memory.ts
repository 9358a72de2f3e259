import { getEnvironmentData, setEnvironmentData } from 'node:worker_threads';

export interface ProcessMemory {
  readonly memory: SharedArrayBuffer;
  /** True in the thread that has allocated the memory. */
  readonly isOwner: boolean;
}

/**
 * Returns memory for a resource that belongs to the whole process, such as standard error. The first caller allocates it,
 * and the worker threads that it starts afterwards find it under the same name. The size is part of the key, because a
 * program may load two releases of this package, whose layouts differ.
 */
export function processMemory(name: string, bytes: number): ProcessMemory {
  const key = `shoalmq ${name} ${bytes}`;
  const inherited = getEnvironmentData(key) as SharedArrayBuffer | undefined;
  const memory = inherited ?? new SharedArrayBuffer(bytes);
  setEnvironmentData(key, memory);
  return { memory, isOwner: inherited === undefined };
}
