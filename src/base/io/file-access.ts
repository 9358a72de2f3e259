/**
 * Confines a hung file system, such as an NFS mount whose server is down, to one thread of libuv's thread pool.
 *
 * The pool has four threads for all asynchronous file operations and DNS lookups of the process. Every mqtt thread polls
 * its certificates and password files, so together they would occupy the whole pool. The threads therefore take turns for
 * each directory, and only one operation waits there at a time.
 */
import { dirname } from 'node:path';
import { hashText } from '../hash.js';
import { processMemory } from './process-memory.js';
import { monotonicMs } from './steady-clock.js';

const LOCKS = 256;
const FREE = 0;
const HELD = 1;
/** An operation that takes this long counts as hung. */
const HUNG_MS = 10_000;

const locks = new Int32Array(processMemory('directory locks', 4 * LOCKS).memory);
const pending = new Set<{ readonly path: string; readonly sinceMs: number }>();

/** Runs an operation on a file when no other one is under way in its directory. */
export async function accessFile<T>(path: string, operation: () => Promise<T>): Promise<T> {
  const lock = (hashText(dirname(path), 1) >>> 0) % LOCKS;
  const access = { path, sinceMs: monotonicMs() };
  pending.add(access);
  while (Atomics.compareExchange(locks, lock, FREE, HELD) === HELD)
    await Atomics.waitAsync(locks, lock, HELD).value;
  try {
    return await operation();
  } finally {
    pending.delete(access);
    unlock(lock);
  }
}

/** Returns the files for which this thread has been waiting too long. */
export function hungFiles(): string[] {
  const nowMs = monotonicMs();
  return [...pending].filter(({ sinceMs }) => nowMs - sinceMs >= HUNG_MS).map(({ path }) => path);
}

/** Frees all directories after a thread has died, because it may have held some. At worst, two operations overlap once. */
export function releaseDirectories(): void {
  for (let lock = 0; lock < LOCKS; lock++) unlock(lock);
}

function unlock(lock: number): void {
  Atomics.store(locks, lock, FREE);
  Atomics.notify(locks, lock);
}
