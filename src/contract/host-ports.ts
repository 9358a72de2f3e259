import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { MODULE, type StoreGroup } from './hosts.js';

/**
 * What a node says of its worker threads to all others, as metadata of the agent `links`. Fields that a later release
 * adds stand at the end, where this one passes over them.
 *
 * Layout, little-endian: u8 level, text address, u16 match port, u16 n, n × u16 mqtt port, u16 store port, u8
 * modules, u8 g, g × (text group, u16 store port, u8 modules).
 */
export interface HostPorts {
  /** The highest version of frames that it reads and writes. */
  readonly frameVersion: number;
  /** A name or an IP address at which its threads listen. */
  readonly address: string;
  /** 0 while it has no match thread. */
  readonly matchPort: number;
  readonly mqttPorts: readonly number[];
  /** 0 while it has no store thread, or is of a release whose stores have no links. */
  readonly storePort: number;
  /** Bits of MODULE. */
  readonly modules: number;
  readonly groups: readonly StoreGroup[];
}

/** Nodes of releases that say nothing of it have all. */
const UNSAID = MODULE.MQTT | MODULE.INBOX | MODULE.RETAIN | MODULE.API;

/** Agents of the overlay that the nodes of a cluster are in: with their stores, and with the threads that have links. */
export const NODE_AGENT = { STORES: 'kv', LINKS: 'links' } as const;

/** A host of the first release, whose stores were in the cluster and whose threads were not. It announces no ports. */
export function isWithoutLinks(agents: readonly string[]): boolean {
  return agents.includes(NODE_AGENT.STORES) && !agents.includes(NODE_AGENT.LINKS);
}

export function writeHostPorts(writer: ByteWriter, ports: HostPorts): void {
  writer.u8(ports.frameVersion).text(ports.address).u16(ports.matchPort).u16(ports.mqttPorts.length);
  for (const port of ports.mqttPorts) writer.u16(port);
  writer.u16(ports.storePort).u8(ports.modules).u8(ports.groups.length);
  for (const { name, port, modules } of ports.groups) writer.text(name).u16(port).u8(modules);
}

export function readHostPorts(reader: ByteReader): HostPorts {
  const level = reader.u8();
  const address = reader.text();
  const matchPort = reader.u16();
  const mqttPorts = Array.from({ length: reader.u16() }, () => reader.u16());
  const storePort = reader.remaining > 0 ? reader.u16() : 0;
  const modules = reader.remaining > 0 ? reader.u8() : UNSAID;
  const groups = Array.from({ length: reader.remaining > 0 ? reader.u8() : 0 }, () => {
    return { name: reader.text(), port: reader.u16(), modules: reader.u8() };
  });
  return { frameVersion, address, matchPort, mqttPorts, storePort, modules, groups };
}
