import { assert } from '../../../common/base/assert.js';
import { type Configuration, NOBODY, type ReplicaId } from './configuration.js';
import { encodeConfiguration } from './configuration-codec.js';
import { Core, NO_OUTPUT, type RaftOptions, ROLE } from './core.js';
import { campaign, standsByLeader } from './election.js';
import { forward, propose } from './forwarding.js';
import { followConfiguration, proposeChange, type WantedMembers } from './membership.js';
import type { Message } from './message.js';
import { FEED, type Progress } from './progress.js';
import { excuse, quiesceIfIdle, wake } from './quiescence.js';
import { confirmReads, expireForwardedReads, leaseUntilMs, requestLeader, takeRead } from './reads.js';
import { ENTRY, type HardState, type Ready, type SnapshotMeta } from './ready.js';
import { receive } from './reception.js';
import { appendOwn, commitByQuorum, replicate } from './replication.js';
import { markRestored } from './restore.js';
import { abortTransfer, beginTransfer, pursueTransfer } from './transfer.js';

/** A forced recovery raises the term by this much, past any term that the lost majority may have reached. */
const RECOVERY_TERMS = 2 ** 20;

/**
 * Raft as a pure state machine: one `Raft` is one replica of one group. It does no I/O and has no timers. Its driver
 * passes in messages (`step`), time (`tick`) and requests (`propose`, `read`, `change`, `transfer`). `ready()` returns
 * what to write, send and apply, and `durable(number)` reports what has reached the disk.
 *
 * | file | rules |
 * | --- | --- |
 * | core.ts | the replica's state and its outbox; the other files are functions on it |
 * | log.ts, configuration-history.ts | the stored log, its tail in memory, and its configurations |
 * | election.ts | pre-vote and vote |
 * | replication.ts, progress.ts | appends, commit, and flow control per follower |
 * | quorum.ts | majorities, also of joint configurations |
 * | membership.ts, configuration.ts | membership changes |
 * | restore.ts | replicas whose storage was put back to an older copy |
 * | reads.ts | read index and lease |
 * | forwarding.ts, transfer.ts, quiescence.ts | proposals, leadership transfer, quiescence |
 * | reception.ts, message.ts, codec.ts | term checks, message types, and their encoding |
 * | ready.ts, settings.ts | the driver's interface and the settings |
 *
 * Sources: Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm" (the paper) and Ongaro's
 * dissertation (the thesis): elections 5.2 and 5.4, log 5.3, members thesis 4.3 and 4.2, transfer 3.10, reads 6.4,
 * pre-vote 9.6.
 *
 * Invariants
 * - Each step is a step of the paper's algorithm, and its messages are held back until the resulting state is durable.
 *   There are two exceptions: appends, because a leader counts its own entries only after `durable`, and messages that
 *   only repeat durable state, such as heartbeats in a durable term.
 * - A committed entry is never truncated (asserted). Only an entry of the leader's own term is committed by counting.
 * - A configuration is in force as soon as it is in the log, and is undone with its entry. Changes go through a joint
 *   configuration, one at a time, and the replica that leads when it commits ends it. A leader without a vote in the
 *   final configuration leads until that commits, and then hands over. Votes are granted without regard to membership,
 *   because the voter's view of the members may be stale.
 * - A replica neither votes nor campaigns for one minimum election time-out after it has heard a leader, or after a
 *   start, since it may have heard one just before. A leader whose heartbeat round a quorum has answered is therefore
 *   the only leader for that long after the round was *sent*, less the clock drift. This is its lease. The quorum
 *   belongs to the configuration in force. Only a quorum of this or an earlier configuration could elect another
 *   leader, and a candidate without this configuration's entry loses.
 * - A leadership transfer overrides this rule on purpose, and its message may arrive late, so the leader has no lease
 *   for the rest of its term. It also has none before it has committed an entry of its own term.
 * - Time is read from the clock at the start of each call, and ticks are not counted. A process that was paused finds
 *   that its lease has expired.
 * - Duplicated, late, reordered or mangled messages are ignored or harmless. Nothing is asserted about messages.
 *
 * Limits: `RaftLimits` bounds the uncommitted entries, the data in flight to each follower, the waiting reads, the
 * cached entries, and the size of one `Ready`. Refusals are returned as values. An accepted proposal can still be lost
 * with its leader, so the proposer retries under the same session and sequence, and the state machine deduplicates by
 * that pair (replicated/proposal-dedup.ts).
 *
 * A group with one voter commits by its own disk write: `Ready.committed` holds the entries that the same `Ready`
 * stores. Their effects must stay invisible until they are durable, and learners hear only of durable commits.
 *
 * Differences from etcd's library: a follower that has lost acknowledged entries gets them again, and does not end its
 * process. Configurations take effect when appended and are always joint. Time-outs use a clock and not ticks. Leases
 * count from a round's send time, end with a transfer, and are honoured by restarted voters. A turn's responses are
 * processed together (`settle`), so a thousand proposals cost one pass. Snapshot data never passes through Raft.
 *
 * Differences from BifroMQ's: pre-vote, check-quorum and quiescence are always on. Flow control uses a window of
 * messages and bytes, not only a count of appends. Recovery makes one replica the sole voter and leaves the election
 * rules alone.
 */

