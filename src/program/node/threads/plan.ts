import type { Config } from '../../../broker/config/config.js';
import type { Log } from '../../../common/base/env.js';
import { MODULE } from '../../../common/contract/hosts.js';
import type { CpuShare } from './cpus.js';

/** The resources that a node may use. A limit that is left out does not apply. */
export interface NodeShare extends CpuShare {
  readonly memoryBytesMax?: number;
  readonly filesMax?: number;
}

/** The memory in bytes, and the open files. */
interface Cost {
  readonly memory: number;
  readonly files: number;
}

type Counts = Pick<ThreadPlan, 'mqtt' | 'match' | 'apply' | 'extra' | 'hash'>;

/** The number of threads of each role, and their CPUs. The main thread has mesh index 0. */
export interface ThreadPlan {
  readonly mqtt: number;
  /** A node has one match thread at most, because the mqtt threads match topics themselves. */
  readonly match: number;
  /** The configured store threads: one for each group of tenants, and the `extra` ones of the default group. */
  readonly apply: number;
  readonly extra: number;
  /** The most threads on which each mqtt thread checks passwords. Together they are about as many as the CPUs. */
  readonly hash: number;
  /** The descriptors that the mqtt threads need besides connections, with their hash and sink threads. */
  readonly mqttFiles: number;
  /** The limit that is too low for a thread on every CPU, if there is one. */
  readonly shortOf: keyof Cost | undefined;
  /** True if the settings ask for more threads than fit into that limit. */
  readonly isExcessive: boolean;
  /** Returns the CPU to which the thread with this mesh index is pinned, or -1. */
  cpuOf(peer: number): number;
}

/** A quarter of the CPUs run stores. More than eight would only make the batches of each smaller. */
const CPUS_PER_STORE = 4;
const AUTO_STORES_MAX = 8;
/** Threads are not pinned on fewer CPUs, because the kernel must then move them out of the way of other work. */
const PINNING_CPUS_MIN = 4;
const MIB = 1024 * 1024;
/**
 * The cost of each kind of thread when it is busy, without connections and messages. A worker has 16 MiB when it is idle,
 * and then fills its young generation and its reusable buffers. A check of argon2id takes 19 MiB. Each event loop has four
 * descriptors, and listeners, links and databases add theirs.
 */
export const THREAD_COST = {
  main: { memory: 48 * MIB, files: 32 },
  mqtt: { memory: 40 * MIB, files: 16 },
  matchOrStore: { memory: 40 * MIB, files: 12 },
  hash: { memory: 32 * MIB, files: 4 },
  sink: { memory: 24 * MIB, files: 6 },
} as const satisfies Record<string, Cost>;
/** The share of each limit that the threads may take if all are busy at once. The rest is for the clients. */
const THREADS_SHARE: Cost = { memory: 3 / 4, files: 1 / 2 };

/**
 * Plans the threads for the available CPUs. A CPU quota counts as the machine's size: with more threads than the quota
 * allows, all are throttled together for the rest of each 100 ms period. A mere CPU request of Kubernetes
 * sets no quota, so the chart passes it as `threads.cpus`. The limits of memory and of open files may lower that number.
 * Each mqtt thread counts with its hash threads and a sink thread, because a reload can add passwords and sinks.
 *
 * Up to three CPUs get one mqtt thread, because the clients, the kernel's loopback work and the stores need the other
 * CPU. On two CPUs, a second mqtt thread lowers the throughput. `npm run perf -- --only pairs-200` shows that when it
 * runs with and without `SHOALMQ_THREADS__MQTT=2`.
 *
 * By default the workers are pinned only if each allowed CPU gets exactly one, and no quota implies that the CPUs are
 * shared. Nodes that each took a part of one host would otherwise crowd the same CPUs. The main thread handles no messages
 * and is never pinned.
 *
 * `modules` holds MODULE bits. A node that only stores sessions has one match thread, which announces their filters. A
 * node with the mqtt module has a store thread even if it stores nothing, to proxy requests to other nodes
 * (store/proxy/client.ts). `stores` is the number of store groups, each of which has one thread. Only a default group
 * that `maySpread` its sessions gets extra ones.
 */
