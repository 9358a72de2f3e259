import { NOBODY } from './configuration.js';
import { type Core, ROLE } from './core.js';
import { type LogEnd, MESSAGE } from './message.js';
import { wake } from './quiescence.js';

/**
 * Marks a replica as restored: its storage was put back to an older copy, so it has lost entries that it acknowledged
 * and votes that it cast. Raft assumes that this never happens, and such a replica could help to elect a leader that
 * lacks committed entries. Until its driver reports that it has caught up, these rules hold:
 * - It does not campaign.
 * - Its vote counts only in a unanimous election (election.ts). The winner then has the longest log that is left, so a
 *   group with several restored voters can continue. It may lack committed entries then, so it removes the learners and
 *   tells its driver. A group whose voters are all restored needs a forced recovery.
 * - It tells the leader where its log ends, so that the leader sends the lost entries again.
 */
export function markRestored(core: Core): void {
  if (core.isRestored) return;
  core.isRestored = true;
  if (core.isQuiescent) wake(core);
  if (core.role !== ROLE.FOLLOWER) core.becomeFollower(core.term, NOBODY);
}

/**
 * Returns whether a heartbeat's commit index refers to entries of this log. The leader caps that index at what this
 * replica has acknowledged, so an index beyond the log proves a restore. An older copy may also hold entries that were
 * replaced later, so the log must be known to match the leader's.
 */
export function checkCommit(core: Core, commit: number): boolean {
  const { log, id: from, leader: to, term } = core;
  const { lastIndex, lastTerm } = log;
  if (commit > lastIndex) markRestored(core);
  const isKnown = commit <= Math.max(log.commitIndex, core.confirmedIndex);
  const isHere = isKnown || (commit <= lastIndex && lastTerm === term);
  if (!isHere || core.isRestored) core.send({ kind: MESSAGE.LOG_END, from, to, term, lastIndex, lastTerm });
  return isHere;
}

/**
 * Probes a follower again if it lacks entries that it has acknowledged. A late message causes a needless probe, which
 * is harmless.
 */
export function onLogEnd(core: Core, { from, lastIndex, lastTerm }: LogEnd): void {
  const follower = core.progress.get(from);
  if (!core.isLeader || follower === undefined) return;
  const { match } = follower;
  if (match > lastIndex || (match >= core.termStartIndex && lastTerm < core.term)) follower.forgetMatch();
}
