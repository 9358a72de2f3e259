import type { Clock, Log, Random } from '../../../common/base/env.js';
import { isSoleVoter, isVoter, members, NOBODY, type ReplicaId } from './configuration.js';
import { RaftLog } from './log.js';
import { MESSAGE, type Message, type Proposal } from './message.js';
import { Progress } from './progress.js';
import { quorumReached } from './quorum.js';
import type { ReadReady, Ready, Refusal, RefusalReason, StoredLog } from './ready.js';
import type { RaftLimits, RaftTiming } from './settings.js';

export const ROLE = { FOLLOWER: 0, PRE_CANDIDATE: 1, CANDIDATE: 2, LEADER: 3 } as const;
export type RaftRole = (typeof ROLE)[keyof typeof ROLE];

export interface RaftOptions {
  /** The id of this replica. */
  readonly id: ReplicaId;
  readonly log: StoredLog;
  readonly timing: RaftTiming;
  readonly limits: RaftLimits;
  readonly env: { readonly clock: Clock; readonly random: Random; readonly log: Log };
}

/** The send times of this many heartbeat rounds are kept. A response to an older round does not renew the lease. */
const ROUNDS_KEPT = 64;

/** The part of a `Ready` that does not concern the log. */
export type Output = Pick<Ready, 'messages' | 'afterDurable' | 'reads' | 'refusals' | 'snapshotsWanted'>;

export const NO_OUTPUT: Output = {
  messages: [],
  afterDurable: [],
  reads: [],
  refusals: [],
  snapshotsWanted: [],
};

/** A read that waits at the leader. */
export interface PendingRead {
  /** The replica that requested the read, which is the leader itself or a follower. */
  readonly from: ReplicaId;
  readonly context: number;
  /** The commit index at the time of the request. */
  index: number;
  /** The heartbeat round that a quorum must answer, or 0 until that round has started. */
  round: number;
}

/** A read that this follower has forwarded to the leader. */
export interface ForwardedRead {
  readonly context: number;
  readonly requestedMs: number;
}

/** The ids of forwarded reads start at a random multiple of this number. */
const REQUESTED_MAX = 2 ** 21;

/**
 * Holds a replica's Raft state and its pending output. The protocol's rules are functions on this state, in one file
 * per topic, and their calls form no cycle (raft.ts lists the files).
 */
export class Core {
  readonly id: ReplicaId;
  readonly log: RaftLog;
  readonly timing: RaftTiming;
  readonly limits: RaftLimits;
  readonly logger: Log;
  private readonly clock: Clock;
  private readonly random: Random;

  role: RaftRole = ROLE.FOLLOWER;
  term: number;
  vote: ReplicaId;
  leader: ReplicaId = NOBODY;
  /** The term and vote that were handed to the driver for storing, followed by those known to be durable. */
  handedTerm: number;
  handedVote: ReplicaId;
  durableTerm: number;
  durableVote: ReplicaId;

  /** The current time, as read at the start of the current call. */
  nowMs: number;
  /** Until this time the replica votes for no candidate, unless the leader itself asked for the election. */
  loyalUntilMs: number;
  timerStartMs: number;
  timeoutMs = 0;
  isQuiescent = false;
  /** True if this replica has won an election only with the votes of restored replicas (restore.ts). */
  mayLackCommitted = false;
  /** The time of the group's last activity, which delays quiescence. */
  busyMs: number;

  /** True from the discovery of a restore until the replica has caught up (restore.ts). */
  isRestored = false;
  /** True while the driver has no state to which the log could be applied (`Raft.stateDropped`). */
  needsSnapshot = false;

  readonly votes = new Map<ReplicaId, boolean>();
  /** The restored voters that support the current campaign. They are not in `votes`. */
  readonly restoredVotes = new Set<ReplicaId>();

