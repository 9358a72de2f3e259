/**
 * Decides which message a status topic keeps (contract/fence.ts).
 *
 * The stored Message of a status is followed by ConnectionStamp, u8 SET_BY, [u53 decidedMs]. Releases up to 0.7.0 ignore
 * the last field, so a lone node can go back to them.
 */
import { ByteReader, type ByteWriter } from '../base/bytes.js';
import { STATUS, type Status } from '../contract/contract.js';
import {
  type ConnectionStamp,
  isNewer,
  readConnectionStamp,
  writeConnectionStamp,
} from '../contract/fence.js';
import { Message, MessageHead, readMessage } from '../contract/message.js';
import { type RetainFence, SET_BY } from '../contract/retain.js';

/** No request takes this long. A stored time that is further ahead shows that the time has gone back. */
export const AHEAD_MS_MAX = { CLUSTER: 60_000, LONE: 1000 } as const;
/** A busy broker may read a packet this late. Connections that overlap for longer belong to different devices. */
const OVERLAP_MS_MAX = 15_000;

const READER = new ByteReader();
const HEAD = new MessageHead();
const STORED = new Message();

/** The connection that has set a status. */
export interface Setter {
  readonly stamp: ConnectionStamp;
  readonly setBy: number;
  /** The time of the latest message that the topic has taken or refused. */
  readonly decidedMs: number;
}

/** Appends the setter to a stored Message. */
export function writeSetter(value: ByteWriter, { stamp, setBy, decidedMs }: Setter): void {
  HEAD.read(READER.over(value.bytes));
  writeConnectionStamp(value, stamp).u8(setBy);
  if (decidedMs > HEAD.publishedAtMs) value.u53(decidedMs);
}

/** Returns undefined if a stored value is no status. */
export function setterOf(value: Uint8Array): Setter | undefined {
  HEAD.read(READER.over(value));
  return readSetter(READER, HEAD.publishedAtMs);
}

/** Reads the rest of a stored value after its Message. */
export function readSetter(reader: ByteReader, publishedAtMs: number): Setter | undefined {
  const stamp = readConnectionStamp(reader);
  if (stamp === null) return undefined;
  return { stamp, setBy: reader.u8(), decidedMs: reader.remaining > 0 ? reader.u53() : publishedAtMs };
}

/** Returns the size of the Message in a stored value. */
export function messageBytesOf(value: Uint8Array): number {
  HEAD.read(READER.over(value));
  return HEAD.payloadEnd;
}

/** Returns the status of a SET that must leave the stored `value` as it is, or undefined if it may replace it. */
export function fencedStatus(
  fence: RetainFence,
  message: Message,
  value: Uint8Array,
  aheadMsMax: number,
): Status | undefined {
  const { stamp, setBy, sentMs } = fence;
  const stored = readMessage(READER.over(value), STORED);
  if (stored.publishedAtMs > sentMs + aheadMsMax) return undefined;
  const setter = setterOf(value);
  if (setter?.stamp.client === stamp.client) {
    // The will is the last message of its connection, also if another node has published it.
    const followsWill =
      setter.stamp.nonce === stamp.nonce && setter.setBy !== SET_BY.CLIENT && setBy === SET_BY.CLIENT;
    if (followsWill || isNewer(setter.stamp.connectedMs, stamp.connectedMs)) return STATUS.GONE;
  } else if (setBy === SET_BY.LATE_WILL && isNewer(stored.publishedAtMs, message.publishedAtMs))
    return laterOfWills(fence, setter) === stamp ? undefined : STATUS.OK;
  return setter !== undefined && yieldsToSuccessor(fence, message, setter, stored) ? STATUS.OK : undefined;
}

/** Returns the connection that is recorded as the setter when a status replaces the `previous` value. */
export function nextSetter(
  fence: RetainFence,
  previous: Uint8Array | undefined,
  aheadMsMax: number,
): ConnectionStamp {
  const later = previous && laterOfWills(fence, setterOf(previous));
  return later !== undefined && later.connectedMs <= fence.sentMs + aheadMsMax ? later : fence.stamp;
}

/**
 * Returns the later connection if a will meets a stored will. The topic must remember that this connection has ended, because
 * its own status may still be on its way.
 */
function laterOfWills(
  { stamp, setBy, aliveMs }: RetainFence,
  setter: Setter | undefined,
): ConnectionStamp | undefined {
  if (setter === undefined || aliveMs === undefined) return undefined;
  if (setBy === SET_BY.CLIENT || setter.setBy === SET_BY.CLIENT) return undefined;
  return setter.stamp.connectedMs > stamp.connectedMs ? setter.stamp : stamp;
}

/** Returns true if the stored status comes from a later connection of the same device, whatever its client id is. */
function yieldsToSuccessor(
  { stamp, setBy, aliveMs }: RetainFence,
  message: Message,
  setter: Setter,
  stored: Message,
): boolean {
  const { connectedMs } = setter.stamp;
  if (aliveMs === undefined || connectedMs <= Math.max(stamp.connectedMs, aliveMs - OVERLAP_MS_MAX))
    return false;
  if (setBy !== SET_BY.CLIENT) return setter.setBy === SET_BY.CLIENT;
  // The will of the message's own connection may have overtaken it, and left the topic with the successor.
  if (setter.setBy !== SET_BY.CLIENT && isNewer(setter.decidedMs, message.publishedAtMs)) return true;
  // A message that changes nothing leaves the topic with the successor, so that the will behind it yields too.
  return connectedMs > aliveMs || isSameForEver(message, stored);
}

function isSameForEver(one: Message, other: Message): boolean {
  return (
    one.qos === other.qos &&
    one.expirySeconds < 0 &&
    other.expirySeconds < 0 &&
    Buffer.compare(one.payload, other.payload) === 0 &&
    Buffer.compare(one.properties, other.properties) === 0
  );
}
