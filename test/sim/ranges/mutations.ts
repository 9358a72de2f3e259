import { edit, type Mutation } from '../mutation.js';

/** Mutants of the replicated store and of its proposal queues. */
export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'lane-out-of-order',
    about: 'commands of a proposal queue are applied although earlier ones are not',
    scenario: 'range-parts',
    caught: { scenario: 'range-parts', seed: 1 },
    edits: [
      edit(
        'src/kv/replicated/state',
        'head.isInOrder && !this.sessions.isNext(session, sequence, head.lowest)',
        'head.epoch < 0',
      ),
    ],
  },
  {
    name: 'lane-asks-once',
    about: 'a proposal queue never repeats a proposal, even after a time-out or a change of leader',
    scenario: 'range-crashes',
    caught: { scenario: 'range-crashes', seed: 201, hosts: 3, forMs: 300_000 },
    edits: [
      edit(
        'src/kv/propose/proposal-queue',
        'this.pauseMs = Math.min(this.pauseMs * 2, RETRY_MS_MAX);',
        'return;',
      ),
    ],
  },
  {
    name: 'lane-last-alone',
    about: 'when an entry is applied, a proposal queue does not answer the callers of earlier entries',
    scenario: 'range-crashes',
    caught: { scenario: 'range-chaos', seed: 204, hosts: 4, forMs: 300_000 },
    edits: [edit('src/kv/propose/proposal-queue', 'this.finish(undefined);', 'this.inFlight.shift();')],
  },
  {
    name: 'lane-refuses-one',
    about: 'a batch that has timed out is refused alone, and later batches are still applied',
    scenario: 'range-parts',
    caught: { scenario: 'range-parts', seed: 201, hosts: 3, forMs: 300_000 },
    edits: [
      edit(
        'src/kv/propose/proposal-queue',
        'const kept = batch.isTimedOut ?',
        'const kept = batch.isTimedOut || batch.dueMs > this.clock.monotonicMs() ?',
      ),
    ],
  },
  {
    name: 'lane-drops-all',
    about: 'a refusal also drops the commands that must be applied in any case',
    scenario: 'range-parts',
    caught: { scenario: 'range-parts', seed: 201, hosts: 3, forMs: 300_000 },
    edits: [
      edit('src/kv/propose/proposal-queue', 'if (kept.length === preludes)', 'if (kept.length >= preludes)'),
    ],
  },
  {
    name: 'lane-without-prelude',
    about: 'only the first entry of a proposal queue carries the prelude that its commands depend on',
    scenario: 'housekeeping',
    caught: { scenario: 'housekeeping', seed: 201, hosts: 3, forMs: 300_000 },
    edits: [
      edit(
        'src/kv/propose/proposal-queue',
        'this.callers.length === 0) {',
        'this.lastNumber === 0 && this.callers.length === 0) {',
      ),
    ],
  },
  {
    name: 'lane-never-late',
    about: 'a proposal queue without a majority lets its callers wait for ever',
    scenario: 'range-parts',
    edits: [edit('src/kv/propose/proposal-queue', 'first.dueMs <= nowMs', 'first.dueMs <= 0')],
  },
  {
    name: 'lowest-forgotten',
    about: 'deduplication also forgets the lowest sequence number that is still unanswered',
    scenario: 'range-crashes',
    caught: { scenario: 'range-crashes', seed: 201, hosts: 3, forMs: 300_000 },
    edits: [
      edit(
        'src/kv/replicated/proposal-dedup',
        'raiseFloor(session, lowest - 1);',
        'raiseFloor(session, lowest);',
      ),
    ],
  },
  {
    name: 'answered-is-new',
    about: 'deduplication treats sequence numbers that were answered and forgotten as new',
    scenario: 'range-parts',
    caught: { scenario: 'range-parts', seed: 201, hosts: 3, forMs: 300_000 },
    edits: [edit('src/kv/replicated/proposal-dedup', 'session.floor = floor;', '')],
  },
  {
    name: 'sessions-not-divided',
    about: 'the upper half of a split does not know which proposals were applied',
    scenario: 'range-parts',
    edits: [
      edit('src/kv/replicated/replica-table', 'replica.state!.sessions.merge(parent.sessions, writer);', ''),
    ],
  },
  {
    name: 'sessions-not-merged',
    about: 'a merged range does not know which proposals the absorbed range had applied',
    scenario: 'range-parts',
    edits: [edit('src/kv/replicated/transitions', 'state.sessions.merge(source.sessions, turn.writer);', '')],
  },
  {
    name: 'command-epoch-unchecked',
    about: 'a command is applied even if the epoch of the range has changed',
    scenario: 'housekeeping',
    edits: [
      edit(
        'src/kv/replicated/state',
        'head.epoch !== this.descriptor.epoch && command !== COMMAND.RECOVER',
        'head.epoch < 0',
      ),
    ],
  },
  {
    name: 'split-without-epoch',
    about: 'the lower half of a split keeps its epoch',
    scenario: 'range-parts',
    caught: { scenario: 'range-parts', seed: 201, hosts: 3, forMs: 300_000 },
    edits: [
      edit(
        'src/kv/replicated/transitions',
        'state.change({ epoch: epoch + 1, boundary: {',
        'state.change({ epoch, boundary: {',
      ),
    ],
  },
  {
    name: 'query-epoch-unchecked',
    about: 'a query is answered even if the epoch of the range has changed',
    scenario: 'range-crashes',
    edits: [edit('src/kv/replicated/raft-store', '|| state.descriptor.epoch !== epoch)', '|| epoch < 0)')],
  },
  {
    name: 'merge-without-all',
    about: 'a merge is committed before all replicas have the entries that precede it',
    scenario: 'range-crashes',
    edits: [
      edit(
        'src/kv/replicated/reconfigurer',
        'follower !== id && match < index',
        'follower === 0 && match < index',
      ),
    ],
  },
  {
    name: 'merge-not-fenced',
    about: 'a source range aborts its merge while the target can still commit it',
    scenario: 'range-parts',
    edits: [
      edit(
        'src/kv/replicated/reconfigurer',
        ': targetDescriptor.epoch > targetEpoch || targetDescriptor.membersAt > targetMembersAt;',
        ': targetDescriptor.epoch >= targetEpoch;',
      ),
    ],
  },
  {
    name: 'recovered-in-two-breaths',
    about: 'a forced recovery changes the Raft configuration but not the members in the range descriptor',
    scenario: 'range-recovery',
    edits: [edit('src/kv/replicated/reconfigurer', 'this.propose(replica, recoverCommand(epoch));', '')],
  },
  {
    name: 'recovered-under-old-ids',
    about: 'a recovered range gives new replicas ids that the lost majority may have given out',
    scenario: 'range-recovery',
    edits: [
      edit('src/kv/replicated/transitions', 'nextReplica: descriptor.nextReplica + RECOVERY_STEP,', ''),
    ],
  },
  {
    name: 'recovered-at-old-epoch',
    about: 'a recovered range continues at an epoch that the lost majority may have reached',
    scenario: 'range-recovery',
    edits: [
      edit('src/kv/replicated/transitions', 'epoch: descriptor.epoch + RECOVERY_STEP,', ''),
      edit(
        'src/kv/replicated/reconfigurer',
        'if (descriptor.epoch - this',
        'if (descriptor.members.length === 1 || descriptor.epoch - this',
      ),
    ],
  },
  {
    name: 'lost-not-told',
    about: 'a replica that returns after it was removed is not told of its removal',
    scenario: 'range-recovery',
    caught: { scenario: 'range-recovery', seed: 201, hosts: 3 },
    edits: [
      edit('src/kv/replicated/dispatch', 'if (this.isGone(replica, message.from))', 'if (message.from < 0)'),
      edit('src/kv/replicated/dispatch', ': this.isGone(replica, id))', ': id < 0)'),
    ],
  },
];
