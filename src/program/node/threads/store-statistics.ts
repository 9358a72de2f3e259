import {
  type CounterBlock,
  KV_APPLY_SECONDS,
  KV_COMMANDS,
  KV_ENTRIES,
  KV_LEADERS,
  KV_QUEUED_BYTES,
  KV_REPLICAS,
  KV_SESSIONS,
  RETAINED,
  RETAINED_BYTES,
  RETAINED_SYS,
  WAIT,
  WAIT_TIMEOUTS,
} from '../../../common/base/metrics.js';
import { InboxCoprocessor } from '../../../storage/inbox/inbox.js';
import { Tally } from '../../../storage/inbox/state/tallies.js';
import type { StoreRanges } from '../../../storage/store/store.js';

/** Updates the metrics of what a store holds and applies. */
export function measureStore(
  { raft: store, inbox, retain, writeBarrier }: StoreRanges,
  counters: CounterBlock,
): void {
  inbox.measure(counters);
  const { values } = counters;
  values[RETAINED] = retain.messages;
  values[RETAINED_SYS] = retain.messages - retain.storedCount;
  values[RETAINED_BYTES] = retain.bytes;
  const replicas = [...store.replicas];
  const held = new Tally();
  for (const { state } of replicas)
    if (state?.coprocessor instanceof InboxCoprocessor) held.add(state.coprocessor.tally.total);
  values[KV_REPLICAS] = replicas.length;
  values[KV_LEADERS] = replicas.filter(({ isLeader }) => isLeader).length;
  values[KV_SESSIONS] = held.sessions;
  values[KV_QUEUED_BYTES] = held.bytes;
  values[KV_ENTRIES] = store.applied.entries;
  values[KV_COMMANDS] = store.applied.commands;
  values[WAIT_TIMEOUTS + WAIT.WRITE_BARRIER] = writeBarrier.timeouts;
  values[KV_APPLY_SECONDS] = store.applied.ms / 1000;
}
