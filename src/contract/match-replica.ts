import type { ByteWriter } from '../base/bytes.js';
import { OP } from './contract.js';

/**
 * The frames between the primary match thread and its replicas (routes/replica.ts). None of them has a reply.
 *
 * | op | from → to | body |
 * | --- | --- | --- |
 * | ROUTES_RELAY | both ways | u16 peer, a frame from or to that mqtt thread |
 * | ROUTES_SHARD_LOST | replica → primary | u16 peer |
 * | ROUTES_REPLICATE | primary → replica | u8 INDEX_CHANGE, and the fields listed there |
 */
export const INDEX_CHANGE = {
  /** The body of a ROUTES_ADD follows. */
  ADD: 1,
  /** The body of a ROUTES_REMOVE follows. */
  REMOVE: 2,
  /** The store's u16 peer and the body of its ROUTES_STORED follow. */
  STORED: 3,
  /** The u16 peer of an mqtt or store thread that has died follows. */
  PEER_LOST: 4,
  /** A node's u32 host number, its name, u8 PLACE and its Changes follow (contract/interest.ts). */
  HOST_FILTERS: 5,
  /** The u32 host number of a node that has left follows. */
  HOST_GONE: 6,
  /** The index is complete enough to answer queries. */
  OPEN: 7,
  /** The u32 source of a range set and a RangePart follow (contract/range-sets.ts). */
  RANGE: 8,
  /** The u32 number of a host whose range sets get no more changes follows. */
  RANGES_ENDED: 9,
} as const;

/** The size of op, call id and peer, after which the inner frame of a ROUTES_RELAY begins. */
export const RELAY_HEADER_BYTES = 7;

export function beginRelay(writer: ByteWriter, peer: number): ByteWriter {
  return writer.reset().u8(OP.ROUTES_RELAY).u32(0).u16(peer);
}

export function beginIndexChange(writer: ByteWriter, change: number): ByteWriter {
  return writer.reset().u8(OP.ROUTES_REPLICATE).u32(0).u8(change);
}
