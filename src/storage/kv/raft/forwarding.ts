import { NOBODY } from './configuration.js';
import type { Core } from './core.js';
import { MESSAGE, type Propose, type Refuse } from './message.js';
import { ENTRY, type RefusalReason } from './ready.js';
import { appendOwn, isOverloaded } from './replication.js';
import { ENTRY_OVERHEAD_BYTES } from './settings.js';

/** Returns the reason why the leader cannot accept a proposal now, or undefined if it can. */
function reasonAgainst(core: Core, bytes: number): RefusalReason | undefined {
  if (core.transferee !== NOBODY) return 'transferring';
  return isOverloaded(core, bytes) ? 'overloaded' : undefined;
}

/**
 * Handles a local proposal. It returns the entry's index on a leader, and 0 if the proposal was refused or forwarded.
 */
export function propose(core: Core, session: number, sequence: number, data: Uint8Array): number {
  const bytes = data.length + ENTRY_OVERHEAD_BYTES;
  if (!core.isLeader) {
    if (core.leader === NOBODY) core.refuse('proposal', session, sequence, 'not-leader');
    else if (!isForwardFull(core, bytes)) {
      core.forwards.push({ session, sequence, data });
      core.forwardBytes += bytes;
    } else core.refuse('proposal', session, sequence, 'overloaded');
    return 0;
  }
  const reason = reasonAgainst(core, bytes);
  if (reason !== undefined) {
    core.refuse('proposal', session, sequence, reason);
    return 0;
  }
  core.busyMs = core.nowMs;
  return appendOwn(core, ENTRY.COMMAND, session, sequence, data);
}

function isForwardFull({ forwards, forwardBytes, limits }: Core, bytes: number): boolean {
  if (forwards.length === 0) return false;
  return forwards.length >= limits.uncommittedCountMax || forwardBytes + bytes > limits.uncommittedBytesMax;
}

/** Forwards this turn's proposals to the current leader, in messages that are no larger than appends. */
export function forward(core: Core): void {
  const { forwards: proposals, id: from, leader: to, term } = core;
  if (proposals.length === 0) return;
  core.forwards = [];
  core.forwardBytes = 0;
  if (to !== NOBODY && to !== from) {
    for (let start = 0, end = 0; start < proposals.length; start = end) {
      let bytes = proposals[end++]!.data.length;
      while (end < proposals.length && (bytes += proposals[end]!.data.length) <= core.limits.appendBytesMax)
        end++;
      core.send({ kind: MESSAGE.PROPOSE, from, to, term, proposals: proposals.slice(start, end) });
    }
    return;
  }
  for (const { session, sequence, data } of proposals) propose(core, session, sequence, data);
}

/**
 * Handles forwarded proposals. They are never forwarded again, because two replicas may each take the other for leader.
 */
export function onPropose(core: Core, { from, proposals }: Propose): void {
  for (const { session, sequence, data } of proposals) {
    const reason = core.isLeader ? reasonAgainst(core, data.length + ENTRY_OVERHEAD_BYTES) : 'not-leader';
    if (reason !== undefined) core.sendRefusal(from, 'proposal', session, sequence, reason);
    else appendOwn(core, ENTRY.COMMAND, session, sequence, data);
  }
  core.busyMs = core.nowMs;
}

export function onRefuse(core: Core, { what, session, sequence, reason, leader }: Refuse): void {
  if (what === 'proposal') {
    core.refusals.push({ what, session, sequence, reason, leader, isCertain: false });
    return;
  }
  const read = core.forwardedReads.get(sequence);
  if (read === undefined) return;
  core.forwardedReads.delete(sequence);
  core.refusals.push({ what, session, sequence: read.context, reason, leader, isCertain: true });
}
