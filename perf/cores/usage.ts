/** Divides a server's CPU time and wake-ups among its threads, and estimates what more cores could do. */
import type { Shape } from '../shape.js';
import { metric } from '../statistics.js';

/** The cost of one operation, such as a delivery. */
export interface Cost {
  readonly cpuUs: number;
  readonly wakeUps: number;
}

export interface Usage extends Cost {
  readonly perSecond: number;
  readonly anonymousMib: number;
  /** The cost in each thread by its name. Threads without one, such as the compiler's, are summed as `other`. */
  readonly threads: ReadonlyMap<string, Cost>;
}

/** Returns the names of a node's threads by their kernel ids, given the text of its metrics. */
export function threadNamesIn(metrics: string): Map<string, string> {
  const samples = metrics.matchAll(/^shoalmq_kernel_thread_id\{thread="([^"]+)"\} (\d+)$/gm);
  return new Map(Array.from(samples, ([, name, id]) => [id!, name!]));
}

/** `result` is the JSON of the load generator with `--by-thread`, and `rate` names its operations in a second. */
export function usageOf(result: unknown, rate: string, names: ReadonlyMap<string, string>): Usage {
  const perSecond = metric(result, rate)!;
  const operations = perSecond * metric(result, 'seconds')!;
  const { byThread } = (result as { broker: { byThread: Record<string, Cost> } }).broker;
  const threads = new Map<string, Cost>();
  for (const [id, { cpuUs, wakeUps }] of Object.entries(byThread)) {
    const name = names.get(id) ?? 'other';
    const sum = threads.get(name) ?? { cpuUs: 0, wakeUps: 0 };
    threads.set(name, { cpuUs: sum.cpuUs + cpuUs / operations, wakeUps: sum.wakeUps + wakeUps / operations });
  }
  return {
    perSecond,
    cpuUs: (1e6 * metric(result, 'broker.cpuSeconds')!) / operations,
    wakeUps: [...threads.values()].reduce((sum, { wakeUps }) => sum + wakeUps, 0),
    anonymousMib: metric(result, 'broker.anonymousKb')! / 1024,
    threads,
  };
}

export interface Ceiling {
  readonly perSecond: number;
  /** The role of the threads that are busy all the time at this rate. */
  readonly role: string;
}

/**
 * Returns the rate at which the first role of threads would be busy all the time on a host of this shape. The work of
 * mqtt threads and stores is divided among as many as that host has, unless one session receives all messages. The main
 * and the match thread exist only once. The estimate assumes that an operation costs there what it costs here.
 */
export function ceilingOf(threads: ReadonlyMap<string, Cost>, shape: Shape, hasOneReceiver = false): Ceiling {
  const roles = { main: 1, match: 1, mqtt: shape.mqtt, apply: shape.stores };
  const ceilings = Object.entries(roles).map(([role, count]) => {
    const costs = [...threads].filter(([name]) => name.startsWith(role)).map(([, { cpuUs }]) => cpuUs);
    const total = costs.reduce((sum, cpuUs) => sum + cpuUs, 0);
    // The receiver's own part is that by which its thread exceeds the least busy one.
    const serial = hasOneReceiver && costs.length > 1 ? Math.max(...costs) - Math.min(...costs) : 0;
    return { role, perSecond: 1e6 / (serial + (total - serial) / count) };
  });
  return ceilings.reduce((lowest, one) => (one.perSecond < lowest.perSecond ? one : lowest));
}