/** A `Ready` that was handed out and is not durable yet. */
interface Outstanding {
  readonly number: number;
  lastIndex: number;
  readonly term: number;
  readonly vote: ReplicaId;
}

export class Raft {
  /** While the driver sets this flag, no committed entries are handed out for applying. */
  isHeldBack = false;
  /** The driver may lower `RaftLimits.applyBytesMax` with this field. */
  applyBytesMax = Number.POSITIVE_INFINITY;
  private readonly core: Core;
  private outstanding: Outstanding[] = [];
  private readyNumber = 0;
  private snapshot: SnapshotMeta | undefined;

  constructor(options: RaftOptions) {
    this.core = new Core(options);
  }

  get id(): ReplicaId {
    return this.core.id;
  }

  /** One of `ROLE` (core.ts). */
  get role(): number {
    return this.core.role;
  }

  get term(): number {
    return this.core.term;
  }

  /** The current leader, or {@link NOBODY} if it is unknown. */
  get leader(): ReplicaId {
    return this.core.leader;
  }

  get isLeader(): boolean {
    return this.core.isLeader;
  }

  /** True if the group is quiescent, so that ticks do nothing until the next event. */
  get isQuiescent(): boolean {
    return this.core.isQuiescent;
  }

  /** True if the replica has lost state that it had made durable, and has not caught up since (restore.ts). */
  get isRestored(): boolean {
    return this.core.isRestored;
  }

  /** True from {@link stateDropped} until a snapshot is accepted. */
  get needsSnapshot(): boolean {
    return this.core.needsSnapshot;
  }

  get isSoleVoter(): boolean {
    return this.core.isSoleVoter;
  }

  get commitIndex(): number {
    return this.core.log.commitIndex;
  }

  get lastIndex(): number {
    return this.core.log.lastIndex;
  }

  /** The configuration in force, which may not be committed yet. */
  get configuration(): Configuration {
    return this.core.log.configurations.current;
  }

  /** Returns the configuration in force at `index`, for the metadata of a snapshot. */
  configurationAt(index: number): Configuration {
    return this.core.log.configurations.at(index);
  }

  /** On a leader, the replication state of every member, including the leader itself. */
  get progress(): ReadonlyMap<ReplicaId, Progress> {
    return this.core.progress;
  }

  /** True if a lease read would be answered at once. */
  get hasLease(): boolean {
    this.core.readClock();
    return this.core.hasCommittedInTerm && this.core.nowMs < leaseUntilMs(this.core);
  }

  /** Processes a message from another replica. Invalid and outdated messages are ignored. */
  step(message: Message): void {
    this.core.readClock();
    receive(this.core, message);
  }

