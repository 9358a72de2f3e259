/**
 * Writes the log lines of all threads without blocking any of them. Standard error blocks when a log collector stalls, when
 * a terminal is paused, or when the disk of a log file hangs, and clients must be served meanwhile.
 *
 * All threads append to one buffer in shared memory, so lines keep their order and never mix.
 * - To a pipe, socket or terminal, the thread then writes as much as fits without waiting. If the reader keeps up, the
 *   line has left the process when `write` returns, and no crash can lose it.
 * - A regular file has no non-blocking mode, so the main thread writes to it through libuv's thread pool.
 *
 * The main thread also writes what is left in the buffer, and flushes it before the process ends. When the buffer is full,
 * lines are dropped and counted until it is empty again, so the report of a gap stands where the lines are missing.
 */
import { constants, fstatSync, openSync, write, writeSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ProcessMemory } from '../../../common/base/io/process-memory.js';
import { monotonicMs } from '../../../common/base/io/steady-clock.js';

/**
 * The indexes of the integers that precede the buffer. GAP counts the dropped lines that are not reported yet. DIRECT_FD is
 * the non-blocking descriptor of the output, or NO_FD. It never changes, so the pool and a thread never write the same line.
 */
const [LOCK, LENGTH, GAP, DROPPED, DIRECT_FD] = [0, 1, 2, 3, 4];
const HEADER_BYTES = 20;
const NO_FD = -1;
/** The size of the shared memory. The kernel provides only those pages that a backlog has reached. */
export const LOG_MEMORY_BYTES = HEADER_BYTES + 1024 * 1024;

const RETRY_MS = 20;
const FLUSH_MS_MAX = 2000;
/** The lock is held for microseconds. After this many waits of RETRY_MS, its holder must have been terminated. */
const LOCK_WAITS_MAX = 100;
const NON_BLOCKING = constants.O_WRONLY | constants.O_NONBLOCK | constants.O_NOCTTY;
/** The result of a write to an output that is broken, such as a closed pipe or a full disk. The lines stay in the buffer. */
const FAILED = -1;

export class LogOutput {
  /** The main thread calls this when the output works again, with the number of lines that were dropped. */
  onGap: ((lines: number) => void) | undefined;
  private readonly fd: number;
  private readonly isOwner: boolean;
  private readonly state: Int32Array;
  private readonly buffer: Buffer;
  /** The bytes at the start of the buffer that the thread pool is writing. */
  private poolWrite: { readonly bytes: number; readonly sinceMs: number } | undefined;
  private isDraining = false;

  /** The thread that owns `memory` acts as the main thread. */
  constructor(fd: number, { memory, isOwner }: ProcessMemory) {
    this.fd = fd;
    this.isOwner = isOwner;
    this.state = new Int32Array(memory, 0, HEADER_BYTES / 4);
    this.buffer = Buffer.from(memory, HEADER_BYTES);
    if (!isOwner) return;
    Atomics.store(this.state, DIRECT_FD, nonBlockingFdOf(fd));
    void this.drainForWorkers();
  }

  /** The number of lines that all threads have dropped since the start. */
  get droppedLines(): number {
    return Atomics.load(this.state, DROPPED) >>> 0;
  }

  private get length(): number {
    return Atomics.load(this.state, LENGTH);
  }

  write(line: string): void {
    const { state, buffer } = this;
    this.locked(() => {
      if (Atomics.load(state, GAP) > 0 || this.length + Buffer.byteLength(line) > buffer.length) {
        Atomics.add(state, GAP, 1);
        Atomics.add(state, DROPPED, 1);
      } else {
        Atomics.add(state, LENGTH, buffer.write(line, this.length));
        this.writeWithoutWaiting();
      }
    });
    if (this.isOwner) void this.drain();
    else if (this.hasWork) Atomics.notify(state, LENGTH);
  }

