import { edit, type Mutation } from '../mutation.js';

/** Mutants of the protocols by which nodes and ranges announce their filters. */
export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'suback-unawaited',
    about: 'a SUBACK does not wait for any other node',
    scenario: 'interest-calm',
    edits: [edit('src/broker/routes/interest', 'stream.seen >= seq || stream.isHolding', 'true')],
  },
  {
    name: 'second-unawaited',
    about: 'a second subscriber does not wait for a filter that is still being announced',
    scenario: 'interest-calm',
    edits: [
      edit('src/broker/routes/origin', 'state.announced > this.requiredSeq', 'state.announced > this.seq'),
    ],
  },
  {
    name: 'seen-before-caches',
    about: 'a node confirms a filter before its mqtt threads have it in their tables',
    scenario: 'interest-threads',
    edits: [edit('src/broker/routes/service', 'else this.feed.confirm(done);', 'else done();')],
  },
  {
    name: 'former-set-dropped',
    about: 'the filter set of a previous incarnation is dropped before the new set is complete',
    scenario: 'interest-restarts',
    edits: [
      edit(
        'src/broker/routes/host-filters',
        'this.next = new HostSet(this);',
        'this.trie.drop(this.current), (this.current = new HostSet(this)), (this.next = new HostSet(this));',
      ),
    ],
  },
  {
    name: 'opens-blind',
    about: 'a match thread answers before it has the filter sets of all nodes',
    scenario: 'interest-restarts',
    edits: [edit('src/broker/routes/interest', 'missing.length > 0 && !isLate', 'false')],
  },
  {
    name: 'set-goes-with-leader',
    about: 'a range set is dropped as soon as it gets no more changes',
    scenario: 'interest-leaders',
    edits: [
      edit(
        'src/broker/routes/range-sets',
        'if (left.length === 0) this.trie.drop(set);',
        'this.trie.drop(set);',
      ),
    ],
  },
  {
    name: 'replaced-at-first-part',
    about: 'a range set is replaced by one that is not complete',
    scenario: 'interest-leaders',
    edits: [edit('src/broker/routes/range-sets', 'isComplete && order > 0', 'order > 0')],
  },
  {
    name: 'unknown-wants-nothing',
    about: 'keys without a complete range set want no topic',
    scenario: 'interest-range-starts',
    edits: [edit('src/broker/routes/stored', '? this.ranges.unknown : EVERYWHERE', '? [] : EVERYWHERE')],
  },
  {
    name: 'stored-suback-unawaited',
    about: 'the SUBACK of a stored subscription waits for no other node',
    scenario: 'interest-leaders',
    edits: [edit('src/broker/routes/own-ranges', 'interest.hasSeen(barrier.led.set.changedSeq)', 'true')],
  },
];
