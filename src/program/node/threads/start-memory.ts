import type { Log } from '../../../common/base/env.js';
import { groupUsages } from '../../../common/base/io/resident-memory.js';
import { limitFor, tightestOf } from '../../../common/base/memory-pressure.js';
import { estimateSessionMemory } from '../../../storage/inbox/state/session-memory.js';
import type { KvReader } from '../../../storage/kv/engine/engine.js';
import type { StoreWorkerInput } from './store-control.js';

const MIB = 2 ** 20;
/** The mqtt threads start after the stores, and each takes about this much. */
const MQTT_THREAD_BYTES = 32 * MIB;

/**
 * Logs how much memory the node needs if its container may not hold the sessions that a store is about to load, because
 * the kernel would kill the node without a word. The figure is an estimate, so the start goes on.
 */
export function checkStartMemory(input: StoreWorkerInput, reader: KvReader, log: Log): void {
  const container = tightestOf(groupUsages(input.memoryWatch?.cgroups ?? [], 0));
  if (container === undefined) return;
  // The other stores of the node hold about as many sessions.
  const sessionBytes = estimateSessionMemory(reader) * (input.stores ?? 1);
  const neededBytes = limitFor(
    container.usedBytes + sessionBytes + input.mqttPeers.length * MQTT_THREAD_BYTES,
  );
  if (sessionBytes === 0 || neededBytes <= container.limitBytes) return;
  const [needed, limit] = [neededBytes, container.limitBytes].map(bytes => Math.ceil(bytes / MIB));
  log.warn(
    { sessionBytes },
    `the node needs about ${needed} MiB with its stored sessions, but its container has ${limit} MiB, so it may be killed or refuse clients; raise the limit, with room for connections and messages`,
  );
}