  // The following fields are a leader's state.
  readonly progress = new Map<ReplicaId, Progress>();
  followers: Progress[] = [];
  /** The index of the first entry of this leader's term. */
  termStartIndex = 0;
  uncommittedBytes = 0;
  transferee: ReplicaId = NOBODY;
  transferEndMs = 0;
  /** True once the target of a leadership transfer has been told to campaign. */
  hasSentTimeoutNow = false;
  /**
   * True if a `TIMEOUT_NOW` was sent in this term. It may arrive late, so the leader has no lease for the rest of the
   * term.
   */
  isLeaseGivenUp = false;
  round = 0;
  roundStartMs = Number.NEGATIVE_INFINITY;
  private readonly roundsSentMs = new Float64Array(ROUNDS_KEPT);
  /** Reads that wait for the first commit of the term, and those that wait for a round. */
  waitingReads: PendingRead[] = [];
  confirmingReads: PendingRead[] = [];

  // The following fields are a follower's state.
  /**
   * The reads forwarded to the leader, keyed by an id that is never reused, even after a restart. Otherwise a late
   * answer to an old read could be mistaken for the response to a new one.
   */
  readonly forwardedReads = new Map<number, ForwardedRead>();
  private lastForwarded: number;
  forwards: Proposal[] = [];
  forwardBytes = 0;
  /** The highest match index that must still be acknowledged to `respondTo`. */
  responseMatch = 0;
  respondTo: ReplicaId = NOBODY;
  /** The log is known to match that of this term's leader up to this index. */
  confirmedIndex = 0;

  // The following fields are the output for the next `Ready`.
  messages: Message[] = [];
  afterDurable: Message[] = [];
  reads: ReadReady[] = [];
  refusals: Refusal[] = [];
  snapshotsWanted: ReplicaId[] = [];

  constructor({ id, log, timing, limits, env }: RaftOptions) {
    this.id = id;
    this.log = new RaftLog(log);
    this.timing = timing;
    this.limits = limits;
    this.clock = env.clock;
    this.random = env.random;
    this.logger = env.log;
    const { term, vote } = log.hardState;
    this.term = this.handedTerm = this.durableTerm = term;
    this.vote = this.handedVote = this.durableVote = vote;
    // The log can be ahead of the term if it was created outside Raft, as in a range split.
    if (this.log.lastTerm > term) this.setTerm(this.log.lastTerm, NOBODY);
    this.nowMs = this.timerStartMs = this.busyMs = this.clock.monotonicMs();
    // A restarted replica may have acknowledged a leader just before, so it withholds its vote. Term 0 had no leader.
    this.loyalUntilMs = term === 0 ? Number.NEGATIVE_INFINITY : this.nowMs + timing.electionTimeoutMinMs;
    this.lastForwarded = this.random.u32() * REQUESTED_MAX;
    this.drawTimeout();
  }

  /** Records a read that is forwarded to the leader, and returns the id to send it under. */
  request(context: number): number {
    this.forwardedReads.set(++this.lastForwarded, { context, requestedMs: this.nowMs });
    return this.lastForwarded;
  }

  readClock(): void {
    this.nowMs = this.clock.monotonicMs();
  }

  get isLeader(): boolean {
    return this.role === ROLE.LEADER;
  }

  /**
   * True if this replica may become leader. A replica that an uncommitted configuration removes still may (thesis,
   * 4.2.2): the others may need it for the old majority, and it may be the only one that has that entry.
   */
  get isVoter(): boolean {
    const { configurations, commitIndex } = this.log;
    if (isVoter(configurations.current, this.id)) return true;
    return configurations.currentIndex > commitIndex && isVoter(configurations.at(commitIndex), this.id);
  }

  get mayCampaign(): boolean {
    return this.isVoter && !this.isRestored && !this.needsSnapshot;
  }

  get isSoleVoter(): boolean {
    return isSoleVoter(this.log.configurations.current, this.id);
  }

  /**
   * True once an entry of the leader's own term is committed. Until then the leader's commit index may be stale (paper,
   * 8).
   */
  get hasCommittedInTerm(): boolean {
    return this.log.commitIndex >= this.termStartIndex;
  }

