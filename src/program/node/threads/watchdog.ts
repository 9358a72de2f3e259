import { readFileSync } from 'node:fs';
import { url as debuggerUrl } from 'node:inspector';
import { type CounterBlock, KERNEL_THREAD } from '../../../common/base/metrics.js';
import type { Closable } from '../../../common/base/scope.js';

/** The kernel's scheduling state of a thread at one moment. */
export interface SchedulerState {
  /** The thread is in interruptible sleep: it waits neither for the disk nor for a CPU. */
  readonly isAsleep: boolean;
  /** The thread is in uninterruptible sleep, which nearly always means that it waits for a disk. */
  readonly isInDiskWait: boolean;
  /** The thread's number of context switches, voluntary or not. */
  readonly switches: number;
}

export interface WatchedThread {
  readonly name: string;
  readonly block: CounterBlock;
}

interface ThreadHistory {
  readonly name: string;
  switches: number;
  /** The number of consecutive checks that found the thread asleep without a wake-up in between. */
  idleChecks: number;
}

const CHECK_MS = 3_000;
const IDLE_CHECKS_MAX = 5;

/**
 * Detects threads that hang. A thread that is terminated or runs out of memory closes nothing. If it leaves an LMDB
 * transaction open, its clean-up waits forever for a lock that the thread itself holds, and neither `error` nor `exit`
 * is emitted. The next thread to open that database blocks too.
 *
 * A healthy thread wakes several times a second for its vitals (metrics/vitals.ts), or is busy, or waits for the disk for
 * any length of time. A thread that sleeps through several checks in a row does none of these. The watchdog counts
 * checks rather than time, so that a paused machine raises no false alarm.
 */
export class Watchdog implements Closable {
  private readonly threads: () => Iterable<WatchedThread>;
  private readonly onHang: (name: string) => void;
  private readonly stateOf: (kernelThread: number) => SchedulerState | undefined;
  private known = new Map<number, ThreadHistory>();
  /** The names of crashed threads by kernel id, until the kernel has removed them. */
  private readonly ending = new Map<number, string>();
  private timer: NodeJS.Timeout | undefined;

  constructor(
    threads: () => Iterable<WatchedThread>,
    onHang: (name: string) => void,
    stateOf = readSchedulerState,
  ) {
    this.threads = threads;
    this.onHang = onHang;
    this.stateOf = stateOf;
  }

  start(): void {
    // A debugger may pause a thread for any length of time.
    this.timer = setInterval(() => debuggerUrl() === undefined && this.check(), CHECK_MS).unref();
  }

  /** Keeps watching a crashed thread, whose counter block is about to be reused by its successor. */
  threadDied({ name, block }: WatchedThread): void {
    const id = block.values[KERNEL_THREAD]!;
    if (id > 0) this.ending.set(id, name);
  }

  check(): void {
    const before = this.known;
    this.known = new Map();
    for (const { name, block } of this.threads())
      this.checkThread(block.values[KERNEL_THREAD]!, name, before);
    for (const [id, name] of this.ending) if (!this.checkThread(id, name, before)) this.ending.delete(id);
  }

  /** Checks one thread. Returns false if the thread does not exist. */
  private checkThread(id: number, name: string, before: ReadonlyMap<number, ThreadHistory>): boolean {
    const state = id > 0 ? this.stateOf(id) : undefined;
    if (state === undefined) return false;
    const { isAsleep, switches } = state;
    const known = before.get(id) ?? { name, switches: -1, idleChecks: 0 };
    known.idleChecks = isAsleep && switches === known.switches ? known.idleChecks + 1 : 0;
    known.switches = switches;
    this.known.set(id, known);
    if (known.idleChecks === IDLE_CHECKS_MAX) this.onHang(name);
    return true;
  }

  close(): void {
    clearInterval(this.timer);
  }
}

/** Reads the state of a thread of this process. Returns undefined if it does not exist or /proc lacks the data. */
export function readSchedulerState(kernelThread: number): SchedulerState | undefined {
  let status: string;
  try {
    status = readFileSync(`/proc/self/task/${kernelThread}/status`, 'latin1');
  } catch {
    return undefined;
  }
  const counts = [...status.matchAll(/^(?:non)?voluntary_ctxt_switches:\s*(\d+)$/gm)].map(found =>
    Number(found[1]),
  );
  if (counts.length !== 2) return undefined;
  return {
    isAsleep: /^State:\s*S/m.test(status),
    isInDiskWait: /^State:\s*D/m.test(status),
    switches: counts[0]! + counts[1]!,
  };
}
