import type { ReplicaId } from './configuration.js';
import type { Core, PendingRead } from './core.js';
import { MESSAGE, type Read, type ReadResponse } from './message.js';
import { leaseMs } from './settings.js';

/**
 * Returns the time, on the leader's clock, until which no other leader can commit and reads need no quorum (thesis,
 * 6.4.1). The lease counts from the send time of the last round that a quorum answered. A sole voter is its own quorum.
 */
export function leaseUntilMs(core: Core): number {
  if (!core.isLeader || core.isLeaseGivenUp || core.timing.clockDriftMax === undefined)
    return Number.NEGATIVE_INFINITY;
  return core.quorumSentMs() + leaseMs(core.timing);
}

/** Accepts a read on the leader, either its own or one that a follower has forwarded. */
export function takeRead(core: Core, from: ReplicaId, context: number, lease: boolean): void {
  if (core.waitingReads.length + core.confirmingReads.length >= core.limits.readsMax) {
    core.refuseRead(from, context, 'overloaded');
    return;
  }
  core.busyMs = core.nowMs;
  const { commitIndex } = core.log;
  // Before the first commit of its term a leader does not know how far its predecessors had committed.
  if (!core.hasCommittedInTerm) core.waitingReads.push({ from, context, index: 0, round: 0 });
  else if (lease && core.nowMs < leaseUntilMs(core)) respondToRead(core, from, context, commitIndex);
  else core.confirmingReads.push({ from, context, index: commitIndex, round: 0 });
}

function respondToRead(core: Core, to: ReplicaId, context: number, index: number): void {
  const { id: from, term } = core;
  if (to === from) core.reads.push({ context, index });
  else core.send({ kind: MESSAGE.READ_RESPONSE, from, to, term, context, index });
}

/** Begins one heartbeat round for all reads of a turn, and answers those whose round a quorum has answered. */
export function confirmReads(core: Core): void {
  if (core.waitingReads.length > 0 && core.hasCommittedInTerm) {
    for (const read of core.waitingReads) core.confirmingReads.push({ ...read, index: core.log.commitIndex });
    core.waitingReads = [];
  }
  const reads = core.confirmingReads;
  if (reads.length === 0) return;
  if (reads.at(-1)!.round === 0) {
    core.startRound();
    for (let i = reads.length - 1; i >= 0 && reads[i]!.round === 0; i--) reads[i]!.round = core.round;
  }
  const confirmed = core.quorumRound();
  let count = 0;
  while (count < reads.length && reads[count]!.round <= confirmed) {
    const { from, context, index }: PendingRead = reads[count++]!;
    respondToRead(core, from, context, index);
  }
  if (count > 0) core.confirmingReads = reads.slice(count);
}

/** Asks the leader for a read index. */
export function requestLeader(core: Core, context: number, lease: boolean): void {
  if (core.forwardedReads.size >= core.limits.readsMax) {
    core.refuse('read', 0, context, 'overloaded');
    return;
  }
  const { id: from, leader: to, term } = core;
  core.send({ kind: MESSAGE.READ, from, to, term, context: core.request(context), lease });
}

export function onRead(core: Core, { from, context, lease }: Read): void {
  if (core.isLeader) takeRead(core, from, context, lease);
  else core.sendRefusal(from, 'read', 0, context, 'not-leader');
}

/**
 * Handles the leader's read index. It is valid even if the sender has lost leadership since, as it led after the
 * request.
 */
export function onReadResponse(core: Core, { context: number, index }: ReadResponse): void {
  const read = core.forwardedReads.get(number);
  if (read === undefined) return;
  core.forwardedReads.delete(number);
  core.reads.push({ context: read.context, index });
}

/** Refuses forwarded reads that have timed out. The map holds the oldest first. */
export function expireForwardedReads(core: Core): void {
  const { electionTimeoutMaxMs } = core.timing;
  for (const [number, { context, requestedMs }] of core.forwardedReads) {
    if (core.nowMs - requestedMs < electionTimeoutMaxMs) return;
    core.forwardedReads.delete(number);
    core.refuse('read', 0, context, 'not-leader');
  }
}
