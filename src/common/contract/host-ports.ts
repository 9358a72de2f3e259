import type { ByteReader, ByteWriter } from '../base/bytes.js';
import type { StoreGroup, StorePort } from './hosts.js';

/**
 * Describes a node's worker threads to the other nodes, as metadata of the agent `links`. A later release adds its
 * fields at the end, where this release ignores them.
 *
 * Layout, little-endian: u8 frame version, text address, u16 match port, u16 n, n × u16 mqtt port, u16 store port, u8
 * modules, u8 g, g × (text group, u16 store port, u8 modules), u8 s, s × (u8 thread, u16 store port). A node
 * that has stored chains appends u8 c, c × text chain.
 */
export interface HostPorts {
  /** The highest frame version that the node reads and writes. A frame has the lowest among its sender and receivers. */
  readonly frameVersion: number;
  /** The host name or IP address at which the node's threads listen. */
  readonly address: string;
  /** The port of the match thread, or 0 while there is none. */
  readonly matchPort: number;
  /** A restarted thread has a new port. */
  readonly mqttPorts: readonly number[];
  /** The port of the store thread, or 0 while there is none. */
  readonly storePort: number;
  /** The node's modules, as bits of MODULE. */
  readonly modules: number;
  /** The store threads for groups of tenants (`storage.groups`). */
  readonly groups: readonly StoreGroup[];
  readonly extra: readonly StorePort[];
  /** The names of the stored chains in the node's copy of the records. */
  readonly chains?: readonly string[];
}

/** The overlay agents that every cluster node joins: one for its stores, and one for its threads that have links. */
export const NODE_AGENT = { STORES: 'kv', LINKS: 'links' } as const;

/** The oldest release whose nodes can run in one cluster with this one. */
export const OLDEST_PEER_RELEASE = '0.13.0';
export const TOO_OLD_REMEDY = `Stop all nodes, and start them all with this release. Or upgrade the cluster node by node to release ${OLDEST_PEER_RELEASE} first.`;

/** Returns true for a host whose release precedes {@link OLDEST_PEER_RELEASE}. */
export function isTooOld({ version }: { readonly version: string }): boolean {
  return /^0\.(\d|1[012])\./.test(version);
}

export function writeHostPorts(writer: ByteWriter, ports: HostPorts): void {
  writer.u8(ports.frameVersion).text(ports.address).u16(ports.matchPort).u16(ports.mqttPorts.length);
  for (const port of ports.mqttPorts) writer.u16(port);
  writer.u16(ports.storePort).u8(ports.modules).u8(ports.groups.length);
  for (const { name, port, modules } of ports.groups) writer.text(name).u16(port).u8(modules);
  writer.u8(ports.extra.length);
  for (const { thread, port } of ports.extra) writer.u8(thread).u16(port);
  if (!ports.chains?.length) return;
  writer.u8(ports.chains.length);
  for (const name of ports.chains) writer.text(name);
}

export function readHostPorts(reader: ByteReader): HostPorts {
  const frameVersion = reader.u8();
  const address = reader.text();
  const matchPort = reader.u16();
  const mqttPorts = Array.from({ length: reader.u16() }, () => reader.u16());
  const storePort = reader.u16();
  const modules = reader.u8();
  const groups = Array.from({ length: reader.u8() }, () => {
    return { name: reader.text(), port: reader.u16(), modules: reader.u8() };
  });
  const extra = Array.from({ length: reader.u8() }, () => {
    return { thread: reader.u8(), port: reader.u16() };
  });
  const ports = { frameVersion, address, matchPort, mqttPorts, storePort, modules, groups, extra };
  if (reader.remaining === 0) return ports;
  return { ...ports, chains: Array.from({ length: reader.u8() }, () => reader.text()) };
}
