import { isJoint, members, type ReplicaId } from '../raft/configuration.js';
import { FEED } from '../raft/progress.js';
import type { Raft } from '../raft/raft.js';
import {
  commitMergeCommand,
  fenceCommand,
  OUTCOME,
  type Outcome,
  type Recovery,
  recoverCommand,
  rollBackMergeCommand,
} from './commands.js';
import { type Descriptor, type Merging, storesOf, wantedConfiguration } from './descriptor.js';
import type { RangeSink, Replica } from './replica.js';
import type { ReplicaTable } from './replica-table.js';
import type { RangeState } from './state.js';
import { RECOVERY_STEP } from './transitions.js';

export interface ReconfigurerTiming {
  /** A step that has had no effect yet is proposed again at this interval. */
  readonly retryMs: number;
  /** A merge that is not committed after this long is abandoned. */
  readonly mergeTimeoutMs: number;
  /**
   * A merge is abandoned after this shorter time if a replica still lacks the PREPARE_MERGE entry. That replica may be
   * dead, and the source range serves no requests while it waits.
   */
  readonly gatherTimeoutMs: number;
}

export const RECONFIGURER_TIMING: ReconfigurerTiming = {
  retryMs: 500,
  mergeTimeoutMs: 10_000,
  gatherTimeoutMs: 1000,
};

/** A learner is promoted to voter only if it lags by at most this many entries. */
const CATCH_UP_ENTRIES_MAX = 100;

interface RangeRequest {
  /** Names the step that is being proposed. A new request starts when the purpose changes. */
  readonly purpose: string;
  readonly sinceMs: number;
  sequence: number;
  requestedMs: number;
  /** The range that the step was last proposed to. */
  requested: number;
  /** True if the target will never commit the merge, which must then be abandoned. */
  isAbandoned: boolean;
}

/**
 * Completes the pending work that descriptors record: membership changes and prepared merges. It acts on the store of a
 * range's leader and keeps no essential state, because the next leader reads the same descriptor.
 */
export class Reconfigurer {
  /** The session of the reconfigurer's own proposals, whose outcomes go to `outcome`. */
  readonly session: number;
  private readonly timing: ReconfigurerTiming;
  private readonly table: ReplicaTable;
  private readonly onWork: (replica: Replica) => void;
  private readonly rangeRequests = new Map<number, RangeRequest>();
  /** The ranges that have lost entries, each with the epoch that it had when the recovery started. */
  private readonly recovering = new Map<number, { readonly epoch: number; readonly forced?: Recovery }>();
  private readonly abandoned = new Set<number>();
  private sequence = 0;

  /** `onWork` is called for each replica that the reconfigurer has given work. */
  constructor(
    session: number,
    timing: ReconfigurerTiming,
    table: ReplicaTable,
    onWork: (replica: Replica) => void,
  ) {
    this.session = session;
    this.timing = timing;
    this.table = table;
    this.onWork = onWork;
  }

  /** Abandons the prepared merge of `source` on an operator's request. */
  giveUpMerge(source: number): void {
    this.abandoned.add(source);
  }

  /**
   * Proposes RECOVER after a replica has made itself leader by force. The command becomes durable together with the
   * forced configuration. Otherwise a crash between the two could leave a range that still listens to the lost members.
   */
  recover(replica: Replica, recovery: Recovery): void {
    const { epoch } = replica.descriptor!;
    this.recovering.set(replica.rangeId, { epoch, forced: recovery });
    this.propose(replica, recoverCommand(epoch, recovery));
  }

  /** Proposes a command once, without retries. The caller must ask again if it has no effect. */
  propose(replica: Replica, data: Uint8Array): void {
    replica.proposeCommand(this.session, ++this.sequence, data);
    this.onWork(replica);
  }

