import { NOBODY, type ReplicaId } from './configuration.js';
import type { Core } from './core.js';
import { MESSAGE } from './message.js';

/**
 * Transfers leadership to a voter (thesis, 3.10). The leader stops accepting proposals, waits until the target has the
 * whole log, and tells it to campaign. The transfer is aborted after the maximum election time-out, or by another
 * transfer.
 */
export function beginTransfer(core: Core, to: ReplicaId): void {
  if (!core.isLeader) {
    core.refuse('transfer', 0, to, 'not-leader');
    return;
  }
  if (to === core.id || !core.log.configurations.current.voters.includes(to)) {
    core.refuse('transfer', 0, to, 'not-voter');
    return;
  }
  if (core.transferee === to) return;
  abortTransfer(core);
  core.transferee = to;
  const target = core.progress.get(to)!;
  if (target.match < core.log.lastIndex) target.hurry();
  core.transferEndMs = core.nowMs + core.timing.electionTimeoutMaxMs;
}

export function abortTransfer(core: Core): void {
  if (core.transferee === NOBODY) return;
  core.refuse('transfer', 0, core.transferee, 'aborted');
  core.transferee = NOBODY;
  core.hasSentTimeoutNow = false;
}

/**
 * Tells the target to campaign once it has the whole log. Voters then support it although they hear this leader, which
 * voids the lease. The message may arrive even after the transfer was aborted, so the lease returns only in a new term.
 */
export function pursueTransfer(core: Core): void {
  const { transferee: to, id: from, term } = core;
  if (to === NOBODY || core.hasSentTimeoutNow) return;
  const target = core.progress.get(to);
  if (target === undefined) abortTransfer(core);
  else if (target.match === core.log.lastIndex) {
    core.isLeaseGivenUp = true;
    core.hasSentTimeoutNow = true;
    core.send({ kind: MESSAGE.TIMEOUT_NOW, from, to, term });
  }
}
