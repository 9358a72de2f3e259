/**
 * Applies `quotas.queuedBytesMax`. A stored message is never deleted to make room, so dead letters and the bytes by which
 * queues have grown beyond their limits must not count against the quota: they would make it refuse the messages of all
 * other queues. They have bounds of their own instead.
 */
import { NO_ROOM, NO_ROOM_AT_ALL } from '../contract/message.js';
import { AMOUNT, FIGURE, type Figures } from './tenants.js';

/** The bytes that do not count are at most this multiple of the quota. */
const UNCOUNTED_SHARE = 2;
/** The queues of absent clients and the broker's own may together grow by this share of the quota. */
const OTHERS_SHARE = 1 / 2;

function uncountedBytesOf(figures: Figures): number {
  const grownBytes = (figures[FIGURE.GROWN_CONNECTED] ?? 0) + (figures[FIGURE.GROWN_OTHERS] ?? 0);
  return grownBytes + (figures[FIGURE.LETTER_BYTES] ?? 0);
}

/** Returns the queued bytes that count against the quota. */
export function countedBytesOf(figures: Figures): number {
  return (figures[AMOUNT.QUEUED_BYTES] ?? 0) - uncountedBytesOf(figures);
}

/** Returns the flags of NO_ROOM. Connected clients may use the unused quota, whatever the others hold beyond it. */
export function noRoomOf(figures: Figures, quota: number | undefined): number {
  if (quota === undefined) return 0;
  if (uncountedBytesOf(figures) >= quota * UNCOUNTED_SHARE) return NO_ROOM_AT_ALL;
  const othersBytes = figures[FIGURE.GROWN_OTHERS] ?? 0;
  const stopsConnected = countedBytesOf(figures) + (figures[FIGURE.GROWN_CONNECTED] ?? 0) >= quota;
  const stopsOthers = (figures[AMOUNT.QUEUED_BYTES] ?? 0) >= quota || othersBytes >= quota * OTHERS_SHARE;
  const stopsLetters = othersBytes + (figures[FIGURE.LETTER_BYTES] ?? 0) >= quota;
  return (
    (stopsConnected ? NO_ROOM.CONNECTED : 0) |
    (stopsOthers ? NO_ROOM.OTHERS : 0) |
    (stopsLetters ? NO_ROOM.LETTERS : 0)
  );
}
