import { edit, type Mutation } from '../mutation.js';

/** Mutants of the replicated store and of its proposal queues. */
export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'queue-out-of-order',
    about: 'commands of a proposal queue are applied although earlier ones are not',
    scenario: 'range-parts',
    edits: [
      edit(
        'src/storage/kv/replicated/state',
        'head.isInOrder && !this.sessions.isNext(session, sequence, head.lowest)',
        'head.epoch < 0',
      ),
    ],
  },
  {
    name: 'queue-proposes-once',
    about: 'a proposal queue never repeats a proposal, even after a time-out or a change of leader',
    scenario: 'range-crashes',
    edits: [edit('src/storage/kv/propose/proposal-queue', 'this.retries++;', 'return;')],
  },
  {
    name: 'queue-refuses-one',
    about: 'a batch that has timed out is refused alone, and later batches are still applied',
    scenario: 'range-parts',
    edits: [
      edit(
        'src/storage/kv/propose/proposal-queue',
        'const rest = batch.isTimedOut ?',
        'const rest = batch.isTimedOut || batch.dueMs > this.clock.monotonicMs() ?',
      ),
    ],
  },
  {
    name: 'lowest-forgotten',
    about: 'deduplication also forgets the lowest sequence number that is still unanswered',
    scenario: 'range-crashes',
    edits: [
      edit(
        'src/storage/kv/replicated/proposal-dedup',
        'raiseFloor(session, lowest - 1);',
        'raiseFloor(session, lowest);',
      ),
    ],
  },
  {
    name: 'split-without-epoch',
    about: 'the lower half of a split keeps its epoch',
    scenario: 'range-parts',
    edits: [
      edit(
        'src/storage/kv/replicated/transitions',
        'state.change({ epoch: epoch + 1, boundary: {',
        'state.change({ epoch, boundary: {',
      ),
    ],
  },
  {
    name: 'restored-votes',
    about: 'the vote of a restored replica counts like any other',
    scenario: 'range-disks',
    edits: [
      edit(
        'src/storage/kv/raft/election',
        'if (isRestored) core.restoredVotes',
        'if (false) core.restoredVotes',
      ),
    ],
  },
  {
    name: 'match-never-lowered',
    about: 'a leader does not send a follower the entries that it has lost',
    scenario: 'range-disks',
    edits: [edit('src/storage/kv/raft/progress', 'this.match = this.sentCommit = 0;', '')],
  },
];
