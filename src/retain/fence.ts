/** Applies the rule of contract/fence.ts to the topic of a retained will. */
import { ByteReader, type ByteWriter } from '../base/bytes.js';
import { STATUS, type Status } from '../contract/contract.js';
import { isNewer, readConnectionStamp, writeConnectionStamp } from '../contract/fence.js';
import { MessageHead } from '../contract/message.js';
import { type RetainFence, SET_BY } from '../contract/retain.js';

/** No request takes this long. A stored time that is further ahead shows that the cluster's time has gone back. */
const AHEAD_MS_MAX = 60_000;

const READER = new ByteReader();
const STORED = new MessageHead();

/** Appends the connection that sets a topic to its stored Message. */
export function writeSetter(value: ByteWriter, { stamp, setBy }: RetainFence): void {
  writeConnectionStamp(value, stamp).u8(setBy);
}

/** Returns the size of the Message in a stored value. */
export function messageBytesOf(value: Uint8Array): number {
  STORED.read(READER.over(value));
  return STORED.payloadEnd;
}

/** Returns the status of a SET that must leave the stored `value` as it is, or undefined if it may replace it. */
export function fencedStatus(
  { stamp, setBy, sentMs }: RetainFence,
  publishedAtMs: number,
  value: Uint8Array,
): Status | undefined {
  STORED.read(READER.over(value));
  if (STORED.publishedAtMs > sentMs + AHEAD_MS_MAX) return undefined;
  const setter = readConnectionStamp(READER);
  if (setter?.client !== stamp.client)
    return setBy === SET_BY.LATE_WILL && isNewer(STORED.publishedAtMs, publishedAtMs) ? STATUS.OK : undefined;
  // The will is the last message of its connection, also if another node has published it.
  const followsWill =
    setter.nonce === stamp.nonce && READER.u8() !== SET_BY.CLIENT && setBy === SET_BY.CLIENT;
  return followsWill || isNewer(setter.connectedMs, stamp.connectedMs) ? STATUS.GONE : undefined;
}
