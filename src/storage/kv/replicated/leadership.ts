import type { Replica } from './replica.js';

/**
 * Transfers leadership to the member on `store`. It returns false if there is none or this replica is not the leader.
 */
export function transferTo({ descriptor, isLeader, raft }: Replica, store: number): boolean {
  const member = descriptor?.members.find(other => other.store === store);
  if (member === undefined || !isLeader) return false;
  raft.transfer(member.replica);
  return true;
}

/**
 * Calls `Raft.recoverAsSoleVoterAndLoseWhatOnlyOthersHave`. It also returns true if the replica already leads alone.
 */
export function recoverAlone({ state, isLeader, raft }: Replica): boolean {
  if (state === undefined) return false;
  const { voters, outgoing } = raft.configuration;
  if (isLeader && voters.length === 1 && outgoing.length === 0) return true;
  return raft.recoverAsSoleVoterAndLoseWhatOnlyOthersHave();
}
