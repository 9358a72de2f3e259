/**
 * Orders the statuses of a device topic (`wills.deviceTopics`). All its clients are one device, so a later
 * connection succeeds an earlier one, whatever their client ids are.
 *
 * A cluster's ranges below version 13 decide every topic here, as their older replicas do. On other topics,
 * only a connection that began after a status was due is then its successor (`aliveMsWithoutDevice`).
 */
import { type ConnectionStamp, isNewer } from '../../common/contract/fence.js';
import type { Message } from '../../common/contract/message.js';
import { OVERLAP_MS_MAX, type RetainFence, SET_BY } from '../../common/contract/retain.js';
import type { Setter } from './setter.js';

/** Returns true if a status must leave the stored message as it is. */
export function yieldsOnDeviceTopic(
  fence: RetainFence,
  message: Message,
  setter: Setter | undefined,
  stored: Message,
): boolean {
  const { stamp, setBy } = fence;
  const isOvertaken = setBy === SET_BY.LATE_WILL && isNewer(stored.publishedAtMs, message.publishedAtMs);
  if (isOvertaken && setter?.stamp.client !== stamp.client) return laterOfWills(fence, setter) !== stamp;
  return setter !== undefined && yieldsToSuccessor(fence, message, setter, stored);
}

/**
 * Returns the later connection if a will meets a stored will. The topic must remember that this connection has ended, because
 * its own status may still be on its way.
 */
export function laterOfWills(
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