  /** Checks the time-outs. It costs nothing while the group is quiescent. */
  tick(): void {
    const { core } = this;
    if (core.isQuiescent) return;
    core.readClock();
    if (core.forwardedReads.size > 0) expireForwardedReads(core);
    if (core.isLeader) this.tickLeader();
    else if (core.nowMs - core.timerStartMs >= core.timeoutMs && core.nowMs >= core.loyalUntilMs)
      campaign(core);
  }

  /** Reports that the driver has stalled for `ms`. That time counts against neither the leader nor its followers. */
  stalled(ms: number): void {
    this.core.readClock();
    excuse(this.core, ms);
  }

  private tickLeader(): void {
    const { core } = this;
    const { heartbeatMs, electionTimeoutMaxMs } = core.timing;
    if (core.nowMs - core.quorumHeardMs() >= electionTimeoutMaxMs) {
      core.becomeFollower(core.term, NOBODY, 'quorum-lost');
      return;
    }
    if (core.transferee !== NOBODY && core.nowMs >= core.transferEndMs) abortTransfer(core);
    quiesceIfIdle(core);
    if (core.isQuiescent || core.nowMs - core.roundStartMs < heartbeatMs) return;
    core.startRound();
    this.trim();
  }

  /**
   * Proposes a command, which a follower forwards to the leader. Refusals appear in `Ready.refusals`. An accepted entry
   * can still be lost if the leader changes. It returns the index that the entry has if it is ever applied, or 0 if the
   * proposal was refused or forwarded.
   */
  propose(session: number, sequence: number, data: Uint8Array): number {
    this.begin();
    return propose(this.core, session, sequence, data);
  }

  /**
   * Requests a linearizable read. `context` must be unique among pending reads, and returns in `Ready.reads` or
   * `refusals`.
   */
  read(context: number, mode: 'index' | 'lease'): void {
    this.begin();
    const { core } = this;
    if (core.isLeader) takeRead(core, core.id, context, mode === 'lease');
    else if (core.leader === NOBODY) core.refuse('read', 0, context, 'not-leader');
    else requestLeader(core, context, mode === 'lease');
  }

  /**
   * Starts an arbitrary membership change on the leader, one at a time, and returns the joint entry's index. The change
   * is complete once a later configuration that is not joint has been applied.
   */
  change(wanted: WantedMembers, session: number, sequence: number): number {
    this.begin();
    return proposeChange(this.core, wanted, session, sequence);
  }

  transfer(to: ReplicaId): void {
    this.begin();
    beginTransfer(this.core, to);
  }

  /**
   * Campaigns at once, unless this replica leads, has no vote, or still trusts a leader. It returns whether it
   * campaigned.
   */
  campaign(): boolean {
    const { core } = this;
    core.readClock();
    if (core.isLeader || !core.mayCampaign || (standsByLeader(core) && !core.isSoleVoter)) return false;
    campaign(core);
    return true;
  }

  /**
   * The operator's last resort when a majority is lost for good: this replica continues as the only voter, with the log
   * that it has. **Acknowledged writes that this replica lacks are lost. If the other replicas survive, there are two
   * groups.** Others must rejoin under new ids. It does nothing and returns false while a leader is heard.
   */
  recoverAsSoleVoterAndLoseWhatOnlyOthersHave(): boolean {
    const { core } = this;
    core.readClock();
    if (core.isLeader || standsByLeader(core)) return false;
    const { id } = core;
    core.logger.warn(
      { replica: id, term: core.term, lastIndex: core.log.lastIndex },
      'forced recovery: this replica is now the only voter of its range',
    );
    core.isQuiescent = false;
    core.isRestored = false;
    core.setTerm(core.term + RECOVERY_TERMS, id);
    core.beginLeadership();
    core.termStartIndex = core.log.lastIndex + 1;
    const configuration = { voters: [id], outgoing: [], learners: [] };
    core.alignProgress(appendOwn(core, ENTRY.CONFIGURATION, 0, 0, encodeConfiguration(configuration)));
    return true;
  }

