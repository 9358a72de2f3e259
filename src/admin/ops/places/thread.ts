import type { StorePeers } from '../../../broker/mqtt/peers/thread-peers.js';
import { type ThreadFeature, threadMessage } from '../../control/worker.js';

/** The store thread of each tenant that is not in the default group. */
export const PLACES = threadMessage<StorePeers>('places');

export const placesInThread: ThreadFeature = ({ main, shard }) => {
  main.on(PLACES, places => shard.onTenantsMoved(places));
};
