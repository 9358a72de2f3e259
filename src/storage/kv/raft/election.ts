import { NO_BYTES } from '../../../common/base/bytes.js';
import { isVoter, NOBODY } from './configuration.js';
import { encodeConfiguration } from './configuration-codec.js';
import { type Core, ROLE } from './core.js';
import {
  MESSAGE,
  type PreVote,
  type PreVoteResponse,
  type TimeoutNow,
  type Vote,
  type VoteResponse,
} from './message.js';
import { tally } from './quorum.js';
import { ENTRY } from './ready.js';
import { appendOwn } from './replication.js';

/** Starts a pre-vote, which checks that an election could be won before the term is raised (thesis, 9.6). */
export function campaign(core: Core): void {
  core.isQuiescent = false;
  core.leader = NOBODY;
  core.dropForwardedReads('not-leader');
  core.timerStartMs = core.nowMs;
  core.drawTimeout();
  if (!core.mayCampaign) return;
  core.role = ROLE.PRE_CANDIDATE;
  startVoting(core, false);
}

/** Votes for itself and requests the other voters' votes. A sole voter wins at once. */
function startVoting(core: Core, force: boolean): void {
  const { id: from, log, votes } = core;
  const { lastIndex, lastTerm } = log;
  votes.clear();
  core.restoredVotes.clear();
  votes.set(from, true);
  if (concludeIfDecided(core)) return;
  const { voters, outgoing } = log.configurations.current;
  for (const to of new Set([...voters, ...outgoing])) {
    if (to === from) continue;
    if (core.role === ROLE.PRE_CANDIDATE) {
      core.send({ kind: MESSAGE.PRE_VOTE, from, to, term: core.term + 1, lastIndex, lastTerm });
    } else {
      core.send({ kind: MESSAGE.VOTE, from, to, term: core.term, lastIndex, lastTerm, force }, true);
    }
  }
}

function startElection(core: Core, force: boolean): void {
  core.role = ROLE.CANDIDATE;
  core.leader = NOBODY;
  core.setTerm(core.term + 1, core.id);
  core.timerStartMs = core.nowMs;
  core.drawTimeout();
  startVoting(core, force);
}

function concludeIfDecided(core: Core): boolean {
  const result = tally(core.log.configurations.current, core.votes);
  if (result === 'pending' && !isUnanimous(core)) return false;
  if (result === 'lost') core.becomeFollower(core.term, NOBODY);
  else if (core.role === ROLE.PRE_CANDIDATE) startElection(core, false);
  else becomeLeader(core, result === 'pending');
  return true;
}

/** Returns whether every voter supports the campaign. Only then do the votes of restored replicas count. */
function isUnanimous({ log, votes, restoredVotes }: Core): boolean {
  const { voters, outgoing } = log.configurations.current;
  return [...voters, ...outgoing].every(id => votes.get(id) === true || restoredVotes.has(id));
}

/** Becomes leader. If its own vote is not durable yet, it is the sole voter, and its messages wait for the disk. */
function becomeLeader(core: Core, needsRestoredVotes: boolean): void {
  core.beginLeadership();
  core.mayLackCommitted ||= needsRestoredVotes;
  core.termStartIndex = core.log.lastIndex + 1;
  if (needsRestoredVotes) removeLearners(core);
  else appendOwn(core, ENTRY.EMPTY, 0, 0, NO_BYTES);
  core.startRound();
  core.logger.debug({ replica: core.id, term: core.term }, 'became leader of its Raft group');
}

/**
 * Begins a term with a configuration without learners. They had no vote, so they may have applied entries that this
 * leader lacks, even under the indexes and terms of its own. The quorum does not change, so no joint configuration is needed.
 */
function removeLearners(core: Core): void {
  const configuration = { ...core.log.configurations.current, learners: [] };
  core.alignProgress(appendOwn(core, ENTRY.CONFIGURATION, 0, 0, encodeConfiguration(configuration)));
}

/**
 * Returns whether this replica still trusts a leader, and so rejects candidates whatever their term (paper, 6; thesis,
 * 4.2.3). That holds for a leader that hears a quorum, for one minimum election time-out after a start or a message
 * from the leader, and while the group is quiescent, because silence is then expected.
 */
export function standsByLeader(core: Core): boolean {
  return core.isLeader || core.isQuiescent || core.nowMs < core.loyalUntilMs;
}

export function onPreVote(core: Core, message: PreVote): void {
  const { from: to, term, lastIndex, lastTerm } = message;
  const { id: from, log } = core;
  const isFree =
    term > core.term ||
    (term === core.term && (core.vote === to || (core.vote === NOBODY && core.leader === NOBODY)));
  const granted = isFree && !standsByLeader(core) && log.isUpToDate(lastIndex, lastTerm);
  respond(core, { kind: MESSAGE.PRE_VOTE_RESPONSE, from, to, term: granted ? term : core.term, granted });
}

function respond(core: Core, message: PreVoteResponse | VoteResponse): void {
  core.send(message.granted && core.isRestored ? { ...message, isRestored: true } : message, true);
}

export function onPreVoteResponse(core: Core, message: PreVoteResponse): void {
  const { term, granted } = message;
  if (core.role !== ROLE.PRE_CANDIDATE || term !== (granted ? core.term + 1 : core.term)) return;
  countVote(core, message);
}

/**
 * Handles a vote request for the current term. reception.ts has already adopted a newer term or rejected an older one.
 */
export function onVote(core: Core, { from: to, term, lastIndex, lastTerm }: Vote): void {
  const isFree = core.vote === to || (core.vote === NOBODY && core.leader === NOBODY);
  const granted = isFree && core.log.isUpToDate(lastIndex, lastTerm);
  if (granted) {
    core.vote = to;
    core.timerStartMs = core.nowMs;
  }
  respond(core, { kind: MESSAGE.VOTE_RESPONSE, from: core.id, to, term, granted });
}

export function onVoteResponse(core: Core, message: VoteResponse): void {
  if (core.role === ROLE.CANDIDATE) countVote(core, message);
}

function countVote(core: Core, { from, granted, isRestored }: PreVoteResponse | VoteResponse): void {
  if (core.votes.has(from) || !isVoter(core.log.configurations.current, from)) return;
  if (isRestored) core.restoredVotes.add(from);
  else core.votes.set(from, granted);
  concludeIfDecided(core);
}

/** Starts an election at the leader's request. It skips the pre-vote, and voters ignore the current leader. */
export function onTimeoutNow(core: Core, { from }: TimeoutNow): void {
  if (core.isLeader || core.leader !== from || !core.mayCampaign) return;
  core.dropForwardedReads('not-leader');
  startElection(core, true);
}
