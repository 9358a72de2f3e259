import type { Core } from './core.js';
import { entryBytes } from './log.js';
import {
  type Append,
  type AppendResponse,
  type Heartbeat,
  type HeartbeatResponse,
  MESSAGE,
} from './message.js';
import { FEED, type Progress } from './progress.js';
import type { Entry, EntryKind } from './ready.js';
import { checkCommit } from './restore.js';

/** Appends an entry on the leader and returns its index. The entry is sent with the next `Ready`. */
export function appendOwn(
  core: Core,
  kind: EntryKind,
  session: number,
  sequence: number,
  data: Uint8Array,
): number {
  const index = core.log.lastIndex + 1;
  const entry: Entry = { term: core.term, index, kind, session, sequence, data };
  core.log.append(entry);
  core.uncommittedBytes += entryBytes(entry);
  return index;
}

/** Returns whether the limits on uncommitted entries are reached. A single entry may exceed the byte limit. */
export function isOverloaded(core: Core, bytes: number): boolean {
  const { log, limits, termStartIndex } = core;
  const count = log.lastIndex - Math.max(log.commitIndex, termStartIndex - 1);
  if (count === 0) return false;
  return count >= limits.uncommittedCountMax || core.uncommittedBytes + bytes > limits.uncommittedBytesMax;
}

/**
 * Advances the commit index to what a quorum has stored, and returns true if it moved. Only an entry of the leader's
 * own term is committed by counting, and it commits all earlier ones (paper, 5.4.2).
 */
export function commitByQuorum(core: Core): boolean {
  const { log } = core;
  const index = core.quorumMatch();
  if (index <= log.commitIndex || index < core.termStartIndex) return false;
  const counted = Math.max(log.commitIndex + 1, core.termStartIndex);
  core.uncommittedBytes = Math.max(0, core.uncommittedBytes - log.bytesBetween(counted, index));
  log.commitIndex = index;
  return true;
}

/** Sends each follower its missing entries, as far as its window and `burstBytesMax` allow. */
export function replicate(core: Core): void {
  for (const follower of core.followers) {
    let left = core.limits.burstBytesMax;
    while (left > 0 && follower.next <= core.log.lastIndex && !follower.isPaused(core.limits)) {
      const bytes = sendAppend(core, follower);
      if (bytes === 0) break;
      left -= bytes;
      follower.mustPoke = false;
    }
    if (follower.mustPoke && follower.feed !== FEED.SNAPSHOT) poke(core, follower);
    sendCommit(core, follower);
  }
}

/** Sends one append and returns its size. If the entries were compacted, it requests a snapshot and returns 0. */
function sendAppend(core: Core, follower: Progress): number {
  const { log, limits, id: from, term } = core;
  const previousIndex = follower.next - 1;
  const previousTerm = log.term(previousIndex);
  if (previousTerm === undefined) {
    wantSnapshot(core, follower);
    return 0;
  }
  const entries = log.entries(follower.next, log.lastIndex, limits.appendBytesMax);
  let bytes = 0;
  for (const entry of entries) bytes += entryBytes(entry);
  const lastIndex = previousIndex + entries.length;
  const commit = Math.min(log.commitIndex, lastIndex);
  const { id: to } = follower;
  core.send({ kind: MESSAGE.APPEND, from, to, term, previousIndex, previousTerm, commit, entries });
  follower.sentCommit = Math.max(follower.sentCommit, commit);
  follower.sent(lastIndex, bytes, core.nowMs);
  return bytes;
}

/** Requests a snapshot for a follower whose next entry is no longer in the log. */
function wantSnapshot(core: Core, follower: Progress): void {
  follower.awaitSnapshot();
  core.snapshotsWanted.push(follower.id);
}

/** Sends an empty append, whose response shows whether the earlier appends have arrived. */
function poke(core: Core, follower: Progress): void {
  const { log, id: from, term } = core;
  const previousIndex = follower.next - 1;
  const previousTerm = log.term(previousIndex);
  follower.mustPoke = false;
  if (previousTerm === undefined) {
    wantSnapshot(core, follower);
    return;
  }
  follower.isProbing = true;
  follower.requestedMs = core.nowMs;
  const commit = Math.min(log.commitIndex, previousIndex);
  const { id: to } = follower;
  core.send({
    kind: MESSAGE.APPEND,
    from,
    to,
    term,
    previousIndex,
    previousTerm,
    commit,
    entries: NO_ENTRIES,
  });
}

