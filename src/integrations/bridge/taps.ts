import type { BridgeSettings } from '../../broker/config/bridges.js';
import type { Tap } from '../../broker/mqtt/dispatch/taps.js';
import { BRIDGE_ID_PREFIX } from '../../common/contract/bridges.js';
import { QOS0_MARK } from './stored-qos0.js';
import { TopicMap } from './topic-map.js';

/** Returns the taps that every mqtt thread needs for a bridge, on whichever node that runs. */
export function tapsOfBridge(name: string, { tenant, topics, storeQos0, whenFull }: BridgeSettings): Tap[] {
  const owner = { tenant, clientId: BRIDGE_ID_PREFIX + name };
  const { subscriptions } = new TopicMap(topics, 'out');
  const filters = subscriptions.map(({ filter }) => filter);
  const awaited = subscriptions.filter(({ qos }) => qos > 0 || storeQos0).map(({ filter }) => filter);
  const taps: Tap[] = [];
  if (storeQos0) taps.push({ ...owner, filters, storesQos0: true, propertyOf: () => QOS0_MARK });
  if (whenFull === 'wait' && awaited.length > 0)
    taps.push({ ...owner, filters: awaited, waitsWhenFull: true });
  return taps;
}
