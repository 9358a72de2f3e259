/**
 * Corrects the records of a backup whose cluster had a later time than the one that imports it. Their messages and
 * connections would otherwise seem newer than all that follow (contract/fence.ts), until the time has caught up.
 */

import { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { ORDER_SKEW_MS } from '../../../common/contract/fence.js';
import { type Message, writeMessage } from '../../../common/contract/message.js';
import { readStoredWill, stampOfWill, writeStoredWill } from '../../../common/contract/will.js';
import { readWillValue, willValue } from '../../inbox/format/values.js';
import { setterOf } from '../../retain/setter.js';

/** No real connection is older. The time 0 would mean that it is unknown. */
const LONG_AGO_MS = 1;
/** A will may also come from this cluster, with a tenant that moves. It keeps its connection even if this node lags a little. */
const LAG_MS_MAX = 5_000;

/** Returns the stored `value` of a retained message, dated no later than now. One with a setter moves within its cluster. */
export function retainedUntil(nowMs: number, message: Message, value: Uint8Array): Uint8Array {
  if (message.publishedAtMs <= nowMs + ORDER_SKEW_MS || setterOf(value) !== undefined) return value;
  const writer = new ByteWriter(value.length);
  writeMessage(writer, { ...message, publishedAtMs: nowMs });
  return writer.view();
}

/** Returns the stored `value` of a will, which yields to every connection of this cluster if its own lies in the future. */
export function willUntil(nowMs: number, value: Uint8Array): Uint8Array {
  const { clientId, will: reader } = readWillValue(value);
  const will = readStoredWill(reader);
  const stamp = stampOfWill(will);
  if (stamp === null || stamp.connectedMs <= nowMs + LAG_MS_MAX) return value;
  const writer = new ByteWriter(value.length);
  writeStoredWill(writer, { ...will, stamp: { ...stamp, connectedMs: LONG_AGO_MS } });
  return willValue(new ByteWriter(value.length), clientId, new ByteReader(writer.view()));
}
