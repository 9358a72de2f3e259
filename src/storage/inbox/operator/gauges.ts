import {
  type CounterBlock,
  DELAYED,
  DELAYED_BYTES,
  LED_QUEUED,
  LED_QUEUED_BYTES,
  QUEUED,
  QUEUED_BYTES,
  SESSIONS,
} from '../../../common/base/metrics.js';
import type { Replica } from '../../kv/replicated/replica.js';
import type { DelayedTotals } from '../format/values.js';
import type { InboxCoprocessor } from '../inbox.js';
import { Tally } from '../state/tallies.js';

/** The offset of the kind `persistent_stored` among the gauges of sessions. */
const OFFLINE = 2;

/**
 * Updates the gauges of offline sessions and queued messages from a store's replicas. An offline session belongs to no
 * node, so only the leader of its range counts it, and a sum over all stores counts it once.
 */
export function measureSessions(replicas: readonly Replica[], { values }: CounterBlock): void {
  const [held, led] = [new Tally(), new Tally()];
  for (const { state, isLeader } of replicas) {
    const { total } = (state!.coprocessor as InboxCoprocessor).tally;
    held.add(total);
    if (isLeader) led.add(total);
  }
  values[SESSIONS + OFFLINE] = led.sessions - led.attached;
  values[QUEUED] = held.messages;
  values[QUEUED_BYTES] = held.bytes;
  values[LED_QUEUED] = led.messages;
  values[LED_QUEUED_BYTES] = led.bytes;
}

/** Updates the gauges of delayed messages from the totals of the tenants whose ranges this store leads. */
export function measureDelayed(
  led: readonly (readonly [string, DelayedTotals])[],
  { values }: CounterBlock,
): void {
  values[DELAYED] = led.reduce((sum, [, { messages }]) => sum + messages, 0);
  values[DELAYED_BYTES] = led.reduce((sum, [, { bytes }]) => sum + bytes, 0);
}