/** Sends a new commit index in a heartbeat if no append is in flight to carry it. */
function sendCommit(core: Core, follower: Progress): void {
  const commit = Math.min(core.log.commitIndex, follower.match);
  if (commit <= follower.sentCommit || follower.windowMessages > 0) return;
  const { id: from, term } = core;
  follower.sentCommit = commit;
  core.send({ kind: MESSAGE.HEARTBEAT, from, to: follower.id, term, round: 0, commit, quiesce: false });
}

export function onAppend(core: Core, message: Append): void {
  const { log } = core;
  const { from, previousIndex, previousTerm, entries } = message;
  if (core.needsSnapshot) return askForSnapshot(core, message);
  if (previousIndex < log.commitIndex) {
    // The append is late, or the leader does not know yet how far this log is committed.
    core.confirm(from, log.commitIndex);
    return;
  }
  if (log.accept(previousIndex, previousTerm, entries)) {
    const match = previousIndex + entries.length;
    learnCommit(core, Math.min(message.commit, match));
    core.confirm(from, match);
    return;
  }
  reject(core, message, log.lastNotAbove(previousIndex, previousTerm));
}

/** Answers as if the log were empty, so that a leader sends a snapshot even if it has all missing entries. */
function askForSnapshot(core: Core, message: Append): void {
  const { id: from, term } = core;
  core.send({ kind: MESSAGE.LOG_END, from, to: message.from, term, lastIndex: 0, lastTerm: 0 });
  reject(core, message, 0);
}

function reject(core: Core, { from, previousIndex }: Append, hintIndex: number): void {
  const hintTerm = core.log.term(hintIndex) ?? 0;
  const { id, term } = core;
  core.send(
    {
      kind: MESSAGE.APPEND_RESPONSE,
      from: id,
      to: from,
      term,
      match: 0,
      rejected: previousIndex,
      hintIndex,
      hintTerm,
    },
    true,
  );
}

function learnCommit(core: Core, commit: number): void {
  const { log } = core;
  if (commit > log.commitIndex && commit <= log.lastIndex) log.commitIndex = commit;
}

export function onAppendResponse(core: Core, message: AppendResponse): void {
  const follower = core.progress.get(message.from);
  if (!core.isLeader || !follower) return;
  const { log } = core;
  follower.heard(core.nowMs);
  if (message.rejected > 0) {
    const { rejected, hintIndex, hintTerm } = message;
    if (rejected > log.lastIndex) return;
    follower.rejected(rejected, log.lastNotAbove(Math.min(hintIndex, rejected - 1), hintTerm));
    return;
  }
  if (message.match > log.lastIndex) return;
  const isNews = follower.matched(message.match);
  if (isNews) core.busyMs = core.nowMs;
  if (follower.feed === FEED.PROBE && message.match >= follower.match) follower.replicate();
  else if (follower.feed === FEED.SNAPSHOT && isNews && log.term(follower.match) !== undefined)
    follower.replicate();
}

export function onHeartbeat(core: Core, { from, round, commit, quiesce }: Heartbeat): void {
  const { log, id, term } = core;
  if (checkCommit(core, commit)) learnCommit(core, commit);
  if (quiesce && commit === log.lastIndex && commit === log.commitIndex) {
    core.isQuiescent = true;
    return;
  }
  if (round === 0 && !quiesce) return;
  core.send({ kind: MESSAGE.HEARTBEAT_RESPONSE, from: id, to: from, term, round });
}

export function onHeartbeatResponse(core: Core, { from, round }: HeartbeatResponse): void {
  const follower = core.progress.get(from);
  if (!core.isLeader || !follower) return;
  follower.heard(core.nowMs);
  if (round > core.round) return;
  if (round > follower.ackedRound) {
    follower.ackedRound = round;
    follower.ackedSentMs = Math.max(follower.ackedSentMs, core.roundSentMs(round));
  }
  // Heartbeat answers overtake append answers that wait for the disk, so a recent append is not assumed lost.
  if (follower.match >= core.log.lastIndex || core.nowMs - follower.requestedMs < core.timing.heartbeatMs)
    return;
  follower.hurry();
}

const NO_ENTRIES: readonly Entry[] = [];