export function planThreads(
  threads: Config['threads'],
  share: NodeShare,
  modules: number = MODULE.MQTT,
  stores = 1,
  maySpread = (modules & MODULE.INBOX) !== 0,
): ThreadPlan {
  const cpus = Math.max(
    1,
    Math.floor(Math.min(share.quota, threads.cpus === 'auto' ? Infinity : threads.cpus)),
  );
  const countsFor = (used: number) => countThreads(threads, used, modules, stores, maySpread);
  let counts = countsFor(cpus);
  const shortOf = exceededLimit(counts, share);
  for (let used = cpus; used > 1 && exceededLimit(counts, share) !== undefined;)
    counts = counts.hash > 1 ? { ...counts, hash: counts.hash - 1 } : countsFor(--used);
  const { mqtt, match, apply, extra } = counts;
  const workers = mqtt + match + apply;
  const pinned =
    threads.pin === 'auto' ? ownCpus(share, cpus, workers) : threads.pin === 'off' ? [] : threads.pin;
  return {
    ...counts,
    mqttFiles: mqtt * mqttCost(counts, 'files'),
    shortOf,
    isExcessive: (mqtt > 1 || extra > 0) && exceededLimit(counts, share) !== undefined,
    // A store that is no longer configured comes after all planned threads, and has no CPU of its own.
    cpuOf: peer => (peer > 0 && peer <= workers ? (pinned[(peer - 1) % pinned.length] ?? -1) : -1),
  };
}

/** Returns the allowed CPUs if the node uses all of them, has a worker for each, and need not share them. */
function ownCpus({ numbers, isThrottled }: CpuShare, cpus: number, workers: number): readonly number[] {
  const fillsThem = cpus === numbers.length && workers === cpus;
  return fillsThem && !isThrottled && cpus >= PINNING_CPUS_MIN ? numbers : [];
}

function countThreads(
  threads: Config['threads'],
  cpus: number,
  modules: number,
  stores: number,
  maySpread: boolean,
): Counts {
  const serves = (modules & MODULE.MQTT) !== 0;
  const isBusy = (modules & (MODULE.MQTT | MODULE.INBOX | MODULE.RETAIN)) !== 0;
  const count = (setting: number | 'auto', automatic: number) => (setting === 'auto' ? automatic : setting);
  const autoStores = Math.min(AUTO_STORES_MAX, Math.max(1, Math.floor(cpus / CPUS_PER_STORE)));
  const extra = maySpread ? Math.max(0, count(threads.apply, autoStores + stores - 1) - stores) : 0;
  const match = Number((modules & (MODULE.MQTT | MODULE.INBOX)) !== 0);
  // The CPU of the first store also runs the control plane.
  const mqtt = serves ? count(threads.mqtt, Math.max(1, cpus - 1 - extra - match)) : 0;
  const apply = isBusy ? Math.max(count(threads.apply, 1), stores + extra) : 0;
  return { mqtt, match, apply, extra, hash: Math.max(1, Math.round(cpus / Math.max(1, mqtt))) };
}

/** Returns the cost of one mqtt thread together with the threads that it starts. */
function mqttCost({ hash }: Counts, of: keyof Cost): number {
  return THREAD_COST.mqtt[of] + hash * THREAD_COST.hash[of] + THREAD_COST.sink[of];
}

function exceededLimit(counts: Counts, share: NodeShare): keyof Cost | undefined {
  const { mqtt, match, apply } = counts;
  const exceeds = (of: keyof Cost, limit = Number.POSITIVE_INFINITY) =>
    THREAD_COST.main[of] + mqtt * mqttCost(counts, of) + (match + apply) * THREAD_COST.matchOrStore[of] >
    limit * THREADS_SHARE[of];
  if (exceeds('memory', share.memoryBytesMax)) return 'memory';
  return exceeds('files', share.filesMax) ? 'files' : undefined;
}

/** Logs that a limit has lowered the number of threads, or that the settings ask for more than it holds. */
export function logPlan({ mqtt, apply, shortOf, isExcessive }: ThreadPlan, log: Log): void {
  if (shortOf === undefined) return;
  const limit = shortOf === 'memory' ? 'the memory limit' : 'the limit of open files';
  if (isExcessive)
    log.warn(
      { mqtt, apply },
      `the threads leave too little of ${limit} to the clients: raise it, or set threads.mqtt and threads.apply to auto`,
    );
  else log.info({ mqtt, apply }, `${limit} bounds the number of threads: raise it to use all CPUs`);
}
