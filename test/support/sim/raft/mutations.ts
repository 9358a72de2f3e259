import { edit, type Mutation } from '../mutation.js';

/** Mutants of Raft. */
export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'votes-twice',
    about: 'a replica votes for every candidate, even if it has voted in the term',
    scenario: 'elections',
    edits: [
      edit(
        'src/storage/kv/raft/election',
        'core.vote === to || (core.vote === NOBODY && core.leader === NOBODY);',
        'to !== NOBODY;',
      ),
    ],
  },
  {
    name: 'vote-forgotten',
    about: 'a replica persists its term but not its vote',
    scenario: 'crashes',
    edits: [
      edit('src/storage/kv/raft/raft', 'return { term, vote, commit', 'return { term, vote: NOBODY, commit'),
    ],
  },
  {
    name: 'vote-before-durable',
    about: 'a replica sends its vote before the vote is on disk',
    scenario: 'crashes',
    edits: [
      edit(
        'src/storage/kv/raft/core',
        '(mustBeDurable || !isKnown ?',
        '((mustBeDurable || !isKnown) && message.kind !== MESSAGE.VOTE_RESPONSE ?',
      ),
    ],
  },
  {
    name: 'answer-before-durable',
    about: 'a follower acknowledges entries before they are on disk',
    scenario: 'crashes',
    edits: [
      edit(
        'src/storage/kv/raft/core',
        '(mustBeDurable || !isKnown ?',
        '((mustBeDurable || !isKnown) && message.kind !== MESSAGE.APPEND_RESPONSE ?',
      ),
    ],
  },
  {
    name: 'leader-counts-itself',
    about: 'the leader counts its own entries before they are on its disk',
    scenario: 'crashes',
    edits: [
      edit(
        'src/storage/kv/raft/core',
        'id === this.id ? this.log.durableIndex',
        'id === this.id ? this.log.lastIndex',
      ),
    ],
  },
  {
    name: 'old-log-elected',
    about: 'a replica votes for candidates whose log lacks entries',
    scenario: 'elections',
    edits: [edit('src/storage/kv/raft/log', 'return lastTerm > this.lastTerm ||', 'return lastTerm >= 0 ||')],
  },
  {
    name: 'conflicts-kept',
    about: 'a follower keeps its own entries where they conflict with those of the leader',
    scenario: 'crashes',
    edits: [edit('src/storage/kv/raft/log', 'this.term(entry.index) === entry.term', 'entry.index > 0')],
  },
  {
    name: 'previous-unchecked',
    about: 'a follower appends entries without checking the term of the previous entry',
    scenario: 'crashes',
    edits: [
      edit(
        'src/storage/kv/raft/log',
        'this.term(previousIndex) !== previousTerm',
        'previousIndex > this.lastIndex',
      ),
    ],
  },
  {
    name: 'lease-unchecked',
    about: 'the leader answers lease reads without a valid lease',
    scenario: 'partitions',
    edits: [edit('src/storage/kv/raft/reads', 'lease && core.nowMs < leaseUntilMs(core)', 'lease')],
  },
  {
    name: 'read-unconfirmed',
    about: 'the leader answers reads before a quorum has confirmed the round',
    scenario: 'partitions',
    edits: [
      edit(
        'src/storage/kv/raft/reads',
        'const confirmed = core.quorumRound();',
        'const confirmed = core.round;',
      ),
    ],
  },
  {
    name: 'joint-union',
    about: 'in a joint configuration, a majority of the union of both sets commits',
    scenario: 'membership',
    edits: [
      edit(
        'src/storage/kv/raft/quorum',
        'const incoming = majorityReached(configuration.voters, reached);',
        'const incoming = majorityReached([...new Set([...configuration.voters, ...configuration.outgoing])], reached);',
      ),
      edit(
        'src/storage/kv/raft/quorum',
        'if (configuration.outgoing.length === 0)',
        'if (configuration.outgoing.length >= 0)',
      ),
    ],
  },
  {
    name: 'state-goes-back',
    about: 'a follower installs a snapshot that is older than its own state',
    scenario: 'snapshots',
    edits: [
      edit('src/storage/kv/raft/raft', 'core.isLeader || meta.index <= log.commitIndex', 'core.isLeader'),
      edit('src/storage/kv/raft/raft', 'log.term(meta.index) === meta.term', 'meta.index < 0'),
      edit('src/storage/kv/raft/log', "assert(index > this.commitIndex, 'a snapshot goes forward');", ''),
    ],
  },
  {
    name: 'applied-twice',
    about: 'a restarted replica applies entries again that it had applied before',
    scenario: 'crashes',
    edits: [
      edit(
        'src/storage/kv/raft/log',
        'this.appliedIndex = this.applyingIndex = applied;',
        'this.appliedIndex = this.applyingIndex = snapshot.index;',
      ),
    ],
  },
];
