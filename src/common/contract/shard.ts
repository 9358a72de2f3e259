import type { ByteReader, ByteWriter } from '../base/bytes.js';
import { type Message, writeMessage } from './message.js';
import { writeDeduplicationId } from './will.js';

/**
 * Defines the frames that carry messages to an mqtt thread, from another mqtt thread of the same node or from main.
 *
 * | op | body |
 * | --- | --- |
 * | SHARD_PUBLISH, SHARD_ANNOUNCE | tenant, Message, [u53 deduplication id] |
 * | SHARD_PACKETS | see {@link writePackets} |
 * | SHARD_SHARED | tenant, text key of the shared group, u8 TAKE (contract/remote.ts), u32 source, Message |
 * | SHARD_FLUSH | u8 FLUSH; it may also come from an mqtt thread of another node |
 *
 * The reply to SHARD_PUBLISH and SHARD_PACKETS is optional. It is OK, followed by (u16 index in the frame, u8 STATUS) for
 * each message that a full queue has dropped (FULL) or that no session has taken (GONE).
 *
 * The readers in this file stop before the Message.
 */
export function writePublish(
  writer: ByteWriter,
  tenant: string,
  message: Message,
  deduplicationId = 0,
): void {
  writeMessage(writer.text(tenant), message);
  writeDeduplicationId(writer, deduplicationId);
}

/** Says which messages must have arrived before a SHARD_FLUSH is answered (mqtt/publish/flusher.ts). */
export const FLUSH = {
  /** The messages that precede the request on its ring. */
  RING: 0,
  /** The messages that precede the request on its link, at all threads of the receiving node. */
  LINK: 1,
  /** The messages that the receiving thread has dispatched, at all threads, nodes and stores. */
  THREAD: 2,
  /** The messages that any mqtt thread of the receiving node has dispatched. */
  NODE: 3,
} as const;

export function readPublishTenant(reader: ByteReader): string {
  return reader.text();
}

/** Writes the header of SHARD_SHARED or SHARD_SHARED_PACKETS. The body of SHARD_PUBLISH or SHARD_PACKETS follows. */
export function writeOffer(writer: ByteWriter, key: string, take: number, source: number): ByteWriter {
  return writer
    .text(key)
    .u8(take)
    .u32(source >>> 0);
}

/** Reads that header, and the tenant. One instance is reused for frame after frame. */
export class OfferReader {
  tenant = '';
  key = '';
  take = 0;
  source = 0;

  over(reader: ByteReader): this {
    this.key = reader.text();
    this.take = reader.u8();
    this.source = reader.u32();
    this.tenant = reader.text();
    return this;
  }
}

/** One PUBLISH packet or a batch, at [passStart, passEnd) of `buffer` (mqtt/message/batch.ts). */
export interface Packets {
  qos: number;
  retain: boolean;
  publishedAtMs: number;
  origin: Buffer | null;
  buffer: Buffer;
  passStart: number;
  passEnd: number;
  passIsV5: boolean;
  isMixed: boolean;
  count: number;
  innerHeadBytes: number;
}

/** The numbers within SHARD_PACKETS have 16 bits. */
export const PACKETS_BYTES_MAX = 0xffff;

/**
 * Writes SHARD_PACKETS: tenant, u8 QoS, u8 retain, u8 isV5, u8 isMixed, u53 publishedAtMs, u16 count, u16 innerHeadBytes,
 * blob origin, packets.
 */
export function writePackets(writer: ByteWriter, tenant: string, packets: Packets): void {
  const { buffer, passStart, passEnd, passIsV5, isMixed, count, innerHeadBytes, origin } = packets;
  writer.text(tenant).u8(packets.qos).u8(Number(packets.retain)).u8(Number(passIsV5)).u8(Number(isMixed));
  writer.u53(packets.publishedAtMs).u16(count).u16(innerHeadBytes);
  if (origin === null) writer.u32(0);
  else writer.blob(origin);
  writer.raw(buffer, passStart, passEnd);
}

/** Reads SHARD_PACKETS after the tenant. The offsets refer to the reader's bytes. */
export function readPackets(reader: ByteReader, into: Omit<Packets, 'buffer'>): void {
  into.qos = reader.u8();
  into.retain = reader.u8() === 1;
  into.passIsV5 = reader.u8() === 1;
  into.isMixed = reader.u8() === 1;
  into.publishedAtMs = reader.u53();
  into.count = reader.u16();
  into.innerHeadBytes = reader.u16();
  const origin = reader.blob();
  into.origin = origin.length === 0 ? null : Buffer.from(origin);
  into.passStart = reader.position;
  into.passEnd = reader.end;
}
