/**
 * Applies `quotas.queuedBytesMax`. A stored message is never deleted to make room, so dead letters and the bytes by which
 * queues have grown beyond their limits must not count against the quota: they would make it refuse the messages of all
 * other queues. They have bounds of their own instead.
 */
import { NO_CAPACITY } from '../../common/contract/message.js';
import type { Shortage } from '../../common/contract/shortages.js';
import { AMOUNT, figureOf, STATISTIC, type Statistics } from './tenants.js';

/** The bytes that do not count are at most this multiple of the quota, besides those of `extraBytesOf`. */
const UNCOUNTED_SHARE = 2;
/** The dead letters of one sink or queue may take this share of the quota. */
const SOURCE_SHARE = 1 / 4;

function uncountedBytesOf(statistics: Statistics): number {
  const grownBytes = (statistics[STATISTIC.GROWN_CONNECTED] ?? 0) + (statistics[STATISTIC.GROWN_OTHERS] ?? 0);
  return grownBytes + (statistics[STATISTIC.LETTER_BYTES] ?? 0);
}

/** Returns the part of any amount that counts against its quota. */
export function countedAmountOf(statistics: Statistics, amount: number): number {
  return amount === AMOUNT.QUEUED_BYTES ? countedBytesOf(statistics) : figureOf(statistics, amount);
}

export function countedBytesOf(statistics: Statistics): number {
  return (statistics[AMOUNT.QUEUED_BYTES] ?? 0) - uncountedBytesOf(statistics);
}

/**
 * The queues of absent clients and the broker's own may fill the whole quota. Returns their growth within its second half,
 * which takes no room from connected clients or from dead letters.
 */
function extraBytesOf(statistics: Statistics, quota: number): number {
  const grownBytes = Math.min(statistics[STATISTIC.GROWN_OTHERS] ?? 0, quota);
  return Math.max(0, grownBytes - Math.ceil(quota / 2));
}

/** Returns the bytes by which the queues that a flag of NO_CAPACITY names may still grow. */
export function roomBytesOf(statistics: Statistics, quota: number | undefined, flag: number): number {
  if (quota === undefined) return Number.POSITIVE_INFINITY;
  if (flag === NO_CAPACITY.OTHERS) return quota - (statistics[AMOUNT.QUEUED_BYTES] ?? 0);
  const extraBytes = extraBytesOf(statistics, quota);
  const leftBytes = quota * UNCOUNTED_SHARE + extraBytes - uncountedBytesOf(statistics);
  // Connected clients may use the unused quota, whatever the others hold beyond it.
  if (flag === NO_CAPACITY.CONNECTED)
    return Math.min(
      leftBytes,
      quota - countedBytesOf(statistics) - (statistics[STATISTIC.GROWN_CONNECTED] ?? 0),
    );
  const othersBytes = (statistics[STATISTIC.GROWN_OTHERS] ?? 0) - extraBytes;
  return Math.min(leftBytes, quota - othersBytes - (statistics[STATISTIC.LETTER_BYTES] ?? 0));
}

/** Messages at QoS 0 are queued only while the tenant's queues hold less than half of the quota. */
export function hasRoomForQos0(statistics: Statistics, quota = Number.POSITIVE_INFINITY): boolean {
  return (statistics[AMOUNT.QUEUED_BYTES] ?? 0) * 2 < quota;
}

/** When the quota is reached, abandoned sessions should make room until an eighth of it is free. */
export function bytesShortageOf(
  statistics: Statistics,
  quota = Number.POSITIVE_INFINITY,
): Shortage | undefined {
  const bytes = statistics[AMOUNT.QUEUED_BYTES] ?? 0;
  if (bytes < quota) return undefined;
  return { kind: 'queuedBytes', amount: bytes - quota * (7 / 8), amountMin: Math.max(1, quota / 16) };
}

const FLAGS = Object.values(NO_CAPACITY);

/** Returns the flags of NO_CAPACITY. */
export function noCapacityOf(statistics: Statistics, quota: number | undefined): number {
  if (quota === undefined) return 0;
  let flags = 0;
  for (const flag of FLAGS) if (roomBytesOf(statistics, quota, flag) <= 0) flags |= flag;
  return flags;
}

/** Returns the bytes of dead letters that one source may keep. It is infinite if only the disk limits them. */
export function letterBytesMaxOf(deadLetterBytesMax: number, quota = Number.POSITIVE_INFINITY): number {
  return Math.min(deadLetterBytesMax, Math.ceil(quota * SOURCE_SHARE));
}
