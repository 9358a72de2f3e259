import { ClientPresence, clientPresenceMemory } from '../../contract/client-presence.js';
import { RetainedPrefixes, retainedPrefixesMemory } from '../../contract/retained-prefixes.js';
import {
  ClientCounters,
  forgetStoredClients,
  StoredClients,
  storedClientsMemory,
} from '../../contract/stored-clients.js';
import type { ShardOptions } from '../../mqtt/mqtt.js';
import type { StoreRangesOptions } from '../../store/store.js';
import type { HashKeys } from '../../topic/hash.js';

/** The tables through which a CONNECT or a SUBSCRIBE on a node without a cluster finds that it needs no other thread. */
export interface StandaloneMemory {
  readonly presence: SharedArrayBuffer;
  /** The filters of stored data do not follow a tenant's move, so a node with several store groups has none. */
  readonly filters: { readonly clients: SharedArrayBuffer; readonly retained: SharedArrayBuffer } | undefined;
}

export function standaloneMemory(mqttThreads: number, stores: number, groups: number): StandaloneMemory {
  const presence = clientPresenceMemory(mqttThreads);
  if (groups > 1) return { presence, filters: undefined };
  return { presence, filters: { clients: storedClientsMemory(stores), retained: retainedPrefixesMemory() } };
}

export function tablesOfShard(
  { presence, filters }: StandaloneMemory,
  keys: HashKeys,
  shard: number,
): Pick<ShardOptions, 'presence' | 'stored' | 'retainedPrefixes'> {
  return {
    presence: new ClientPresence(presence, shard),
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

/** Frees the client ids of an mqtt thread that has died. Call it before its successor starts. */
export function forgetShard({ presence }: StandaloneMemory, shard: number): void {
  new ClientPresence(presence, shard).leaveAll();
}

export function forgetStore({ filters }: StandaloneMemory, store: number): void {
  if (filters !== undefined) forgetStoredClients(filters.clients, store);
}
