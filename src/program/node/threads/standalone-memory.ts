import type { ShardOptions } from '../../../broker/mqtt/mqtt.js';
import {
  forgetThreadFilters,
  type ThreadFiltersMemory,
  threadFiltersMemory,
} from '../../../broker/mqtt/routing/thread-filters.js';
import { ClientPresence, clientPresenceMemory } from '../../../common/contract/client-presence.js';
import {
  ClientCounters,
  forgetStoredClients,
  StoredClients,
  storedClientsMemory,
} from '../../../common/contract/stored-clients.js';
import type { HashKeys } from '../../../common/topic/hash.js';
import type { StoreRangesOptions } from '../../../storage/store/store.js';

/** The tables through which a CONNECT or a SUBSCRIBE on a node without a cluster finds that it needs no other thread. */
export interface StandaloneMemory {
  readonly presence: SharedArrayBuffer;
  /** It is undefined with one mqtt thread, because no other thread would read it. */
  readonly threadFilters: ThreadFiltersMemory | undefined;
  /** This filter does not follow a tenant's move, so a node with several store groups has none. */
  readonly storedClients: SharedArrayBuffer | undefined;
}

export function standaloneMemory(mqttThreads: number, stores: number, groups: number): StandaloneMemory {
  const presence = clientPresenceMemory(mqttThreads);
  const threadFilters = mqttThreads > 1 ? threadFiltersMemory() : undefined;
  return { presence, threadFilters, storedClients: groups > 1 ? undefined : storedClientsMemory(stores) };
}

export function tablesOfShard(
  { presence, threadFilters, storedClients }: StandaloneMemory,
  keys: HashKeys,
  shard: number,
): Pick<ShardOptions, 'presence' | 'threadFilters' | 'stored'> {
  return {
    presence: new ClientPresence(presence, shard),
    threadFilters,
    stored: storedClients && new StoredClients(storedClients, keys),
  };
}

export function tablesOfStore(
  { storedClients }: StandaloneMemory,
  keys: HashKeys,
  store: number,
): Pick<StoreRangesOptions, 'stored'> {
  return {
    stored: storedClients && new ClientCounters(storedClients, keys, store),
  };
}

/** Frees the client ids and the filters of an mqtt thread that has died. Call it before its successor starts. */
export function forgetShard({ presence, threadFilters }: StandaloneMemory, shard: number): void {
  new ClientPresence(presence, shard).leaveAll();
  if (threadFilters !== undefined) forgetThreadFilters(threadFilters, shard);
}

export function forgetStore({ storedClients }: StandaloneMemory, store: number): void {
  if (storedClients !== undefined) forgetStoredClients(storedClients, store);
}
