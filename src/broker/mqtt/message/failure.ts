import { STATUS, type Status } from '../../../common/contract/contract.js';
import { REASON } from '../../codec/codec.js';

/** The reason why a message cannot be acknowledged as a success. */
export interface Failure {
  /** The reply to a thread or a node that has sent the message. */
  readonly status: Status;
  /** The reason code that refuses the message for good. If it is null, the client is disconnected and sends it again. */
  readonly reasonCode: number | null;
  /** Names the quota or the limit that has refused the message. */
  readonly reasonString: string | null;
  /** True if the message would be accepted later. A client that cannot be given the reason code must send it again. */
  readonly isTemporary: boolean;
}

function failure(
  status: Status,
  reasonCode: number | null = null,
  reasonString: string | null = null,
): Failure {
  return { status, reasonCode, reasonString, isTemporary: false };
}

const DISK_IS_FULL = 'the disk of a node that stores messages is full';

export const FAILURE = {
  /** A queue is full. The other receivers have the message. */
  FULL: failure(STATUS.FULL, REASON.quotaExceeded),
  /** A store or a link has not taken the message. */
  UNAVAILABLE: failure(STATUS.UNAVAILABLE),
  /** A store has refused the message, and the client has a session from which it sends it again. */
  DISK_FULL: failure(STATUS.UNAVAILABLE, null, DISK_IS_FULL),
  /** Like `DISK_FULL`, for an MQTT 5 client without such a session. */
  DISK_FULL_REFUSAL: failure(STATUS.UNAVAILABLE, REASON.quotaExceeded, DISK_IS_FULL),
  /** The store has no majority, and the source must try again. */
  NO_QUORUM: failure(STATUS.NO_QUORUM),
  /** A newer connection of its client has made a will void. */
  SUPERSEDED: failure(STATUS.GONE),
  /** The shared group has no member of the kind that the source has requested. */
  NO_MEMBER: failure(STATUS.LIMIT),
  /** The source must store the message itself, for `GroupRequest.member`. */
  NAMED: failure(STATUS.NAMED),
} as const;

/** Returns the failure of a message that a quota or a limit has refused. */
export function overQuota(reasonString: string): Failure {
  return failure(STATUS.FULL, REASON.quotaExceeded, reasonString);
}

/** Like `overQuota`, for a message that must not be acknowledged because there will be room for it later. */
export function noRoomYet(reasonString: string): Failure {
  return { ...overQuota(reasonString), isTemporary: true };
}

/** Returns the failure of a PUBLISH that is refused before it is routed. */
export function refusalWith(reasonCode: number): Failure {
  return failure(STATUS.UNAVAILABLE, reasonCode);
}

/** Returns the failure for a reply other than OK. A client is told of a missing majority as of a full queue. */
export function failureOf(status: Status): Failure {
  return status === STATUS.FULL || status === STATUS.NO_QUORUM ? FAILURE.FULL : FAILURE.UNAVAILABLE;
}
