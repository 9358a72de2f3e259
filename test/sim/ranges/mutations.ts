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
    about:
      'a proposal queue does not answer the callers of an entry whose outcome has overtaken an earlier one',
    scenario: 'range-crashes',
    edits: [
      edit(
        'src/kv/propose/proposal-queue',
        'this.finish(inFlight[0].output && this.output.over(inFlight[0].output));',
        'inFlight.shift();',
      ),
    ],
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
    caught: { scenario: 'range-recovery', seed: 1 },
    edits: [
      edit('src/kv/replicated/dispatch', 'if (this.isGone(replica, message.from))', 'if (message.from < 0)'),
      edit('src/kv/replicated/dispatch', ': this.isGone(replica, id))', ': id < 0)'),
    ],
  },
  {
    name: 'restore-unnoticed',
    about: 'a store ignores the checkpoints that its peers know and its disk lacks',
    scenario: 'range-disks',
    edits: [edit('src/kv/replicated/run-history', 'return lost.length > 0;', 'return false;')],
  },
  {
    name: 'restored-votes',
    about: 'the vote of a restored replica counts like any other',
    scenario: 'range-disks',
    caught: { scenario: 'range-disks', seed: 2, hosts: 3, forMs: 240_000 },
    edits: [
      edit('src/kv/raft/election', 'if (isRestored) core.restoredVotes', 'if (false) core.restoredVotes'),
    ],
  },
  {
    name: 'restored-campaigns',
    about: 'a restored replica campaigns',
    scenario: 'range-disks',
    edits: [edit('src/kv/raft/core', 'this.isVoter && !this.isRestored', 'this.isVoter')],
  },
  {
    name: 'restored-never-count',
    about: 'the votes of restored replicas do not count even in a unanimous election',
    scenario: 'range-disks',
    edits: [edit('src/kv/raft/election', ' || restoredVotes.has(id)', '')],
  },
  {
    name: 'restore-forgotten',
    about: 'a restart ends the restored state of a replica',
    scenario: 'range-disks',
    edits: [edit('src/kv/replicated/replica-table', 'if (host.restoredRanges.has(rangeId))', 'if (false)')],
  },
  {
    name: 'match-never-lowered',
    about: 'a leader does not send a follower the entries that it has lost',
    scenario: 'range-disks',
    caught: { scenario: 'range-disks', seed: 1, hosts: 3, forMs: 240_000 },
    edits: [edit('src/kv/raft/progress', 'this.match = this.sentCommit = 0;', '')],
  },
  {
    name: 'commit-unchecked',
    about: "a follower commits its own entries up to a heartbeat's index without knowing that they match",
    scenario: 'range-disks',
    edits: [edit('src/kv/raft/restore', ' && lastTerm === term', '')],
  },
  {
    name: 'restored-child-votes',
    about: 'a range that a restored replica splits off again is not restored',
    scenario: 'range-disks',
    edits: [
      edit(
        'src/kv/replicated/replica-table',
        'if (parentReplica?.raft.isRestored || empty?.raft.isRestored)',
        'if (false)',
      ),
    ],
  },
  {
    name: 'restored-merges',
    about: 'a restored store repeats a merge although its source has lost entries',
    scenario: 'range-disks',
    edits: [edit('src/kv/replicated/replica-table', 'replica?.hasLost(preparedAt) === true', 'false')],
  },
  {
    name: 'fork-kept',
    about: 'a restored sole voter keeps its replica although the range has a leader elsewhere',
    scenario: 'range-disks',
    edits: [edit('src/kv/replicated/replica', 'this.wasRestoredAlone = this.raft.isSoleVoter;', '')],
  },
  {
    name: 'predecessor-kept',
    about: 'a voter whose node has returned with an empty disk is not replaced at once',
    scenario: 'range-disks',
    edits: [edit('src/kv/balance/replica-count', ' || successorOf(view, status) !== undefined', '')],
  },
  {
    name: 'ready-without-vote',
    about: 'a store that has started is ready before it has its votes',
    scenario: 'range-disks',
    edits: [edit('src/kv/balance/arrival', 'sum.votes++;', 'continue;')],
  },
  {
    name: 'spare-store-leaves',
    about: 'a store is drained although draining voters need it for their votes',
    scenario: 'range-disks',
    edits: [edit('src/kv/balance/departure', 'areMoved && isAwaited(view, replica, leaving)', 'false')],
  },
  {
    name: 'drained-before-handover',
    about: 'a store counts as drained while its successor has no vote yet',
    scenario: 'range-disks',
    edits: [edit('src/kv/balance/departure', 'votes === 0 && isChangeUnderWay(view, replica)', 'false')],
  },
  {
    name: 'drains-overlap',
    about: 'a node decides on a drain while another one does',
    scenario: 'range-disks',
    edits: [edit('src/admin/drain-decision', 'this.isDeciding && rivals.length === 0', 'true')],
  },
];