  /** Takes the next step of a replica's merge, recovery or membership change. It returns false if there is none. */
  drive(replica: Replica, nowMs: number): boolean {
    const { state, rangeId } = replica;
    const isOurs = state !== undefined && replica.isLeader && !replica.isDestroyed;
    // Lost entries may have split the range or changed its members, and other stores remember that.
    if (
      isOurs &&
      (replica.raft.takeMayLackCommitted() || (!this.recovering.has(rangeId) && lacksMembers(state)))
    )
      this.recovering.set(rangeId, { epoch: state.descriptor.epoch });
    const isWanted =
      isOurs &&
      (state.descriptor.changing || state.descriptor.merging !== undefined || this.recovering.has(rangeId));
    if (!isWanted) {
      this.rangeRequests.delete(rangeId);
      this.abandoned.delete(rangeId);
      if (!isOurs) this.recovering.delete(rangeId);
      return false;
    }
    // The target of a merge may be about to absorb the source, whose state must not change unless it is the only replica.
    const recovery = this.recovering.get(rangeId);
    if (recovery && (recovery.forced || state.descriptor.merging === undefined))
      this.driveRecovery(replica, state, nowMs);
    else if (state.descriptor.merging !== undefined)
      this.driveMerge(replica, state.descriptor, state.descriptor.merging, nowMs);
    else this.driveChange(replica, state);
    return true;
  }

  /** Handles the outcome of one of the reconfigurer's own proposals. */
  outcome(range: number, sequence: number, outcome: Outcome): void {
    for (const rangeRequest of this.rangeRequests.values()) {
      if (rangeRequest.sequence !== sequence || rangeRequest.requested !== range) continue;
      // A COMMIT_MERGE that was refused or met another epoch can never succeed.
      const isFinal = outcome === OUTCOME.REFUSED || outcome === OUTCOME.WRONG_RANGE;
      if (isFinal && rangeRequest.purpose.startsWith('merge')) rangeRequest.isAbandoned = true;
      // The next attempt gets a new sequence number, unless this attempt may still be applied.
      if (outcome !== OUTCOME.UNKNOWN) rangeRequest.sequence = ++this.sequence;
    }
  }

  private rangeRequest(range: number, purpose: string, nowMs: number): RangeRequest {
    let rangeRequest = this.rangeRequests.get(range);
    if (rangeRequest?.purpose !== purpose) {
      const sequence = ++this.sequence;
      rangeRequest = {
        purpose,
        sinceMs: nowMs,
        sequence,
        requestedMs: Number.NEGATIVE_INFINITY,
        requested: 0,
        isAbandoned: false,
      };
      this.rangeRequests.set(range, rangeRequest);
    }
    return rangeRequest;
  }

  private request(rangeRequest: RangeRequest, replica: Replica, data: Uint8Array, nowMs: number): void {
    if (nowMs - rangeRequest.requestedMs < this.timing.retryMs) return;
    rangeRequest.requestedMs = nowMs;
    rangeRequest.requested = replica.rangeId;
    replica.proposeCommand(this.session, rangeRequest.sequence, data);
    this.onWork(replica);
  }

  // -- Members -------------------------------------------------------------------------------------------------

  /**
   * Moves the Raft configuration towards the desired members. New members join as learners, so that no quorum waits for
   * a replica without a log. Nothing changes while the log holds an unapplied configuration, because `members` would be
   * older than that configuration.
   */
  private driveChange(replica: Replica, { descriptor, configuration }: RangeState): void {
    const { raft, log, appliedIndex } = replica;
    if (isJoint(raft.configuration) || log.lastChange > appliedIndex) return;
    if (log.term(log.applied) !== raft.term || raft.configuration !== raft.configurationAt(appliedIndex))
      return;
    const wanted = wantedConfiguration(descriptor);
    const { voters, learners } = configuration;
    const isReady = (id: ReplicaId) => voters.includes(id) || (learners.includes(id) && isCaughtUp(raft, id));
    if (wanted.voters.every(isReady)) raft.change(wanted, 0, 0);
    else {
      const joining = [...wanted.voters, ...wanted.learners].filter(
        id => !voters.includes(id) && !learners.includes(id),
      );
      if (joining.length === 0) return;
      raft.change({ voters, learners: [...learners, ...joining] }, 0, 0);
    }
    this.onWork(replica);
  }

  private driveRecovery(replica: Replica, { descriptor }: RangeState, nowMs: number): void {
    const { rangeId, log, raft, appliedIndex } = replica;
    if (isJoint(raft.configuration) || log.lastChange > appliedIndex || log.term(log.applied) !== raft.term)
      return;
    const recovery = this.recovering.get(rangeId)!;
    if (descriptor.epoch - recovery.epoch >= RECOVERY_STEP) {
      this.recovering.delete(rangeId);
      return;
    }
    const rangeRequest = this.rangeRequest(rangeId, 'recover', nowMs);
    this.request(rangeRequest, replica, recoverCommand(descriptor.epoch, recovery.forced), nowMs);
  }