  /** Returns true, once, if this replica was elected by a restored majority, which may have lost committed entries. */
  takeMayLackCommitted(): boolean {
    const { mayLackCommitted } = this.core;
    this.core.mayLackCommitted = false;
    return mayLackCommitted;
  }

  /** Reports that the replica's storage is an older copy. Raft also finds that out by itself in some cases. */
  restored(): void {
    this.core.readClock();
    markRestored(this.core);
  }

  /** Reports that the replica has durably applied the log up to a read index that was requested after the restore. */
  caughtUp(): void {
    this.core.isRestored = false;
  }

  private begin(): void {
    this.core.readClock();
    if (this.core.isQuiescent) wake(this.core);
    else this.core.busyMs = this.core.nowMs;
  }

  /** Returns the pending work, or undefined if there is none. */
  ready(): Ready | undefined {
    const { core } = this;
    core.readClock();
    this.settle();
    const { log } = core;
    const hardState = this.takeHardState();
    const { snapshot } = this;
    this.snapshot = undefined;
    const entries = log.handOut();
    const applicable = core.isLeader && core.isSoleVoter ? log.lastIndex : log.commitIndex;
    const bytesMax = Math.min(this.applyBytesMax, core.limits.applyBytesMax);
    const committed = log.handOutApplicable(this.isHeldBack ? 0 : applicable, bytesMax);
    const isWritten = hardState !== undefined || snapshot !== undefined || entries.length > 0;
    const isWaiting = isWritten || this.outstanding.length > 0;
    const output = core.takeOutput(!isWaiting);
    if (!isWritten && output === undefined && committed.length === 0) return undefined;
    const number = ++this.readyNumber;
    this.clampOutstanding();
    if (isWritten)
      this.outstanding.push({ number, lastIndex: log.lastIndex, term: core.term, vote: core.vote });
    return { number, hardState, entries, snapshot, committed, ...(output ?? NO_OUTPUT) };
  }

  /**
   * Entries that were truncated before they became durable must not count as durable, even if they are appended again.
   */
  private clampOutstanding(): void {
    const last = this.core.log.takeTruncation() - 1;
    for (const written of this.outstanding) if (written.lastIndex > last) written.lastIndex = last;
  }

  /** Acts on all input since the last `Ready` in one pass: forwards, acknowledges, commits and replicates. */
  private settle(): void {
    const { core } = this;
    forward(core);
    core.sendConfirmation();
    if (!core.isLeader) return;
    commitByQuorum(core);
    followConfiguration(core);
    if (!core.isLeader) return;
    confirmReads(core);
    pursueTransfer(core);
    replicate(core);
  }

  private takeHardState(): HardState | undefined {
    const { core } = this;
    const { term, vote } = core;
    if (term === core.handedTerm && vote === core.handedVote) return undefined;
    core.handedTerm = term;
    core.handedVote = vote;
    return { term, vote, commit: core.log.commitIndex };
  }

  /** Reports that every `Ready` up to this number is durable. */
  durable(number: number): void {
    const { core, outstanding } = this;
    let count = 0;
    this.clampOutstanding();
    while (count < outstanding.length && outstanding[count]!.number <= number) {
      const { lastIndex, term, vote } = outstanding[count++]!;
      core.log.durableIndex = Math.max(core.log.durableIndex, lastIndex);
      core.durableTerm = term;
      core.durableVote = vote;
    }
    if (count === 0) return;
    outstanding.splice(0, count);
    if (core.isLeader) commitByQuorum(core);
    this.trim();
  }

  /** Reports that all entries up to `index` have been applied. */
  applied(index: number): void {
    const { log } = this.core;
    assert(index <= log.applyingIndex, 'only entries that were handed out are applied');
    log.appliedIndex = Math.max(log.appliedIndex, index);
    this.trim();
  }