  /**
   * Queues a message. It is held back for the disk if `mustBeDurable` is set or the term and vote are not durable yet.
   */
  send(message: Message, mustBeDurable = false): void {
    const isKnown = this.durableTerm === this.term && this.durableVote === this.vote;
    (mustBeDurable || !isKnown ? this.afterDurable : this.messages).push(message);
  }

  /** Takes the pending output, or returns undefined if there is none. With `isAllDurable`, no message has to wait. */
  takeOutput(isAllDurable: boolean): Output | undefined {
    const { messages, afterDurable, reads, refusals, snapshotsWanted } = this;
    const count =
      messages.length + afterDurable.length + reads.length + refusals.length + snapshotsWanted.length;
    if (count === 0) return undefined;
    this.messages = [];
    this.afterDurable = [];
    this.reads = [];
    this.refusals = [];
    this.snapshotsWanted = [];
    if (!isAllDurable || afterDurable.length === 0)
      return { messages, afterDurable, reads, refusals, snapshotsWanted };
    const all = messages.length === 0 ? afterDurable : messages.concat(afterDurable);
    return { messages: all, afterDurable: [], reads, refusals, snapshotsWanted };
  }

  refuse(what: Refusal['what'], session: number, sequence: number, reason: RefusalReason): void {
    this.refusals.push({ what, session, sequence, reason, leader: this.leader, isCertain: true });
  }

  /** Refuses a read, locally or by a message to the follower that forwarded it. */
  refuseRead(from: ReplicaId, context: number, reason: RefusalReason): void {
    if (from === this.id) this.refuse('read', 0, context, reason);
    else this.sendRefusal(from, 'read', 0, context, reason);
  }

  sendRefusal(
    to: ReplicaId,
    what: 'proposal' | 'read',
    session: number,
    sequence: number,
    reason: RefusalReason,
  ): void {
    const { id: from, term, leader } = this;
    this.send({ kind: MESSAGE.REFUSE, from, to, term, what, session, sequence, reason, leader });
  }

  /** Queues an acknowledgement to the leader. One turn's acknowledgements are combined into the highest. */
  confirm(leader: ReplicaId, match: number): void {
    this.responseMatch = this.respondTo === leader ? Math.max(this.responseMatch, match) : match;
    this.respondTo = leader;
    if (match > this.confirmedIndex) this.confirmedIndex = match;
  }

  sendConfirmation(): void {
    const { responseMatch: match, respondTo: to, id: from, term } = this;
    if (to === NOBODY) return;
    this.respondTo = NOBODY;
    this.send(
      { kind: MESSAGE.APPEND_RESPONSE, from, to, term, match, rejected: 0, hintIndex: 0, hintTerm: 0 },
      true,
    );
  }

  drawTimeout(): void {
    const { electionTimeoutMinMs: min, electionTimeoutMaxMs: max } = this.timing;
    this.timeoutMs = min + ((max - min) * this.random.u32()) / 0x1_0000_0000;
  }

  /**
   * Restarts the election timer on contact with the leader, and withholds votes for one minimum time-out (paper, 6).
   */
  heardLeader(): void {
    this.timerStartMs = this.nowMs;
    this.loyalUntilMs = this.nowMs + this.timing.electionTimeoutMinMs;
  }

  /** Sets the term and vote, and drops the pending acknowledgement, which belongs to the previous term. */
  setTerm(term: number, vote: ReplicaId): void {
    this.term = term;
    this.vote = vote;
    this.respondTo = NOBODY;
    this.confirmedIndex = 0;
  }

  becomeFollower(term: number, leader: ReplicaId, reason: RefusalReason = 'not-leader'): void {
    const wasLeader = this.isLeader;
    if (term > this.term) this.setTerm(term, NOBODY);
    const isNewLeader = leader !== this.leader;
    this.role = ROLE.FOLLOWER;
    this.leader = leader;
    this.isQuiescent = false;
    this.votes.clear();
    this.timerStartMs = this.nowMs;
    this.drawTimeout();
    if (wasLeader) this.dropLeadership(reason);
    if (isNewLeader) this.dropForwardedReads('not-leader');
  }

