import type { Config } from '../../config/config.js';
import { MODULE } from '../../contract/hosts.js';
import type { CpuShare } from './cpus.js';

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
  /** Returns the CPU to which the thread with this mesh index is pinned, or -1. */
  cpuOf(peer: number): number;
}

/** A quarter of the CPUs run stores. More than eight would only make the batches of each smaller. */
const CPUS_PER_STORE = 4;
const AUTO_STORES_MAX = 8;
/** Threads are not pinned on fewer CPUs, because the kernel must then move them out of the way of other work. */
const PINNING_CPUS_MIN = 4;
/** An idle thread takes about 42 MB. Twice that leaves half of a memory limit to the clients and their messages. */
const BYTES_PER_CPU = 84 * 1024 * 1024;

/**
 * Plans the threads for the available CPUs. A CPU quota counts as the machine's size: with more threads than the quota
 * allows, all are throttled together for the rest of each 100 ms period. A memory limit may lower that number. A mere
 * CPU request of Kubernetes sets no quota, so the chart passes it as `threads.cpus`.
 *
 * Up to three CPUs get one mqtt thread, because the clients, the kernel's loopback work and the stores need the other
 * CPU. On two CPUs, two mqtt threads moved 1.9 million messages/s over 200 pairs where one moved 3.1. At QoS 1 they
 * moved 0.7 against 1.3, and in a fan-out to 1,000 subscribers 5.5 against 5.6 (`npm run perf -- --only pairs-200`,
 * once with `SHOALMQ_THREADS__MQTT=2`; 2-core AMD EPYC, Node.js 20.20).
 *
 * By default each worker is pinned to its own CPU, if there are enough CPUs and no quota implies that they are shared.
 * The main thread handles no messages and is never pinned.
 *
 * `modules` holds MODULE bits. A node that only stores sessions has one match thread, which announces their filters. A
 * node with the mqtt module has a store thread
 * even if it stores nothing, to proxy requests to other nodes (store/proxy/client.ts). `stores` is the number of store
 * groups, each of which has one thread. Only a default group that `maySpread` its sessions gets extra ones.
 */
export function planThreads(
  threads: Config['threads'],
  { numbers, quota, memoryBytesMax = Number.POSITIVE_INFINITY }: CpuShare,
  modules: number = MODULE.MQTT,
  stores = 1,
  maySpread = (modules & MODULE.INBOX) !== 0,
): ThreadPlan {
  const cpus = Math.min(quota, threads.cpus === 'auto' ? memoryBytesMax / BYTES_PER_CPU : threads.cpus);
  const whole = Math.max(1, Math.floor(cpus));
  const serves = (modules & MODULE.MQTT) !== 0;
  const isBusy = (modules & (MODULE.MQTT | MODULE.INBOX | MODULE.RETAIN)) !== 0;
  const count = (setting: number | 'auto', automatic: number) => (setting === 'auto' ? automatic : setting);
  const autoStores = Math.min(AUTO_STORES_MAX, Math.max(1, Math.floor(whole / CPUS_PER_STORE)));
  const extra = maySpread ? Math.max(0, count(threads.apply, autoStores + stores - 1) - stores) : 0;
  const match = Number((modules & (MODULE.MQTT | MODULE.INBOX)) !== 0);
  // The CPU of the first store also runs the control plane.
  const mqtt = serves ? count(threads.mqtt, Math.max(1, whole - 1 - extra - match)) : 0;
  const apply = isBusy ? Math.max(count(threads.apply, 1), stores + extra) : 0;
  const hash = Math.max(1, Math.round(whole / Math.max(1, mqtt)));
  const { pin } = threads;
  const enough = cpus >= numbers.length && whole >= Math.max(PINNING_CPUS_MIN, mqtt + match + apply);
  const used = pin === 'off' || (pin === 'auto' && !enough) ? [] : pin === 'auto' ? numbers : pin;
  // A store that is no longer configured comes after all planned threads, and has no CPU of its own.
  const isPinned = (peer: number) => used.length > 0 && peer > 0 && peer <= mqtt + match + apply;
  return {
    mqtt,
    match,
    apply,
    extra,
    hash,
    cpuOf: peer => (isPinned(peer) ? used[(peer - 1) % used.length]! : -1),
  };
}