  /** Adds the memory of the entries and proposals that the machine holds outside a `Ready`. */
  listBuffers(used: Set<ArrayBufferLike>): void {
    this.core.log.listBuffers(used);
    for (const { data } of this.core.forwards) used.add(data.buffer);
  }

  private trim(): void {
    const { core } = this;
    let keepAfter = core.log.lastIndex;
    for (const { feed, match } of core.followers)
      if (feed !== FEED.SNAPSHOT && match < keepAfter) keepAfter = match;
    core.log.trim(keepAfter, core.limits.cacheBytesMax);
  }

  /** Returns whether a snapshot would replace the log and the state, because the log lacks its last entry. */
  isReplacedBy({ index, term }: SnapshotMeta): boolean {
    const { log, isLeader } = this.core;
    return !isLeader && index > log.commitIndex && log.term(index) !== term;
  }

  /**
   * Reports that the driver has deleted its state, which it may do once {@link isReplacedBy} is true for a snapshot. This
   * replica then lacks a committed entry and can win no election, so a majority needs only its vote. It keeps its log and
   * votes by it, but neither campaigns nor takes entries until it has accepted a snapshot.
   */
  stateDropped(): void {
    const { core } = this;
    core.readClock();
    core.needsSnapshot = true;
    if (core.role !== ROLE.FOLLOWER) core.becomeFollower(core.term, NOBODY);
  }

  /**
   * Offers a completely received snapshot. If it returns true, `Ready.snapshot` will replace the log and the state. If
   * it returns false, the snapshot is not needed, because the log has or will get its entries.
   */
  snapshotReceived(meta: SnapshotMeta): boolean {
    const { core } = this;
    const { log } = core;
    core.readClock();
    if (core.isLeader || meta.index <= log.commitIndex) return false;
    if (log.term(meta.index) === meta.term) {
      log.commitIndex = meta.index;
      return false;
    }
    if (meta.term > core.term) core.becomeFollower(meta.term, NOBODY);
    log.restore(meta);
    core.needsSnapshot = false;
    this.snapshot = meta;
    if (core.leader !== NOBODY) core.confirm(core.leader, meta.index);
    return true;
  }

  /** Reports how the transfer of the snapshot at `index` to a follower has ended. */
  snapshotSent(to: ReplicaId, index: number, ok: boolean): void {
    const { core } = this;
    const follower = core.progress.get(to);
    core.readClock();
    if (!core.isLeader || follower?.feed !== FEED.SNAPSHOT) return;
    follower.probe();
    if (ok) follower.next = Math.max(follower.next, index + 1);
    // A failed transfer is retried only after the next heartbeat answer.
    else {
      follower.isProbing = true;
      follower.requestedMs = core.nowMs;
    }
  }

  /** Reports that the stored log now starts after `index`. */
  compacted(index: number): void {
    this.core.log.compact(index);
    this.trim();
  }

  /** Reports that a replica is unreachable. The driver reports a dead store to all groups that have a replica there. */
  unreachable(id: ReplicaId): void {
    const { core } = this;
    core.readClock();
    const follower = core.progress.get(id);
    if (core.isLeader && follower !== undefined) {
      follower.isGone = true;
      if (follower.feed === FEED.REPLICATE) follower.probe();
      // A leader without a quorum must step down even if it is idle, or the range could not be recovered.
      if (core.isQuiescent && !core.hasQuorumWithoutGone) wake(core);
    }
    if (core.isLeader || core.leader !== id || !core.isQuiescent) return;
    wake(core);
    // Skip the minimum time-out, except for a promised lease. Keep the random part, or all replicas would campaign at
    // once.
    core.timerStartMs = Math.max(core.nowMs, core.loyalUntilMs) - core.timing.electionTimeoutMinMs;
  }

  /** Reports that an unreachable replica is reachable again. */
  reachable(id: ReplicaId): void {
    const { core } = this;
    const follower = core.progress.get(id);
    if (!core.isLeader || !follower?.isGone) return;
    follower.isGone = false;
    core.readClock();
    if (core.isQuiescent) wake(core);
  }
}