  /** Writes the buffer before the process ends. It blocks the main thread, but gives up on an output that is blocked. */
  flush(): void {
    const { poolWrite } = this;
    if (poolWrite !== undefined) {
      if (monotonicMs() - poolWrite.sinceMs > FLUSH_MS_MAX) return;
      // Only the event loop could learn the result, so the pool gets a moment to finish, and its bytes count as written.
      pause(RETRY_MS);
      this.poolWrite = undefined;
      this.locked(() => this.consume(poolWrite.bytes));
    }
    const endMs = monotonicMs() + FLUSH_MS_MAX;
    while (this.hasWork && monotonicMs() < endMs) {
      const written = this.locked(() => this.writeWithoutWaiting() ?? this.writeTo(this.fd));
      if (written === FAILED) return;
      if (this.length === 0) this.reportGap();
      else if (written === 0) pause(RETRY_MS);
    }
  }

  /** Resolves with true if a write of the thread pool does not end. `process.exit` would wait for it for ever. */
  async isStuck(): Promise<boolean> {
    while (this.poolWrite !== undefined) {
      if (monotonicMs() - this.poolWrite.sinceMs > FLUSH_MS_MAX) return true;
      await sleep(1);
    }
    return false;
  }

  private get hasWork(): boolean {
    return this.length > 0 || Atomics.load(this.state, GAP) > 0;
  }

  private async drainForWorkers(): Promise<void> {
    for (;;) {
      const notified = Atomics.waitAsync(this.state, LENGTH, this.length).value;
      void this.drain();
      await notified;
    }
  }

  private async drain(): Promise<void> {
    if (this.isDraining) return;
    this.isDraining = true;
    while (this.hasWork) {
      if (this.length === 0) this.reportGap();
      else if ((this.locked(() => this.writeWithoutWaiting()) ?? (await this.writeInPool())) <= 0)
        await sleep(RETRY_MS, undefined, { ref: false });
    }
    this.isDraining = false;
  }

  private reportGap(): void {
    const lines = Atomics.exchange(this.state, GAP, 0);
    if (lines > 0) this.onGap?.(lines);
  }

  /** Returns the result of {@link writeTo}, or undefined if the output has no non-blocking mode. */
  private writeWithoutWaiting(): number | undefined {
    const fd = Atomics.load(this.state, DIRECT_FD);
    return fd === NO_FD ? undefined : this.writeTo(fd);
  }

  /** Returns the number of bytes that have left the buffer, or FAILED. */
  private writeTo(fd: number): number {
    try {
      return this.consume(writeSync(fd, this.buffer, 0, this.length));
    } catch (error) {
      return (error as NodeJS.ErrnoException).code === 'EAGAIN' ? 0 : FAILED;
    }
  }

  private writeInPool(): Promise<number> {
    const poolWrite = { bytes: this.length, sinceMs: monotonicMs() };
    const copy = Buffer.from(this.buffer.subarray(0, poolWrite.bytes));
    this.poolWrite = poolWrite;
    return new Promise(resolve =>
      write(this.fd, copy, (error, written) => {
        const isFlushed = this.poolWrite !== poolWrite;
        this.poolWrite = undefined;
        resolve(error !== null || isFlushed ? FAILED : this.locked(() => this.consume(written)));
      }),
    );
  }

  private consume(bytes: number): number {
    this.buffer.copyWithin(0, bytes, this.length);
    Atomics.sub(this.state, LENGTH, bytes);
    return bytes;
  }

  private locked<T>(work: () => T): T {
    const { state } = this;
    for (let waits = 0; Atomics.exchange(state, LOCK, 1) === 1 && waits < LOCK_WAITS_MAX;)
      if (Atomics.wait(state, LOCK, 1, RETRY_MS) === 'timed-out') waits++;
    try {
      return work();
    } finally {
      Atomics.store(state, LOCK, 0);
      Atomics.notify(state, LOCK);
    }
  }
}

/**
 * Other processes share a descriptor's mode and may change it, so a pipe or terminal is opened anew. That is not possible
 * for a socket, which Node.js has made non-blocking.
 */
function nonBlockingFdOf(fd: number): number {
  const stats = fstatSync(fd);
  if (stats.isSocket()) return fd;
  if (!stats.isFIFO() && !stats.isCharacterDevice()) return NO_FD;
  try {
    return openSync(`/proc/self/fd/${fd}`, NON_BLOCKING);
  } catch {
    return NO_FD;
  }
}

function pause(ms: number): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);
}