  private dropLeadership(reason: RefusalReason): void {
    for (const reads of [this.waitingReads, this.confirmingReads]) {
      for (const { from, context } of reads) this.refuseRead(from, context, reason);
    }
    this.waitingReads = [];
    this.confirmingReads = [];
    if (this.transferee !== NOBODY && !this.hasSentTimeoutNow)
      this.refuse('transfer', 0, this.transferee, 'aborted');
    this.transferee = NOBODY;
    this.progress.clear();
    this.followers = [];
  }

  /** Refuses the reads that were forwarded to a replica that may no longer be the leader. */
  dropForwardedReads(reason: RefusalReason): void {
    for (const { context } of this.forwardedReads.values()) this.refuse('read', 0, context, reason);
    this.forwardedReads.clear();
  }

  /** Becomes the leader of the current term, with fresh progress for all followers. */
  beginLeadership(): void {
    this.role = ROLE.LEADER;
    this.leader = this.id;
    this.votes.clear();
    this.progress.clear();
    this.uncommittedBytes = 0;
    this.isLeaseGivenUp = this.hasSentTimeoutNow = false;
    this.round = 0;
    this.roundStartMs = Number.NEGATIVE_INFINITY;
    this.busyMs = this.nowMs;
    this.dropForwardedReads('not-leader');
    this.alignProgress(this.log.lastIndex + 1);
  }

  /**
   * Matches `progress` to the current configuration: new members start at index `next`, and removed ones are dropped.
   */
  alignProgress(next: number): void {
    const ids = members(this.log.configurations.current);
    for (const id of this.progress.keys()) if (!ids.includes(id)) this.progress.delete(id);
    for (const id of ids) {
      if (!this.progress.has(id)) this.progress.set(id, new Progress(id, next, this.nowMs));
    }
    this.followers = [...this.progress.values()].filter(({ id }) => id !== this.id);
  }

  /** Returns the highest index that a quorum is known to have stored. */
  quorumMatch(): number {
    return quorumReached(this.log.configurations.current, id =>
      id === this.id ? this.log.durableIndex : this.progress.get(id)!.match,
    );
  }

  /** The last heartbeat round that a quorum answered. */
  quorumRound(): number {
    return quorumReached(this.log.configurations.current, id =>
      id === this.id ? this.round : this.progress.get(id)!.ackedRound,
    );
  }

  /** Returns the send time of the latest heartbeat round that a quorum has answered. */
  quorumSentMs(): number {
    return quorumReached(this.log.configurations.current, id =>
      id === this.id ? this.nowMs : this.progress.get(id)!.ackedSentMs,
    );
  }

  get hasQuorumWithoutGone(): boolean {
    const { current } = this.log.configurations;
    return quorumReached(current, id => (this.progress.get(id)!.isGone ? 0 : 1)) > 0;
  }

  /** Returns the latest time at or after which every member of some quorum was heard. */
  quorumHeardMs(): number {
    return quorumReached(this.log.configurations.current, id =>
      id === this.id ? this.nowMs : this.progress.get(id)!.heardMs,
    );
  }

  /** Starts a heartbeat round to all followers. */
  startRound(quiesce = false): void {
    const { id: from, term } = this;
    const round = ++this.round;
    this.roundStartMs = this.roundsSentMs[round % ROUNDS_KEPT] = this.nowMs;
    for (const follower of this.followers) {
      const commit = Math.min(follower.match, this.log.commitIndex);
      follower.sentCommit = commit;
      this.send({ kind: MESSAGE.HEARTBEAT, from, to: follower.id, term, round, commit, quiesce });
    }
  }

  /** Returns the start time of a heartbeat round, or -Infinity if the round is too old to be remembered. */
  roundSentMs(round: number): number {
    const isKnown = round > this.round - ROUNDS_KEPT && round <= this.round;
    return isKnown ? this.roundsSentMs[round % ROUNDS_KEPT]! : Number.NEGATIVE_INFINITY;
  }
}
