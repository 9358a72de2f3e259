import { assert } from '../../../common/base/assert.js';
import { isJoint, isVoter, jointBetween, leftJoint, NOBODY, type ReplicaId } from './configuration.js';
import { encodeConfiguration } from './configuration-codec.js';
import type { Core } from './core.js';
import { MESSAGE } from './message.js';
import { ENTRY } from './ready.js';
import { appendOwn } from './replication.js';

export interface WantedMembers {
  readonly voters: readonly ReplicaId[];
  readonly learners: readonly ReplicaId[];
}

/**
 * Starts a membership change with a joint configuration, which the leader later leaves by itself (thesis, 4.3). It is
 * refused while the last configuration is joint or uncommitted. It returns the entry's index, or 0 if it was refused.
 */
export function proposeChange(core: Core, wanted: WantedMembers, session: number, sequence: number): number {
  assert(wanted.voters.length > 0, 'a group keeps at least one voter');
  assert(![...wanted.voters, ...wanted.learners].includes(NOBODY), 'no member has the id 0');
  const { configurations, commitIndex } = core.log;
  const reason = !core.isLeader
    ? 'not-leader'
    : core.transferee !== NOBODY
      ? 'transferring'
      : isJoint(configurations.current) ||
          configurations.currentIndex > commitIndex ||
          !core.hasCommittedInTerm
        ? 'changing'
        : undefined;
  if (reason !== undefined) {
    core.refuse('change', session, sequence, reason);
    return 0;
  }
  const data = encodeConfiguration(jointBetween(configurations.current, wanted));
  const index = appendOwn(core, ENTRY.CONFIGURATION, session, sequence, data);
  core.alignProgress(index);
  return index;
}

/**
 * Acts on a committed configuration. The leader leaves a joint one, even if another leader began it, and steps down if
 * it is not a voter of the final one.
 */
export function followConfiguration(core: Core): void {
  const { configurations, commitIndex } = core.log;
  const { current, currentIndex } = configurations;
  if (currentIndex > commitIndex || !core.hasCommittedInTerm) return;
  if (isJoint(current)) {
    core.alignProgress(appendOwn(core, ENTRY.CONFIGURATION, 0, 0, encodeConfiguration(leftJoint(current))));
  } else if (!isVoter(current, core.id)) makeWay(core);
}

/** Announces the commit index, and hands leadership to the voter with the longest matching log. */
function makeWay(core: Core): void {
  const { voters } = core.log.configurations.current;
  core.startRound();
  let best = NOBODY;
  let bestMatch = -1;
  for (const id of voters) {
    const { match } = core.progress.get(id)!;
    if (match > bestMatch) {
      best = id;
      bestMatch = match;
    }
  }
  core.send({ kind: MESSAGE.TIMEOUT_NOW, from: core.id, to: best, term: core.term });
  core.becomeFollower(core.term, NOBODY);
}
