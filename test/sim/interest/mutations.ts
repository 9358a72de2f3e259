import { edit, type Mutation } from '../mutation.js';

/** Mutants that each drop one rule of interest.ts, range-sets.ts or replica.ts in routes/, or of the cache lease. */
export const MUTATIONS: readonly Mutation[] = [
  {
    name: 'suback-unawaited',
    about: 'a SUBACK does not wait for any other node',
    scenario: 'interest-calm',
    caught: { scenario: 'interest-calm', seed: 1 },
    edits: [edit('src/routes/interest', 'stream.seen >= seq || stream.isHolding', 'true')],
  },
  {
    name: 'second-unawaited',
    about: 'a second subscriber does not wait for a filter that is still being announced',
    scenario: 'interest-calm',
    caught: { scenario: 'interest-calm', seed: 1 },
    edits: [edit('src/routes/origin', 'state.announced > this.requiredSeq', 'state.announced > this.seq')],
  },
  {
    name: 'seen-before-caches',
    about:
      'a node confirms a filter before its mqtt threads have dropped the matching topics from their caches',
    scenario: 'interest-threads',
    caught: { scenario: 'interest-threads', seed: 1 },
    edits: [
      edit(
        'src/routes/service',
        'this.caches.invalidate(changed, -1, done);',
        'this.caches.invalidate(changed, -1, null), done();',
      ),
    ],
  },
  {
    name: 'seen-out-of-order',
    about: 'a node confirms all earlier filters with a later one, even if its caches are not clean yet',
    scenario: 'interest-threads',
    caught: { scenario: 'interest-threads', seed: 1 },
    edits: [edit('src/routes/host-stream', '!arrival.isClean', 'false')],
  },
  {
    name: 'silent-too-soon',
    about: 'a SUBACK stops waiting for a node after half a second of silence',
    scenario: 'interest-threads',
    caught: { scenario: 'interest-chaos', seed: 220, forMs: 12_000 },
    edits: [edit('src/routes/interest', 'SILENT_TICKS = 7', 'SILENT_TICKS = 3')],
  },
  {
    name: 'unsent-is-silent',
    about: 'a SUBACK does not wait for a silent node that has not been sent all changes',
    scenario: 'interest-returns',
    caught: { scenario: 'interest-returns', seed: 1 },
    edits: [edit('src/routes/interest', 'stream.hasAll ? !this', 'stream !== null ? !this')],
  },
  {
    name: 'overdue-awaited',
    about: 'a SUBACK waits without limit for a node that lags',
    scenario: 'interest-threads',
    caught: { scenario: 'interest-threads', seed: 1 },
    edits: [edit('src/routes/interest', 'this.ticks - first.tick < OVERDUE_TICKS', 'true')],
  },
  {
    name: 'last-taken-back',
    about:
      'a filter is withdrawn half a minute after its last subscriber left, although a new one has subscribed',
    scenario: 'interest-returns',
    caught: { scenario: 'interest-returns', seed: 1 },
    edits: [
      edit(
        'src/routes/origin',
        'this.routes?.forget(tenant, filter) !== false',
        '(this.routes?.forget(tenant, filter), true)',
      ),
    ],
  },
  {
    name: 'told-early',
    about: 'a match thread announces its filter set before all its mqtt threads have reported their routes',
    scenario: 'interest-restarts',
    caught: { scenario: 'interest-chaos', seed: 208, forMs: 12_000 },
    edits: [edit('src/routes/service', 'this.options.shardPeers.every(', 'this.options.shardPeers.some(')],
  },
  {
    name: 'changes-after-set',
    about: 'changes that happen while a filter set is being sent are not announced',
    scenario: 'interest-returns',
    caught: { scenario: 'interest-returns', seed: 25 },
    edits: [
      edit(
        'src/routes/interest',
        '!stream.getsChanges || stream.isBehind',
        '!stream.isSetSent || stream.isBehind',
      ),
    ],
  },
  {
    name: 'part-is-whole',
    about: 'changes are confirmed while parts of the filter set are still missing',
    scenario: 'interest-restarts',
    caught: { scenario: 'interest-chaos', seed: 6 },
    edits: [edit('src/routes/interest', 'stream.hasFullSet ? seq : 0', 'seq')],
  },
  {
    name: 'former-set-dropped',
    about: 'the filter set of a previous incarnation is dropped before the new set is complete',
    scenario: 'interest-restarts',
    caught: { scenario: 'interest-restarts', seed: 1 },
    edits: [
      edit(
        'src/routes/host-filters',
        'this.next = new HostSet(this);',
        'this.trie.drop(this.current, true), (this.current = new HostSet(this)), (this.next = new HostSet(this));',
      ),
    ],
  },
  {
    name: 'full-link-forgotten',
    about: 'changes that do not fit into a congested link are never sent',
    scenario: 'interest-late',
    caught: { scenario: 'interest-late', seed: 1 },
    edits: [
      edit(
        'src/routes/interest',
        'this.wire.congested(stream.peer) || !this.send(stream)',
        '!this.wire.congested(stream.peer) && !this.send(stream)',
      ),
    ],
  },
  {
    name: 'greeted-again',
    about: 'a match thread that was replaced does not get the filter set again',
    scenario: 'interest-restarts',
    edits: [edit('src/routes/interest', 'isRepeated && this.isSynced', 'false')],
  },
  {
    name: 'silent-awaited',
    about: 'a thread that was paused also waits for silent nodes',
    scenario: 'interest-freezes',
    caught: { scenario: 'interest-freezes', seed: 1 },
    edits: [edit('src/routes/interest', 'SILENT_TICKS = 7', 'SILENT_TICKS = 7000')],
  },
  {
    name: 'resumes-unasked',
    about: 'a match thread that was paused continues without asking the other nodes for changes',
    scenario: 'interest-freezes',
    caught: { scenario: 'interest-chaos', seed: 204, forMs: 12_000 },
    edits: [edit('src/routes/interest', 'gapMs <= STALL_MS', 'gapMs <= 1e9')],
  },
  {
    name: 'answers-behind',
    about: 'a node answers a resumed peer before it has sent that peer all changes',
    scenario: 'interest-chaos',
    edits: [
      edit('src/routes/interest', '!stream.hasAll || stream.pendingBeatMs < 0', 'stream.pendingBeatMs < 0'),
    ],
  },
  {
    name: 'stranger-is-silent',
    about: 'a new match thread gives up on a host that it has never heard from as soon as on other hosts',
    scenario: 'interest-strangers',
    caught: { scenario: 'interest-strangers', seed: 205, forMs: 12_000 },
    edits: [
      edit(
        'src/routes/interest',
        'hasSentFrame ? SILENT_TICKS : OVERDUE_TICKS',
        'hasSentFrame ? SILENT_TICKS : SILENT_TICKS',
      ),
    ],
  },
  {
    name: 'opens-blind',
    about: 'a match thread answers before it has the filter sets of all nodes',
    scenario: 'interest-restarts',
    caught: { scenario: 'interest-restarts', seed: 1 },
    edits: [edit('src/routes/interest', 'missing.length > 0 && !isLate', 'false')],
  },
  {
    name: 'opens-unacquainted',
    about: 'a match thread answers although other nodes list hosts that it does not know',
    scenario: 'interest-restarts',
    caught: { scenario: 'interest-chaos', seed: 216, forMs: 12_000 },
    edits: [edit('src/routes/interest', 'this.ticks - this.listedTick < UNKNOWN_TICKS', 'false')],
  },
  {
    name: 'stays-holding',
    about: 'a node that has started routing is still treated as one that holds back all messages',
    scenario: 'interest-restarts',
    caught: { scenario: 'interest-restarts', seed: 1 },
    edits: [edit('src/routes/interest', 'stream.isHolding = false', 'stream.isBehind = false')],
  },
  {
    name: 'trusts-for-ever',
    about: 'an mqtt thread trusts its cache even if the match thread is unresponsive',
    scenario: 'interest-threads',
    caught: { scenario: 'interest-threads', seed: 201, forMs: 12_000 },
    edits: [edit('src/mqtt/routing/cache-lease', 'nowMs < this.validUntilMs', 'true')],
  },
  {
    name: 'trusts-old-answers',
    about: 'an mqtt thread accepts an answer that arrived while the thread was paused',
    scenario: 'interest-threads',
    caught: { scenario: 'interest-threads', seed: 21 },
    edits: [edit('src/mqtt/routing/cache-lease', 'requestedMs < this.resumedMs', 'false')],
  },
  {
    name: 'trusts-old-receivers',
    about: 'messages go to the receivers that an mqtt thread had looked up before it was paused',
    scenario: 'interest-returns',
    caught: { scenario: 'interest-returns', seed: 1 },
    edits: [edit('src/mqtt/publish/publisher', '!this.router.cacheLease.isCurrent', 'false')],
  },
  {
    name: 'invalidation-overtakes',
    about: 'the primary confirms changes without waiting for the mqtt threads of its replicas',
    scenario: 'interest-replicas',
    caught: { scenario: 'interest-replicas', seed: 1 },
    edits: [
      edit(
        'src/routes/replica-feed',
        'return this.sendDirectly(replica, frame.bytes, 0, frame.length)',
        'return !this.sendDirectly(replica, frame.bytes, 0, frame.length)',
      ),
    ],
  },
  {
    name: 'replica-answers-early',
    about: 'a replica answers before the primary has the filter sets of all nodes',
    scenario: 'interest-replica-restarts',
    caught: { scenario: 'interest-replica-restarts', seed: 5 },
    edits: [edit('src/routes/replica', 'this.isOpen && ', '')],
  },
  {
    name: 'replica-old-renewal',
    about: 'a replica passes on a renewal that arrived while it was paused',
    scenario: 'interest-replicas',
    caught: { scenario: 'interest-replicas', seed: 45 },
    edits: [edit('src/routes/replica', 'requestedMs < this.resumedMs', 'false')],
  },
  {
    name: 'deposed-completes',
    about: 'a leader completes its range set without a linearizable read',
    scenario: 'interest-range-starts',
    caught: { scenario: 'interest-range-starts', seed: 4, forMs: 12_000 },
    edits: [
      edit(
        'src/inbox/service/range-announcer',
        'if (!isLeader) return void set.unverified.push(...tickets);',
        '',
      ),
    ],
  },
  {
    name: 'set-goes-with-leader',
    about: 'a range set is dropped as soon as it gets no more changes',
    scenario: 'interest-leaders',
    caught: { scenario: 'interest-leaders', seed: 1, forMs: 12_000 },
    edits: [
      edit('src/routes/range-sets', 'if (left.length === 0) this.trie.drop(set);', 'this.trie.drop(set);'),
    ],
  },
  {
    name: 'replaced-at-first-part',
    about: 'a range set is replaced by one that is not complete',
    scenario: 'interest-leaders',
    caught: { scenario: 'interest-leaders', seed: 1, forMs: 12_000 },
    edits: [edit('src/routes/range-sets', 'isComplete && order > 0', 'order > 0')],
  },
  {
    name: 'replaced-by-one-successor',
    about: 'a range set is replaced when a later one covers some of its keys',
    scenario: 'interest-leaders',
    caught: { scenario: 'interest-leaders', seed: 1, forMs: 12_000 },
    edits: [
      edit(
        'src/routes/range-sets',
        'left = without(left, boundary);',
        'left = overlap(boundary, set.boundary) ? [] : left;',
      ),
    ],
  },
  {
    name: 'replaced-by-earlier',
    about: 'a range set is replaced by the complete set of an earlier leader',
    scenario: 'interest-leaders',
    caught: { scenario: 'interest-leaders', seed: 1, forMs: 12_000 },
    edits: [edit('src/routes/range-sets', 'order > 0', 'order !== 0')],
  },
  {
    name: 'unknown-wants-nothing',
    about: 'keys without a complete range set want no topic',
    scenario: 'interest-range-starts',
    caught: { scenario: 'interest-range-starts', seed: 1, forMs: 12_000 },
    edits: [edit('src/routes/stored', 'EVERYWHERE : this.ranges.unknown', 'EVERYWHERE : []')],
  },
  {
    name: 'ranges-while-holding',
    about: 'a starting node asks for range sets before all hosts wait for it',
    scenario: 'interest-range-starts',
    caught: { scenario: 'interest-range-starts', seed: 3, forMs: 12_000 },
    edits: [
      edit('src/routes/interest', 'if (this.open) this.askForRanges(stream);', 'this.askForRanges(stream);'),
    ],
  },
  {
    name: 'stored-suback-unawaited',
    about: 'the SUBACK of a stored subscription waits for no other node',
    scenario: 'interest-leaders',
    caught: { scenario: 'interest-leaders', seed: 1, forMs: 12_000 },
    edits: [edit('src/routes/own-ranges', 'interest.hasSeen(barrier.led.set.changedSeq)', 'true')],
  },
  {
    name: 'listed-is-seen',
    about: 'a SUBACK takes a filter for announced although some node still lacks the range set',
    scenario: 'interest-leaders',
    caught: { scenario: 'interest-leaders', seed: 2, forMs: 12_000 },
    edits: [edit('src/routes/own-ranges', 'interest.ranges.isTransferred(led.set)', 'true')],
  },
  {
    name: 'barrier-before-open',
    about: 'a new match thread ends barriers before it knows all nodes',
    scenario: 'interest-range-starts',
    edits: [edit('src/routes/own-ranges', 'isOpen && this.barriers.length > 0', 'this.barriers.length > 0')],
  },
  {
    name: 'twin-is-clean',
    about: 'a filter is confirmed while it is still on its way to the caches for an earlier leader',
    scenario: 'interest-leaders',
    edits: [edit('src/routes/service', '() => this.caches.afterAll(done)', 'done')],
  },
  {
    name: 'awaited-not-resent',
    about: 'a stream that starts anew confirms range filters that the host has missed',
    scenario: 'interest-leaders',
    edits: [
      edit(
        'src/routes/range-sender',
        'const entries = awaitedOf(set);',
        'const entries = NO_FILTERS.entries();',
      ),
    ],
  },
];
