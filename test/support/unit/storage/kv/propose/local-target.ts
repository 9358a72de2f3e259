import type { ProposalTarget } from '../../../../../../src/storage/kv/propose/proposal-queue.js';
import { NOBODY } from '../../../../../../src/storage/kv/raft/configuration.js';
import type { RaftStore } from '../../../../../../src/storage/kv/replicated/raft-store.js';
import type { Replica } from '../../../../../../src/storage/kv/replicated/replica.js';

/** Proposes a queue's entries to a local replica, at whatever epoch it has. */
export function localTarget(store: RaftStore, find: () => Replica | undefined): ProposalTarget {
  return {
    gathers: false,
    isCurrent: true,
    get route() {
      const replica = find();
      if (replica?.state === undefined || replica.raft.leader === NOBODY) return '';
      return `${replica.raft.leader} ${replica.raft.term}`;
    },
    memory: store.memory,
    send({ session, sequence, lowest, commands, data }) {
      const replica = find()!;
      replica.proposeInOrder(session, sequence, lowest, replica.descriptor!.epoch, commands, data);
      store.touch(replica);
    },
    probe() {},
  };
}
