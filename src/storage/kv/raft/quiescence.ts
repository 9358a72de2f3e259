import { NOBODY } from './configuration.js';
import type { Core } from './core.js';
import { MESSAGE, type Message } from './message.js';

/**
 * Lets an idle group go quiescent: it sends nothing and runs no timer until the next event. The leader does this once
 * all replicas have the whole log and have answered a heartbeat sent after the last activity. It notifies the
 * followers, and one that disagrees replies. Answers to later heartbeats are not awaited and do not wake the group.
 * Otherwise, on an overloaded machine where answers take longer than a heartbeat interval, groups would never quiesce
 * and would keep it overloaded.
 *
 * Silence then no longer signals a failure, so the driver reports dead stores (`Raft.unreachable`). The group does not
 * wait for a replica on a dead store, as long as it has a quorum without it. That replica catches up when the driver
 * reports it back (`Raft.reachable`) or when it campaigns. Until then it is not even sent the commit index, because its
 * entry at that index may be from another leader.
 */
export function quiesceIfIdle(core: Core): void {
  const { log, timing } = core;
  if (timing.quiesceAfterMs === 0 || core.nowMs - core.busyMs < timing.quiesceAfterMs) return;
  const { lastIndex } = log;
  const isIdle =
    log.commitIndex === lastIndex &&
    log.durableIndex === lastIndex &&
    log.appliedIndex === lastIndex &&
    core.transferee === NOBODY &&
    core.waitingReads.length + core.confirmingReads.length === 0;
  if (!isIdle) return;
  for (const { match, ackedSentMs, isGone } of core.followers)
    if (!isGone && (match !== lastIndex || ackedSentMs < core.busyMs)) return;
  if (!core.hasQuorumWithoutGone) return;
  const { id: from, term } = core;
  for (const { id: to, match } of core.followers)
    if (match === lastIndex)
      core.send({ kind: MESSAGE.HEARTBEAT, from, to, term, round: 0, commit: lastIndex, quiesce: true });
  core.isQuiescent = true;
}

/**
 * Returns whether a quiescent replica can stay so despite this message. A response with round 0 is a follower's
 * objection.
 */
export function isNoNews(core: Core, message: Message): boolean {
  if (message.kind === MESSAGE.HEARTBEAT) return message.quiesce;
  if (message.kind !== MESSAGE.HEARTBEAT_RESPONSE) return false;
  return core.isLeader && message.term === core.term && message.round > 0;
}

/** Ends quiescence, and restarts the timers so that the quiet period does not count as a failure. */
export function wake(core: Core): void {
  core.isQuiescent = false;
  core.busyMs = core.nowMs;
  core.timerStartMs = core.nowMs;
  if (!core.isLeader) return;
  for (const follower of core.followers) follower.heardMs = core.nowMs;
  core.roundStartMs = Number.NEGATIVE_INFINITY;
}

/**
 * Extends the time-outs after this thread has stalled for `ms`, because messages may be unread. Leases are not
 * extended.
 */
export function excuse(core: Core, ms: number): void {
  core.timerStartMs = Math.min(core.nowMs, core.timerStartMs + ms);
  for (const follower of core.followers) follower.heardMs = Math.min(core.nowMs, follower.heardMs + ms);
}
