/**
 * Keeps a hung file system, such as an NFS mount whose server is down, from occupying all of libuv's thread pool.
 *
 * The pool has four threads for all asynchronous file operations and DNS lookups of the process. Every mqtt thread polls
 * its certificates and password files, so together they would occupy the whole pool. The threads therefore take turns for
 * each directory, and only one operation waits there at a time. All directories together take at most three threads.
 */
import { dirname } from 'node:path';
import { hashText } from '../hash.js';
import { processMemory } from './process-memory.js';
import { monotonicMs } from './steady-clock.js';

const LOCKS = 256;
/** After the locks of the directories come those of the pool's threads, and a counter that changes when one is freed. */
const POOL_LOCKS = [LOCKS, LOCKS + 1, LOCKS + 2];
const RELEASES = LOCKS + POOL_LOCKS.length;
const FREE = 0;
const HELD = 1;
/** An operation that takes this long counts as hung. */
const HUNG_MS = 10_000;

const locks = new Int32Array(processMemory('directory locks', 4 * (RELEASES + 1)).memory);
const pending = new Set<{ readonly path: string; readonly sinceMs: number }>();

/** Runs an operation on a file when no other one is under way in its directory. */
export async function accessFile<T>(path: string, operation: () => Promise<T>): Promise<T> {
  const lock = (hashText(dirname(path), 1) >>> 0) % LOCKS;
  const access = { path, sinceMs: monotonicMs() };
  pending.add(access);
  while (Atomics.compareExchange(locks, lock, FREE, HELD) === HELD)
    await Atomics.waitAsync(locks, lock, HELD).value;
  const poolLock = await lockPoolThread();
  try {
    return await operation();
  } finally {
    pending.delete(access);
    unlock(poolLock);
    unlock(lock);
  }
}

async function lockPoolThread(): Promise<number> {
  for (;;) {
    const releases = Atomics.load(locks, RELEASES);
    const lock = POOL_LOCKS.find(one => Atomics.compareExchange(locks, one, FREE, HELD) === FREE);
    if (lock !== undefined) return lock;
    await Atomics.waitAsync(locks, RELEASES, releases).value;
  }
}

/** Returns the files for which this thread has been waiting too long. */
export function hungFiles(): string[] {
  const nowMs = monotonicMs();
  return [...pending].filter(({ sinceMs }) => nowMs - sinceMs >= HUNG_MS).map(({ path }) => path);
}

/** Frees all directories after a thread has died, because it may have held some. At worst, two operations overlap once. */
export function releaseDirectories(): void {
  for (let lock = 0; lock < RELEASES; lock++) unlock(lock);
}

function unlock(lock: number): void {
  Atomics.store(locks, lock, FREE);
  if (lock >= LOCKS) Atomics.add(locks, RELEASES, 1);
  Atomics.notify(locks, lock < LOCKS ? lock : RELEASES);
}
