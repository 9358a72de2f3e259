/**
 * The other nodes, as a worker thread knows them. Main says the whole list in each thread's input and again, on its
 * control port, at each change. Types and numbers only.
 */

/** One life of another node's process. */
export interface RemoteHost {
  /** Given by main of this node, from 1 upwards, never again. */
  readonly number: number;
  /** The underlay's id of that process. */
  readonly id: number;
  readonly name: string;
  /** Where its threads listen for links: an IP address. */
  readonly address: string;
  /** Port of its match thread; 0 while it has none. */
  readonly matchPort: number;
  /** Ports of its mqtt threads. A thread that starts again has another. */
  readonly mqttPorts: readonly number[];
  /** Port of its store thread; 0 while it has none. */
  readonly storePort: number;
  /** Bits of {@link MODULE}: what it is there for. */
  readonly modules: number;
  /** Its store threads for groups of tenants (`storage.groups`). */
  readonly groups: readonly StoreGroup[];
  /** The highest version of frames that it reads and writes; the lowest of those concerned is spoken. */
  readonly frameVersion: number;
}

/** A store thread that is for the tenants of one group alone. */
export interface StoreGroup {
  readonly name: string;
  /** 0 while it has none. */
  readonly port: number;
  /** Bits of {@link MODULE}: what it keeps. */
  readonly modules: number;
}

export interface HostList {
  readonly kind: 'hosts';
  readonly self: { readonly id: number; readonly name: string };
  /**
   * The highest number given so far. A number above it is one that this thread has not heard of yet, since a frame of
   * another thread was faster; one up to it that is not listed is gone.
   */
  readonly newest: number;
  readonly hosts: readonly RemoteHost[];
}

/** What a node does for the cluster, by `services.*`. */
export const MODULE = {
  /** It serves clients: its threads ask who receives a topic. */
  MQTT: 1,
  /** Its store has the persistent sessions. */
  INBOX: 2,
  /** Its store has the retained messages. */
  RETAIN: 4,
  API: 8,
  /** Its store thread knows the frames of store-proxy.ts, which the first releases did not. */
  STORE_PROXY: 16,
} as const;

/**
 * Threads of which a node has one each, as their links are known by; mqtt threads are known by their numbers, from 0. Main
 * knows the store threads of groups by the numbers below STORE; each of them knows those of its own group alone, as STORE.
 */
export const SOLE_THREAD = { MATCH: -1, STORE: -2 } as const;

/** The others as the store thread of that group has to know them. */
export function forGroup(list: HostList, name: string): HostList {
  const kept = MODULE.INBOX | MODULE.RETAIN;
  const hosts = list.hosts.map(host => {
    const { port = 0, modules = 0 } = host.groups.find(group => group.name === name) ?? {};
    return { ...host, storePort: port, modules: (host.modules & ~kept) | modules };
  });
  return { ...list, hosts };
}

/** Which thread of a host takes the links of this one, `shard` as they are known by; 0 none. */
export function portOf(remote: RemoteHost, shard: number): number {
  if (shard === SOLE_THREAD.STORE) return remote.storePort;
  if (shard === SOLE_THREAD.MATCH) return remote.matchPort;
  return remote.mqttPorts[shard % remote.mqttPorts.length] ?? 0;
}

/**
 * The highest version of frames between nodes that this release reads and writes.
 *
 * | from | |
 * | --- | --- |
 * | 2 | an answer to several messages for a shared group tells them apart (contract/remote.ts) |
 * | 3 | wills have numbers, and an offer may ask for the name of a member (contract/remote.ts) |
 */
export const FRAME_VERSION = 3;

/**
 * Another node is a peer as a thread of one's own node is: HOST_PEER + its number. Mesh peers are below.
 *
 * Several mqtt threads of a node may have a link to the same thread here. What comes from them has the same number, and
 * the thread's own above {@link THREAD_STEP}, so that an answer finds the thread that asked.
 */
export const HOST_PEER = 0x1_0000;
const THREAD_STEP = 0x100_0000;

/** In a store thread, to which only others of its kind have links, peers from here on are threads of its guests. */
export const FRONTEND_PEER = HOST_PEER + THREAD_STEP;

/** The peer whose frames come from mqtt thread `shard` of the host with `number`, by the link that it opened. */
export function callerPeer(number: number, shard: number): number {
  return HOST_PEER + number + (shard + 1) * THREAD_STEP;
}

/** True for peers on other nodes. */
export function isRemote(peer: number): boolean {
  return peer >= HOST_PEER;
}
