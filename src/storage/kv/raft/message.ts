import type { ReplicaId } from './configuration.js';
import type { Entry, RefusalReason } from './ready.js';

/** The message types. Their numbers are part of the wire format (codec.ts). */
export const MESSAGE = {
  PRE_VOTE: 1,
  PRE_VOTE_RESPONSE: 2,
  VOTE: 3,
  VOTE_RESPONSE: 4,
  APPEND: 5,
  APPEND_RESPONSE: 6,
  HEARTBEAT: 7,
  HEARTBEAT_RESPONSE: 8,
  TIMEOUT_NOW: 9,
  PROPOSE: 10,
  READ: 11,
  READ_RESPONSE: 12,
  REFUSE: 13,
  LOG_END: 14,
} as const;

/**
 * The fields of every message. `term` is the sender's, except in a pre-vote, where it is the term that the candidate
 * wants.
 */
interface Envelope {
  readonly from: ReplicaId;
  readonly to: ReplicaId;
  readonly term: number;
}

/** Asks whether the receiver would vote for the sender. It changes no replica's term (thesis, 9.6). */
export interface PreVote extends Envelope {
  readonly kind: typeof MESSAGE.PRE_VOTE;
  readonly lastIndex: number;
  readonly lastTerm: number;
}

/** Answers a pre-vote. `term` is the candidate's if the vote is granted, and the sender's own otherwise. */
export interface PreVoteResponse extends Envelope {
  readonly kind: typeof MESSAGE.PRE_VOTE_RESPONSE;
  readonly granted: boolean;
  /** Set if a restored replica grants the vote, which then counts only in a unanimous election (restore.ts). */
  readonly isRestored?: true;
}

export interface Vote extends Envelope {
  readonly kind: typeof MESSAGE.VOTE;
  readonly lastIndex: number;
  readonly lastTerm: number;
  /**
   * True if the leader asked for this election, so that voters do not reject it in the leader's favour (thesis, 4.2.3).
   */
  readonly force: boolean;
}

export interface VoteResponse extends Envelope {
  readonly kind: typeof MESSAGE.VOTE_RESPONSE;
  readonly granted: boolean;
  readonly isRestored?: true;
}

export interface Append extends Envelope {
  readonly kind: typeof MESSAGE.APPEND;
  readonly previousIndex: number;
  readonly previousTerm: number;
  readonly commit: number;
  /** The entries that directly follow `previousIndex`. */
  readonly entries: readonly Entry[];
}

export interface AppendResponse extends Envelope {
  readonly kind: typeof MESSAGE.APPEND_RESPONSE;
  /** The follower's durable log matches the leader's up to this index. It is 0 in a rejection. */
  readonly match: number;
  /** The `previousIndex` of the rejected append, or 0 if the append was accepted. */
  readonly rejected: number;
  /**
   * In a rejection, the follower's last entry that may still match. Its term is not above the rejected `previousTerm`.
   */
  readonly hintIndex: number;
  readonly hintTerm: number;
}

export interface Heartbeat extends Envelope {
  readonly kind: typeof MESSAGE.HEARTBEAT;
  /** Counts the leader's heartbeat rounds from 1. Round 0 only announces the commit index and needs no response. */
  readonly round: number;
  /** The commit index, capped at what the follower is known to have. */
  readonly commit: number;
  /** Tells the follower to stop its election timer, provided that its log ends at `commit` and is fully committed. */
  readonly quiesce: boolean;
}

export interface HeartbeatResponse extends Envelope {
  readonly kind: typeof MESSAGE.HEARTBEAT_RESPONSE;
  readonly round: number;
}

/** Tells the leader where the log of a follower ends that may have lost acknowledged entries (restore.ts). */
export interface LogEnd extends Envelope {
  readonly kind: typeof MESSAGE.LOG_END;
  readonly lastIndex: number;
  readonly lastTerm: number;
}

/** Tells the leader's chosen successor to campaign at once (thesis, 3.10). */
export interface TimeoutNow extends Envelope {
  readonly kind: typeof MESSAGE.TIMEOUT_NOW;
}

export interface Proposal {
  readonly session: number;
  readonly sequence: number;
  readonly data: Uint8Array;
}

/** Forwards a follower's proposals to the leader. */
export interface Propose extends Envelope {
  readonly kind: typeof MESSAGE.PROPOSE;
  readonly proposals: readonly Proposal[];
}

/** A follower asks up to which entry it must have applied before it may read. */
export interface Read extends Envelope {
  readonly kind: typeof MESSAGE.READ;
  /** The follower's id for this read, which is never reused. */
  readonly context: number;
  readonly lease: boolean;
}

export interface ReadResponse extends Envelope {
  readonly kind: typeof MESSAGE.READ_RESPONSE;
  readonly context: number;
  readonly index: number;
}

/** Refuses a forwarded proposal or read. */
export interface Refuse extends Envelope {
  readonly kind: typeof MESSAGE.REFUSE;
  readonly what: 'proposal' | 'read';
  readonly session: number;
  /** The proposal's sequence number, or the read's id. */
  readonly sequence: number;
  readonly reason: RefusalReason;
  readonly leader: ReplicaId;
}

/** A message between the replicas of a group. It is plain data, and the enclosing frame names the group. */
export type Message =
  | PreVote
  | PreVoteResponse
  | Vote
  | VoteResponse
  | Append
  | AppendResponse
  | Heartbeat
  | HeartbeatResponse
  | LogEnd
  | TimeoutNow
  | Propose
  | Read
  | ReadResponse
  | Refuse;
