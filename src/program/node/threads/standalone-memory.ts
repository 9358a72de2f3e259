import type { ShardOptions } from '../../../broker/mqtt/mqtt.js';
import {
  forgetThreadFilters,
  type ThreadFiltersMemory,
  threadFiltersMemory,
} from '../../../broker/mqtt/routing/thread-filters.js';
import { ClientPresence, clientPresenceMemory } from '../../../common/contract/client-presence.js';
import { RetainedPrefixes, retainedPrefixesMemory } from '../../../common/contract/retained-prefixes.js';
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
  /** The filters of stored data do not follow a tenant's move, so a node with several store groups has none. */
  readonly filters: { readonly clients: SharedArrayBuffer; readonly retained: SharedArrayBuffer } | undefined;
}

export function standaloneMemory(mqttThreads: number, stores: number, groups: number): StandaloneMemory {
  const presence = clientPresenceMemory(mqttThreads);
  const threadFilters = mqttThreads > 1 ? threadFiltersMemory() : undefined;
  const filters =
    groups > 1 ? undefined : { clients: storedClientsMemory(stores), retained: retainedPrefixesMemory() };
  return { presence, threadFilters, filters };
}

export function tablesOfShard(
  { presence, threadFilters, filters }: StandaloneMemory,
  keys: HashKeys,
  shard: number,
): Pick<ShardOptions, 'presence' | 'threadFilters' | 'stored' | 'retainedPrefixes'> {
  return {
    presence: new ClientPresence(presence, shard),
    threadFilters,
    stored: filters && new StoredClients(filters.clients, keys),
    retainedPrefixes: filters && new RetainedPrefixes(filters.retained, keys),
  };
}

export function tablesOfStore(
  { filters }: StandaloneMemory,
  keys: HashKeys,
  store: number,
): Pick<StoreRangesOptions, 'stored' | 'retainedPrefixes'> {
  return {
    stored: filters && new ClientCounters(filters.clients, keys, store),
    retainedPrefixes: filters && new RetainedPrefixes(filters.retained, keys),
  };
}

/** Frees the client ids and the filters of an mqtt thread that has died. Call it before its successor starts. */
export function forgetShard({ presence, threadFilters }: StandaloneMemory, shard: number): void {
  new ClientPresence(presence, shard).leaveAll();
  if (threadFilters !== undefined) forgetThreadFilters(threadFilters, shard);
}

export function forgetStore({ filters }: StandaloneMemory, store: number): void {
  if (filters !== undefined) forgetStoredClients(filters.clients, store);
}
