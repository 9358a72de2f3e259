import { edit, type Mutation } from '../mutation.js';

/** Mutants of Raft, and of the model of a store around it. */
export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'votes-twice',
    about: 'a replica votes for every candidate, even if it has voted in the term',
    scenario: 'elections',
    caught: { scenario: 'elections', seed: 1 },
    edits: [
      edit(
        'src/kv/raft/election',
        'core.vote === to || (core.vote === NOBODY && core.leader === NOBODY);',
        'to !== NOBODY;',
      ),
    ],
  },
  {
    name: 'vote-forgotten',
    about: 'a replica persists its term but not its vote',
    scenario: 'crashes',
    caught: { scenario: 'crashes', seed: 1 },
    edits: [edit('src/kv/raft/raft', 'return { term, vote, commit', 'return { term, vote: NOBODY, commit')],
  },
  {
    name: 'vote-before-durable',
    about: 'a replica sends its vote before the vote is on disk',
    scenario: 'crashes',
    caught: { scenario: 'crashes', seed: 1 },
    edits: [
      edit(
        'src/kv/raft/core',
        '(mustBeDurable || !isKnown ?',
        '((mustBeDurable || !isKnown) && message.kind !== MESSAGE.VOTE_ANSWER ?',
      ),
    ],
  },
  {
    name: 'answer-before-durable',
    about: 'a follower acknowledges entries before they are on disk',
    scenario: 'crashes',
    caught: { scenario: 'crashes', seed: 1 },
    edits: [
      edit(
        'src/kv/raft/core',
        '(mustBeDurable || !isKnown ?',
        '((mustBeDurable || !isKnown) && message.kind !== MESSAGE.APPEND_ANSWER ?',
      ),
    ],
  },
  {
    name: 'leader-counts-itself',
    about: 'the leader counts its own entries before they are on its disk',
    scenario: 'crashes',
    caught: { scenario: 'crashes', seed: 1 },
    edits: [
      edit(
        'src/kv/raft/core',
        'id === this.id ? this.log.durableIndex',
        'id === this.id ? this.log.lastIndex',
      ),
    ],
  },
  {
    name: 'old-log-elected',
    about: 'a replica votes for candidates whose log lacks entries',
    scenario: 'elections',
    caught: { scenario: 'elections', seed: 1 },
    edits: [edit('src/kv/raft/log', 'return lastTerm > this.lastTerm ||', 'return lastTerm >= 0 ||')],
  },
  {
    name: 'old-term-counted',
    about: 'the leader commits entries of earlier terms by counting replicas (Raft paper, figure 8)',
    scenario: 'crashes',
    edits: [edit('src/kv/raft/replication', ' || index < core.termStartIndex)', ')')],
  },
  {
    name: 'pre-vote-suffices',
    about: 'a candidate becomes leader as soon as it wins the pre-vote',
    scenario: 'elections',
    caught: { scenario: 'elections', seed: 1 },
    edits: [
      edit(
        'src/kv/raft/election',
        'startElection(core, false)',
        '(core.setTerm(core.term + 1, core.id), becomeLeader(core))',
      ),
    ],
  },
  {
    name: 'pre-votes-kept',
    about: 'a candidate counts pre-votes as votes',
    scenario: 'elections',
    caught: { scenario: 'elections', seed: 1 },
    edits: [edit('src/kv/raft/election', 'votes.clear();', '')],
  },
  {
    name: 'old-messages-taken',
    about: 'a replica acts on messages of earlier terms',
    scenario: 'elections',
    edits: [edit('src/kv/raft/reception', 'return answerOld(core, message)', 'return true')],
  },
  {
    name: 'matching-entries-cut',
    about: 'a duplicate append truncates the entries that followed it',
    scenario: 'elections',
    caught: { scenario: 'chaos', seed: 8 },
    edits: [edit('src/kv/raft/log', 'this.term(entry.index) === entry.term', 'entry.index === 0')],
  },
  {
    name: 'conflicts-kept',
    about: 'a follower keeps its own entries where they conflict with those of the leader',
    scenario: 'crashes',
    caught: { scenario: 'crashes', seed: 1 },
    edits: [edit('src/kv/raft/log', 'this.term(entry.index) === entry.term', 'entry.index > 0')],
  },
  {
    name: 'previous-unchecked',
    about: 'a follower appends entries without checking the term of the previous entry',
    scenario: 'crashes',
    caught: { scenario: 'crashes', seed: 1 },
    edits: [
      edit('src/kv/raft/log', 'this.term(previousIndex) !== previousTerm', 'previousIndex > this.lastIndex'),
    ],
  },
  {
    name: 'heartbeat-commit-unbounded',
    about: 'heartbeats carry a commit index beyond the match index of the follower',
    scenario: 'partitions',
    caught: { scenario: 'chaos', seed: 6 },
    edits: [
      edit('src/kv/raft/core', 'Math.min(follower.match, this.log.commitIndex)', 'this.log.commitIndex'),
    ],
  },
  {
    name: 'quiet-commit-unbounded',
    about: 'a leader that quiesces sends its commit index to followers that lag',
    scenario: 'partitions',
    edits: [edit('src/kv/raft/quiescence', 'if (match === lastIndex)', '')],
  },
  {
    name: 'lease-unchecked',
    about: 'the leader answers lease reads without a valid lease',
    scenario: 'partitions',
    caught: { scenario: 'partitions', seed: 1 },
    edits: [edit('src/kv/raft/reads', 'lease && core.nowMs < leaseUntilMs(core)', 'lease')],
  },
  {
    name: 'read-unconfirmed',
    about: 'the leader answers reads before a quorum has confirmed the round',
    scenario: 'partitions',
    caught: { scenario: 'partitions', seed: 1 },
    edits: [
      edit('src/kv/raft/reads', 'const confirmed = core.quorumRound();', 'const confirmed = core.round;'),
    ],
  },
  {
    name: 'read-before-first-commit',
    about: 'a new leader answers reads before it has committed an entry of its term',
    scenario: 'elections',
    caught: { scenario: 'elections', seed: 206 },
    edits: [edit('src/kv/raft/reads', 'if (!core.hasCommittedInTerm)', 'if (!core.isLeader)')],
  },
  {
    name: 'lease-kept-in-transfer',
    about: 'the leader keeps its lease during a leadership transfer',
    scenario: 'transfer',
    caught: { scenario: 'transfer', seed: 7 },
    edits: [edit('src/kv/raft/transfer', 'core.isLeaseGivenUp = true;', '')],
  },
  {
    name: 'lease-from-answer',
    about: 'the lease starts when the answer arrives, not when the round was sent',
    scenario: 'partitions',
    caught: { scenario: 'partitions', seed: 201 },
    edits: [edit('src/kv/raft/replication', 'core.roundSentMs(round)', 'core.nowMs')],
  },
  {
    name: 'restarted-votes-at-once',
    about: 'a restarted follower votes although it may have granted a lease before the restart',
    scenario: 'transfer',
    caught: { scenario: 'transfer', seed: 201 },
    edits: [edit('src/kv/raft/core', 'this.nowMs + timing.electionTimeoutMinMs', 'Number.NEGATIVE_INFINITY')],
  },
  {
    name: 'disloyal',
    about: 'a follower votes for other candidates while it still hears from its leader',
    scenario: 'partitions',
    caught: { scenario: 'partitions', seed: 202 },
    edits: [edit('src/kv/raft/election', 'core.nowMs < core.loyalUntilMs', 'core.nowMs < 0')],
  },
  {
    name: 'joint-union',
    about: 'in a joint configuration, a majority of the union of both sets commits',
    scenario: 'membership',
    caught: { scenario: 'membership', seed: 207 },
    edits: [
      edit(
        'src/kv/raft/quorum',
        'const incoming = majorityReached(configuration.voters, reached);',
        'const incoming = majorityReached([...new Set([...configuration.voters, ...configuration.outgoing])], reached);',
      ),
      edit(
        'src/kv/raft/quorum',
        'if (configuration.outgoing.length === 0)',
        'if (configuration.outgoing.length >= 0)',
      ),
    ],
  },
  {
    name: 'joint-incoming-only',
    about: 'in a joint configuration, elections need only a majority of the new voters',
    scenario: 'membership',
    caught: { scenario: 'membership', seed: 207 },
    edits: [
      edit(
        'src/kv/raft/quorum',
        'const outgoing = tallyMajority(configuration.outgoing, votes);',
        "const outgoing = 'won';",
      ),
    ],
  },
  {
    name: 'configuration-kept',
    about: 'a configuration stays in force after its entry is truncated',
    scenario: 'membership',
    caught: { scenario: 'membership', seed: 213 },
    edits: [
      edit('src/kv/raft/log', 'this.configurations.truncate(index);', ''),
      edit(
        'src/kv/raft/configuration-history',
        "assert(index > this.currentIndex, 'configurations come in the order of the log');",
        '',
      ),
    ],
  },
  {
    name: 'joint-left-early',
    about: 'the leader leaves a joint configuration before it is committed',
    scenario: 'membership',
    caught: { scenario: 'membership', seed: 207 },
    edits: [
      edit(
        'src/kv/raft/membership',
        'if (currentIndex > commitIndex || !core.hasCommittedInTerm)',
        'if (!core.hasCommittedInTerm)',
      ),
    ],
  },
  {
    name: 'state-goes-back',
    about: 'a follower installs a snapshot that is older than its own state',
    scenario: 'snapshots',
    caught: { scenario: 'snapshots', seed: 201 },
    edits: [
      edit('src/kv/raft/raft', 'core.isLeader || meta.index <= log.commitIndex', 'core.isLeader'),
      edit('src/kv/raft/raft', 'log.term(meta.index) === meta.term', 'meta.index < 0'),
      edit('src/kv/raft/log', "assert(index > this.commitIndex, 'a snapshot goes forward');", ''),
    ],
  },
  {
    name: 'applied-twice',
    about: 'a restarted replica applies entries again that it had applied before',
    scenario: 'crashes',
    caught: { scenario: 'crashes', seed: 202 },
    edits: [
      edit(
        'src/kv/raft/log',
        'this.appliedIndex = this.applyingIndex = applied;',
        'this.appliedIndex = this.applyingIndex = snapshot.index;',
      ),
    ],
  },
  {
    name: 'sessions-not-sent',
    about: 'a snapshot lacks the table of applied proposals',
    scenario: 'snapshots',
    caught: { scenario: 'snapshots', seed: 201 },
    edits: [
      edit('test/sim/raft/storage', 'sessions: new Sessions(this.sessions),', 'sessions: new Sessions(),'),
    ],
  },
  {
    name: 'repetitions-applied',
    about: 'a replica applies a repeated proposal again',
    scenario: 'elections',
    caught: { scenario: 'elections', seed: 201 },
    edits: [edit('test/sim/raft/sessions', 'if (this.has(id, sequence))', 'if (id < 0)')],
  },
];
