import { Piscina } from 'piscina';
import type { Pool } from '../../common/base/io/pool.js';
import { dieBy } from './process/die.js';
import type { Role, TaskPool } from './threads/task.js';

/**
 * The size of V8's young generation (three semi-spaces) for each role, in MiB. It grows to this size under load and
 * never shrinks, so it adds to the memory per connection of a small broker.
 */
const YOUNG_GENERATION_MB: Record<Role | 'sink', number> = { mqtt: 24, match: 6, apply: 12, sink: 12 };
/**
 * A store keeps each message until its subscriber has acknowledged it. In a larger young generation, most die before V8
 * has copied them twice. A store gets it if the node has this much memory for each.
 */
const LARGE_STORE = { memoryBytesMin: 2 * 1024 ** 3, youngGenerationMb: 48 };

type PoolClass = new (options: ConstructorParameters<typeof Piscina>[0]) => Pool;

/** Piscina replaces a thread that has ended, even if that was an aborted one which ends only after `destroy`. This pool does not. */
export class FixedPool extends (Piscina as unknown as PoolClass) {
  override destroy(): Promise<void> {
    this.options.minThreads = 0;
    return super.destroy();
  }
}

/**
 * Creates the pool of one role: exactly `count` threads, each of which runs one task until the node stops. `memoryBytes`
 * is what the whole node may use.
 */
export function openPool(role: Role, count: number, memoryBytes: number): TaskPool {
  const isLarge = role === 'apply' && memoryBytes / count >= LARGE_STORE.memoryBytesMin;
  return new FixedPool({
    filename: new URL(`../../../workers/${role}.js`, import.meta.url).href,
    minThreads: count,
    maxThreads: count,
    concurrentTasksPerWorker: 1,
    atomics: 'disabled',
    recordTiming: false,
    resourceLimits: {
      maxYoungGenerationSizeMb: isLarge ? LARGE_STORE.youngGenerationMb : YOUNG_GENERATION_MB[role],
    },
  });
}

/** A hash thread ends after this long without work, and gives its memory back. */
const HASH_IDLE_MS = 5000;

/** Creates the pool of threads/helper-threads.ts. `isPinned` says that the calling thread is bound to one CPU. */
export function openHashPool(threadsMax: number, isPinned: boolean): Piscina {
  return new Piscina({
    filename: new URL('../../../workers/hash.js', import.meta.url).href,
    minThreads: 0,
    maxThreads: threadsMax,
    idleTimeout: HASH_IDLE_MS,
    atomics: 'disabled',
    recordTiming: false,
    workerData: { isPinned },
    resourceLimits: { maxYoungGenerationSizeMb: 1 },
  });
}

/** Creates the thread of sink/io/sink-thread.ts, in which all sinks of one mqtt thread write at the same time. */
export function openSinkPool(isPinned: boolean): Pool {
  return new FixedPool({
    filename: new URL('../../../workers/sink.js', import.meta.url).href,
    minThreads: 1,
    maxThreads: 1,
    concurrentTasksPerWorker: 1024,
    atomics: 'disabled',
    recordTiming: false,
    workerData: { isPinned },
    resourceLimits: { maxYoungGenerationSizeMb: YOUNG_GENERATION_MB.sink },
  });
}

/** A terminated thread that has not ended after this time is waiting for the operating system. */
const STUCK_MS = 900;

/** `process.exit` would wait forever for a thread whose disk hangs, so the process kills itself in that case. */
class ArchivePool extends FixedPool {
  override async destroy(): Promise<void> {
    const kill = () => dieBy('SIGKILL');
    const timer = setTimeout(() => process.once('exit', kill), STUCK_MS);
    await super.destroy();
    clearTimeout(timer);
    process.off('exit', kill);
  }
}

/** Creates the thread of archive/io/tasks.ts. Its heap is small, so that V8 frees the buffers of each row group early. */
export function openArchivePool(): Pool {
  return new ArchivePool({
    filename: new URL('../../../workers/archive.js', import.meta.url).href,
    minThreads: 1,
    maxThreads: 1,
    concurrentTasksPerWorker: 1024,
    atomics: 'disabled',
    recordTiming: false,
    resourceLimits: { maxYoungGenerationSizeMb: 6, maxOldGenerationSizeMb: 96 },
  });
}
