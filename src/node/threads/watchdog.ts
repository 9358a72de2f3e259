import { readFileSync } from 'node:fs';
import { url as debuggerUrl } from 'node:inspector';
import { type CounterBlock, KERNEL_THREAD } from '../../base/metrics.js';
import type { Closable } from '../../base/scope.js';

/** What the kernel tells of a thread at one moment. */
export interface ThreadSign {
  /** It waits for something that is neither the disk nor the processor. */
  readonly isAsleep: boolean;
  /** How often it has given the processor away, or lost it. */
  readonly switches: number;
}

export interface WatchedThread {
  readonly name: string;
  readonly block: CounterBlock;
}

interface Known {
  readonly name: string;
  switches: number;
  /** How many looks in a row have found it asleep, and not awake in between. */
  asleep: number;
}

const LOOK_MS = 3_000;
const ASLEEP_MAX = 5;

/**
 * Finds threads that neither live nor end. One that is terminated or out of memory hears nothing of it and closes nothing;
 * when it leaves a transaction of LMDB open, its clean-up waits for ever for a lock that it holds itself, and nobody is
 * told: neither `error` nor `exit` comes. Whoever opens its database next waits with it.
 *
 * A thread that lives wakes at least ten times a second, for its vitals (vitals.ts), or is busy, or waits for the disk,
 * however long that takes. One that has slept through several looks in a row does none of it. Counted are looks, not time:
 * a machine that stands still, stands still for whoever looks as well.
 */
export class ThreadWatch implements Closable {
  private readonly threads: () => Iterable<WatchedThread>;
  private readonly hung: (name: string) => void;
  private readonly signOf: (kernelThread: number) => ThreadSign | undefined;
  private known = new Map<number, Known>();
  /** Of lives that have ended by an error, until the kernel knows them no more. */
  private readonly ending = new Map<number, string>();
  private timer: NodeJS.Timeout | undefined;

  constructor(threads: () => Iterable<WatchedThread>, hung: (name: string) => void, signOf = readSign) {
    this.threads = threads;
    this.hung = hung;
    this.signOf = signOf;
  }

  start(): void {
    // Whoever debugs a thread may stop it for as long as they like.
    this.timer = setInterval(() => debuggerUrl() === undefined && this.look(), LOOK_MS).unref();
  }

  /** This life of the thread is over, and its block is about to be another's. */
  buried({ name, block }: WatchedThread): void {
    const id = block.values[KERNEL_THREAD]!;
    if (id > 0) this.ending.set(id, name);
  }

  look(): void {
    const before = this.known;
    this.known = new Map();
    for (const { name, block } of this.threads()) this.lookAt(block.values[KERNEL_THREAD]!, name, before);
    for (const [id, name] of this.ending) if (!this.lookAt(id, name, before)) this.ending.delete(id);
  }

  /** False if there is no such thread. */
  private lookAt(id: number, name: string, before: ReadonlyMap<number, Known>): boolean {
    const sign = id > 0 ? this.signOf(id) : undefined;
    if (sign === undefined) return false;
    const { isAsleep, switches } = sign;
    const known = before.get(id) ?? { name, switches: -1, asleep: 0 };
    known.asleep = isAsleep && switches === known.switches ? known.asleep + 1 : 0;
    known.switches = switches;
    this.known.set(id, known);
    if (known.asleep === ASLEEP_MAX) this.hung(name);
    return true;
  }

  close(): void {
    clearInterval(this.timer);
  }
}

/** Of a thread of this process; undefined where there is none, or the kernel does not tell. */
export function readSign(kernelThread: number): ThreadSign | undefined {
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
  return { isAsleep: /^State:\s*S/m.test(status), switches: counts[0]! + counts[1]! };
}
