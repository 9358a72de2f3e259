/**
 * Describes the other nodes to a worker thread. Main passes the whole list in each thread's input, and sends it again
 * over the thread's control port after every change.
 */
import type { HostPorts } from './host-ports.js';

/** One incarnation of another node's process. */
export interface RemoteHost extends Omit<HostPorts, 'extra'> {
  /** A number that this node's main thread assigns, counting from 1. It is never reused. */
  readonly number: number;
  /** The underlay's id of the remote process. */
  readonly id: number;
  readonly name: string;
  /** The extra store threads of the node's default group (`threads.apply`). Each has a host number of its own. */
  readonly extra?: readonly (StorePort & { readonly number: number })[];
}

/** A store thread that serves only the tenants of one group. */
export interface StoreGroup {
  readonly name: string;
  /** The port of the store thread, or 0 while it is not running. */
  readonly port: number;
  /** The kinds of data that the store thread holds, as bits of {@link MODULE}. */
  readonly modules: number;
}

export interface StorePort {
  /** The store's number within its node's default group, from 1. */
  readonly thread: number;
  /** The port of the store thread, or 0 while it is not running. */
  readonly port: number;
}

export interface HostList {
  readonly kind: 'hosts';
  readonly self: { readonly id: number; readonly name: string };
  /**
   * The highest host number assigned so far. A higher number belongs to a host that this thread has not been told about
   * yet, because another thread's frame arrived first. A number up to this one that is not listed belongs to a host
   * that is gone.
   */
  readonly newest: number;
  readonly hosts: readonly RemoteHost[];
}

/** The roles that a node can have in the cluster, as configured by `services.*`. */
export const MODULE = {
  /** The node serves MQTT clients, so its threads need to know who receives a topic. */
  MQTT: 1,
  /** The node's store holds the persistent sessions. */
  INBOX: 2,
  /** The node's store holds the retained messages. */
  RETAIN: 4,
  API: 8,
} as const;

/**
 * The link numbers of the threads that exist once per node; mqtt threads are numbered from 0. Main numbers the store
 * threads downwards from STORE. Each of those threads sees only the stores of its own group, under the number
 * STORE.
 */
export const SOLE_THREAD = { MATCH: -1, STORE: -2 } as const;

/** Returns the host list as seen by the store thread of the group `name`. */
export function forGroup(list: HostList, name: string): HostList {
  const kept = MODULE.INBOX | MODULE.RETAIN;
  const hosts = list.hosts.map(host => {
    const { port = 0, modules = 0 } = host.groups.find(group => group.name === name) ?? {};
    return { ...host, storePort: port, modules: (host.modules & ~kept) | modules, extra: [] };
  });
  return { ...list, hosts };
}

/** Returns the id under which a node's store appears on links. That of `apply-0` is the id of its host. */
export function linkIdOf(host: number, thread: number): number {
  return host > thread ? host - thread : host + thread;
}

/** Returns the host list for the links of a store thread, in which every store is a host of its own. */
export function forStoreLinks(list: HostList, thread: number): HostList {
  const hosts = list.hosts.flatMap(host => [
    host,
    ...(host.extra ?? []).map(({ thread: its, number, port }) => ({
      ...host,
      number,
      id: linkIdOf(host.id, its),
      storePort: port,
    })),
  ]);
  return { ...list, self: { ...list.self, id: linkIdOf(list.self.id, thread) }, hosts };
}

/** Returns the remote port to which the local thread with the link number `shard` connects, or 0 if there is none. */
export function portOf(remote: RemoteHost, shard: number): number {
  if (shard === SOLE_THREAD.STORE) return remote.storePort;
  if (shard === SOLE_THREAD.MATCH) return remote.matchPort;
  return remote.mqttPorts[shard % remote.mqttPorts.length] ?? 0;
}

/** The highest version of frames between nodes that this release reads and writes. */
export const FRAME_VERSION = 5;
/** A node with a lower version is not listed, and gets no links. */
export const FRAME_VERSION_MIN = 5;

/**
 * The peer number of another node is HOST_PEER plus its host number. The threads of this node have lower peer numbers.
 *
 * Several mqtt threads of a node may have links to the same local thread. Their peer numbers also contain the sending
 * thread's number, in multiples of {@link THREAD_STEP}, so that a reply reaches the thread that made the request.
 */
export const HOST_PEER = 0x1_0000;
const THREAD_STEP = 0x100_0000;

/**
 * In a store thread, which has links only to other store threads, peer numbers from here on are the threads of proxy
 * frontends.
 */
export const FRONTEND_PEER = HOST_PEER + THREAD_STEP;

/** Returns the peer number for frames that mqtt thread `shard` of host `number` sends over the link that it opened. */
export function callerPeer(number: number, shard: number): number {
  return HOST_PEER + number + (shard + 1) * THREAD_STEP;
}

/** Returns true for a peer on another node. */
export function isRemote(peer: number): boolean {
  return peer >= HOST_PEER;
}

/** Identifies the link that a thread has opened to the process of another node. */
export interface LinkIdentity extends Pick<RemoteHost, 'id' | 'name'> {
  readonly peer: number;
  /** The incarnation changes whenever the link's unacknowledged frames are discarded. */
  readonly incarnation: number;
}
