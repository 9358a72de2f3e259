import type { Config } from '../../config/config.js';
import { MODULE } from '../../contract/hosts.js';
import type { CpuShare } from './cpus.js';

/** How many threads of each kind there are, their mesh indexes (main is 0), and their CPUs. */
export interface ThreadPlan {
  readonly mqtt: number;
  readonly match: number;
  readonly apply: number;
  /** CPU of a mesh index; -1 for none. */
  cpuOf(peer: number): number;
}

/** CPUs that an mqtt thread for each would starve the stores and the control plane of. */
const CPUS_KEPT = 2;
/** With fewer, whatever else the machine does needs the freedom to move threads out of its way. */
const PINNING_CPUS_MIN = 4;

/**
 * Threads for what we may use of a machine. A quota counts like the machine's size: more threads than it has CPUs' worth
 * of time are all stopped together when it is spent, for the rest of a period of 100 ms.
 *
 * One mqtt thread up to three CPUs. Two of them on two CPUs moved 1.9 million messages/s over 200 pairs where one
 * moved 3.1, at QoS 1 0.7 where one moved 1.3, and 5.5 in a fan-out to 1,000 where one moved 5.6: the clients, the
 * kernel's loopback work and the stores want the other CPU (`npm run perf -- --only pairs-200`, once with
 * `SHOALMQ_THREADS__MQTT=2`; 2-core AMD EPYC, Node.js 20.20).
 *
 * By itself each thread that does the work gets a CPU of its own, where there are enough, and no quota that has us share
 * them with others. Main, which handles no
 * single message, stays free to go where there is room.
 *
 * `modules`: bits of MODULE. Who serves no clients needs nobody to know who receives a topic, either. Who does has a store
 * thread though it keeps nothing: that speaks with the stores of other nodes (store/proxy/client.ts). `stores`: groups of tenants
 * that have one each.
 */
export function planThreads(
  threads: Config['threads'],
  { numbers, quota }: CpuShare,
  modules: number = MODULE.MQTT,
  stores = 1,
): ThreadPlan {
  const whole = Math.max(1, Math.floor(quota));
  const serves = (modules & MODULE.MQTT) !== 0;
  const isBusy = (modules & (MODULE.MQTT | MODULE.INBOX | MODULE.RETAIN)) !== 0;
  const count = (setting: number | 'auto', itself: number) => (setting === 'auto' ? itself : setting);
  const mqtt = serves ? count(threads.mqtt, Math.max(1, whole - CPUS_KEPT)) : 0;
  const match = serves ? count(threads.match, 1) : 0;
  const apply = isBusy ? Math.max(count(threads.apply, 1), stores) : 0;
  const { pin } = threads;
  const enough = quota >= numbers.length && whole >= Math.max(PINNING_CPUS_MIN, mqtt + match + apply);
  const used = pin === 'off' || (pin === 'auto' && !enough) ? [] : pin === 'auto' ? numbers : pin;
  if (used.length === 0) return { mqtt, match, apply, cpuOf: () => -1 };
  return { mqtt, match, apply, cpuOf: peer => (peer === 0 ? -1 : used[(peer - 1) % used.length]!) };
}
