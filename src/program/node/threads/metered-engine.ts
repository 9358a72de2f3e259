import { performance } from 'node:perf_hooks';
import { isStorageFull } from '../../../common/base/errors.js';
import {
  COMMIT_SECONDS,
  COMMITS,
  type CounterBlock,
  DISK_LIMITED_SECONDS,
  DISK_READ_SECONDS,
  FLUSH_SECONDS,
  STORE_FAILURES,
  STORE_FILE_BYTES,
  STORE_UNUSED_BYTES,
  STORE_UNUSED_RESERVE_BYTES,
} from '../../../common/base/metrics.js';
import { SLOW_FLUSH_MS } from '../../../storage/kv/balance/slowness.js';
import type {
  EngineSnapshot,
  EntryVisitor,
  FileSizes,
  KvWriter,
  SnapshotEngine,
  SnapshotOptions,
} from '../../../storage/kv/engine/engine.js';

/** An overloaded engine keeps catching up and falling behind, so it counts as behind for this long. */
const BEHIND_MS = 1000;

/** Counts and times the commits of an engine, and its waits for reads. */
export class MeteredEngine implements SnapshotEngine {
  /** The number of flushes so far, and the time that they have taken. */
  flushes = 0;
  flushMs = 0;
  /**
   * The time in flushes that show a limit of the disk: they were slow, or the engine was behind. With group commit, a healthy
   * store can be in other flushes nearly all of the time, and still take more.
   */
  limitedMs = 0;
  private longestFlushMs = 0;
  private behindUntilMs = 0;
  readonly freeBytes?: () => number;
  readonly fileSizes?: () => FileSizes;
  private readonly engine: SnapshotEngine;
  private readonly counters: CounterBlock;

  constructor(engine: SnapshotEngine, counters: CounterBlock) {
    this.engine = engine;
    this.counters = counters;
    if (engine.freeBytes) this.freeBytes = engine.freeBytes.bind(engine);
    if (engine.fileSizes) this.fileSizes = engine.fileSizes.bind(engine);
  }

  get isBehind(): boolean {
    return this.engine.isBehind === true;
  }

  get hasUpkeep(): boolean {
    return this.engine.hasUpkeep === true;
  }

  get(key: Uint8Array): Uint8Array | undefined {
    return this.engine.get(key);
  }

  scan(start: Uint8Array, end: Uint8Array, visit: EntryVisitor, reverse?: boolean): void {
    this.engine.scan(start, end, visit, reverse);
  }

  write(work: (writer: KvWriter) => void, durable: () => void): void {
    const { waitedMs = 0 } = this.engine;
    let [startedMs, workedMs] = [0, 0];
    let isDurable = false;
    const { counters } = this;
    try {
      this.engine.write(
        writer => {
          this.observeWaitSince(waitedMs);
          // The reserve grows before a write, and a second of growth could raise the alarm `disk`.
          counters.values[STORE_UNUSED_RESERVE_BYTES] = this.engine.unusedReserveBytes ?? 0;
          startedMs = performance.now();
          const earlierMs = this.engine.waitedMs ?? 0;
          work(writer);
          // A large write begins to wait for the disk during its work. That time belongs to its flush.
          workedMs = performance.now() - ((this.engine.waitedMs ?? 0) - earlierMs);
        },
        () => {
          isDurable = true;
          counters.values[COMMITS]! += 1;
          counters.observe(COMMIT_SECONDS, (workedMs - startedMs) / 1000);
          this.observeFlush(performance.now() - workedMs);
          durable();
        },
      );
    } catch (error) {
      if (!isDurable && isStorageFull(error)) counters.values[STORE_FAILURES]! += 1;
      throw error;
    }
  }

  writeUnflushed(work: (writer: KvWriter) => void, isRepeatable?: boolean): void {
    const { waitedMs = 0 } = this.engine;
    try {
      this.engine.writeUnflushed(work, isRepeatable);
      this.observeWaitSince(waitedMs);
    } catch (error) {
      if (isStorageFull(error)) this.counters.values[STORE_FAILURES]! += 1;
      throw error;
    }
  }

  second(): void {
    const { engine, counters } = this;
    const { waitedMs = 0 } = engine;
    engine.second?.();
    this.observeWaitSince(waitedMs);
    counters.values[DISK_READ_SECONDS] = (engine.readWaitedMs ?? 0) / 1000;
    const sizes = engine.fileSizes?.();
    counters.values[STORE_FILE_BYTES] = sizes?.fileBytes ?? 0;
    counters.values[STORE_UNUSED_BYTES] = sizes?.unusedBytes ?? 0;
    counters.values[STORE_UNUSED_RESERVE_BYTES] = engine.unusedReserveBytes ?? 0;
  }

  private observeWaitSince(beforeMs: number): void {
    const { waitedMs = 0 } = this.engine;
    if (waitedMs > beforeMs) this.observeFlush(waitedMs - beforeMs);
  }

  private observeFlush(ms: number): void {
    this.flushes++;
    this.flushMs += ms;
    this.counters.observe(FLUSH_SECONDS, ms / 1000);
    this.longestFlushMs = Math.max(this.longestFlushMs, ms);
    const nowMs = performance.now();
    if (this.isBehind) this.behindUntilMs = nowMs + BEHIND_MS;
    if (ms < SLOW_FLUSH_MS && nowMs >= this.behindUntilMs) return;
    this.limitedMs += ms;
    this.counters.values[DISK_LIMITED_SECONDS]! += ms / 1000;
  }

  /** Returns the longest flush since the last call. */
  takeLongestFlushMs(): number {
    const { longestFlushMs } = this;
    this.longestFlushMs = 0;
    return longestFlushMs;
  }

  snapshot(options?: SnapshotOptions): EngineSnapshot {
    return this.engine.snapshot(options);
  }

  close(dueMs?: number): void | Promise<void> {
    return this.engine.close(dueMs);
  }
}