  // -- Merges --------------------------------------------------------------------------------------------------

  /** Performs steps 2 to 4 of a merge (transitions.ts). `source` is the leader and has applied PREPARE_MERGE. */
  private driveMerge(source: Replica, descriptor: Descriptor, merging: Merging, nowMs: number): void {
    const target = this.table.byRange.get(merging.target);
    const targetDescriptor = target?.descriptor;
    const { rangeId } = source;
    const { targetEpoch, targetMembersAt } = merging;
    const isPast =
      targetDescriptor === undefined
        ? target === undefined && this.table.wasHere(merging.target)
        : targetDescriptor.epoch > targetEpoch || targetDescriptor.membersAt > targetMembersAt;
    if (isPast) {
      // The merge can no longer be committed. It was not committed either, or the source would be gone.
      const back = this.rangeRequest(rangeId, `back ${merging.at}`, nowMs);
      this.request(back, source, rollBackMergeCommand(descriptor.epoch, merging.at), nowMs);
      return;
    }
    // The target's local replica lags. Once it catches up, it will show whether the merge was committed.
    if (target === undefined || targetDescriptor === undefined) return;
    if (targetDescriptor.epoch < targetEpoch || targetDescriptor.membersAt < targetMembersAt) return;
    if (!this.abandoned.has(rangeId)) {
      const rangeRequest = this.rangeRequest(rangeId, `merge ${merging.at}`, nowMs);
      const isGathered =
        storesOf(targetDescriptor) === storesOf(descriptor) && everyoneHas(source, merging.at);
      const timeoutMs = isGathered ? this.timing.mergeTimeoutMs : this.timing.gatherTimeoutMs;
      if (!rangeRequest.isAbandoned && nowMs - rangeRequest.sinceMs < timeoutMs) {
        if (isGathered)
          this.request(
            rangeRequest,
            target,
            commitMergeCommand(descriptor, merging, source.mergeFingerprint),
            nowMs,
          );
        return;
      }
      this.abandoned.add(rangeId);
    }
    const fence = this.rangeRequest(rangeId, `fence ${merging.at}`, nowMs);
    this.request(fence, target, fenceCommand(targetEpoch), nowMs);
  }
}

/**
 * Wraps the sink `outer`. Outcomes of the reconfigurer's proposals go to the reconfigurer instead, and `changed` learns
 * of a range's changes before `outer` does.
 */
export function interceptSink(
  outer: RangeSink,
  reconfigurer: () => Reconfigurer,
  changed: (range: number) => void,
): RangeSink {
  return {
    outcome: (range, session, sequence, outcome, bytes, start, end) => {
      if (session === reconfigurer().session) reconfigurer().outcome(range, sequence, outcome);
      else outer.outcome(range, session, sequence, outcome, bytes, start, end);
    },
    readable: (range, context) => outer.readable(range, context),
    readRefused: (range, context, reason, store) => outer.readRefused(range, context, reason, store),
    changed: range => {
      changed(range);
      outer.changed(range);
    },
  };
}

/** Returns whether a follower has a state and nearly all of the log that follows it. */
function isCaughtUp({ progress, lastIndex }: Raft, id: ReplicaId): boolean {
  const follower = progress.get(id);
  if (follower === undefined || follower.match === 0 || follower.feed === FEED.SNAPSHOT) return false;
  // Entries in flight count, because a distant follower of a busy range always has many of them.
  const sent = follower.feed === FEED.REPLICATE ? follower.next - 1 : follower.match;
  return sent + CATCH_UP_ENTRIES_MAX >= lastIndex;
}

/** Returns whether all replicas of the group have durably stored the log up to `index`. */
function everyoneHas({ raft, id, log }: Replica, index: number): boolean {
  if (log.lastIndex < index) return false;
  for (const [follower, { match }] of raft.progress) if (follower !== id && match < index) return false;
  return true;
}

/** Returns whether an earlier leader has removed learners from the configuration, and has not completed the recovery. */
function lacksMembers({ descriptor, configuration }: RangeState): boolean {
  return !descriptor.changing && descriptor.members.length > members(configuration).length;
}
