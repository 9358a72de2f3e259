/** Finds the limits that a node's memory cannot hold. An operator's value gets a warning, and an import's is lowered. */
import { areImported } from './imported-limits.js';
import type { ConfiguredLimits } from './limits.js';

/** A node copies a packet several times, so one with a larger share of its memory can exhaust it. */
const PACKET_SHARE_MAX = 1 / 4;
const LOWERED_PACKET_SHARE = 1 / 8;
/** A full budget of this share, together with the node's other memory, makes it refuse clients. */
const BUDGET_SHARE_MAX = 3 / 4;

/** Returns the packet limit that applies on a node with `usableBytes` of memory. */
export function packetBytesOn(limits: ConfiguredLimits, usableBytes: number): number {
  const isLowered = areImported(limits) && limits.packetBytesMax > PACKET_SHARE_MAX * usableBytes;
  return isLowered ? loweredPacketBytes(usableBytes) : limits.packetBytesMax;
}

function loweredPacketBytes(usableBytes: number): number {
  return Math.floor(LOWERED_PACKET_SHARE * usableBytes);
}

/** Takes the limits that apply. */
export function memoryWarnings(limits: ConfiguredLimits, usableBytes: number): string[] {
  const { packetBytesMax, connectedQueuesBytesMax } = limits;
  const memory = `the node's memory of ${Math.floor(usableBytes / 2 ** 20)} MiB`;
  const warnings: string[] = [];
  if (areImported(limits) && packetBytesMax === loweredPacketBytes(usableBytes))
    warnings.push(
      `the imported limits.packetBytesMax is limited to ${packetBytesMax}, an eighth of ${memory}; set it to the size that your clients need, or give the node more memory`,
    );
  if (packetBytesMax > PACKET_SHARE_MAX * usableBytes)
    warnings.push(
      `limits.packetBytesMax (${packetBytesMax}) is too large for ${memory}: one such packet can exhaust it; lower the limit to the size that your clients need`,
    );
  if (connectedQueuesBytesMax > BUDGET_SHARE_MAX * usableBytes)
    warnings.push(
      `limits.connectedQueuesBytesMax (${connectedQueuesBytesMax}) is too large for ${memory}: one stalled subscriber can fill it, and new clients are then refused; lower the budget to a quarter of the memory`,
    );
  return warnings;
}
