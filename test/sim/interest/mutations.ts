import type { Mutation } from '../raft/mutations.js';

type Rule = readonly [
  name: string,
  about: string,
  scenario: string,
  file: string,
  /** Stands once in the source, and alike in what the compiler makes of it. */
  from: string,
  to: string,
];

const INTEREST = 'src/routes/interest';
const STREAM = 'src/routes/host-stream';
const ORIGIN = 'src/routes/origin';
const SERVICE = 'src/routes/service';
const STANDSTILL = 'src/mqtt/routing/cache-lease';
const PUBLISHER = 'src/mqtt/publish/publisher';

/** When a SUBACK goes. */
const SUBACK: readonly Rule[] = [
  [
    'suback-unawaited',
    'a SUBACK waits for no other node',
    'calm',
    INTEREST,
    'stream.seen >= seq || stream.isHolding',
    'true',
  ],
  [
    'second-unawaited',
    'whoever subscribes to a filter that is being announced does not wait for it',
    'calm',
    ORIGIN,
    'standing.announced > this.need',
    'standing.announced > this.seq',
  ],
  [
    'seen-before-caches',
    'a node confirms a filter before its mqtt threads have dropped the topics that it matches',
    'threads',
    SERVICE,
    'this.caches.tell(changed, -1, done);',
    'this.caches.tell(changed, -1, null), done();',
  ],
  [
    'seen-out-of-order',
    'a node confirms with one filter all that came before, whether its caches are clean or not',
    'threads',
    STREAM,
    '!arrival.isClean',
    'false',
  ],
  [
    'silent-too-soon',
    'a node that is silent for half a second is not waited for',
    'threads',
    INTEREST,
    'SILENT_TICKS = 7',
    'SILENT_TICKS = 3',
  ],
  [
    'unsent-is-silent',
    'a silent node is not waited for, though it has not been sent all',
    'returns',
    INTEREST,
    'stream.hasAll ? !this',
    'stream !== null ? !this',
  ],
  [
    'overdue-awaited',
    'a SUBACK waits for a node that lags for as long as it takes',
    'threads',
    INTEREST,
    'this.ticks - first.tick < OVERDUE_TICKS',
    'true',
  ],
];

/** What is said of filters. */
const ANNOUNCEMENTS: readonly Rule[] = [
  [
    'last-taken-back',
    'a filter is taken back half a minute after its last subscriber went, though another has come',
    'returns',
    ORIGIN,
    'this.routes?.forget(tenant, filter) !== false',
    '(this.routes?.forget(tenant, filter), true)',
  ],
  [
    'told-early',
    'a match thread says its set before all its mqtt threads have told it their routes',
    'restarts',
    SERVICE,
    'this.options.shardPeers.every(',
    'this.options.shardPeers.some(',
  ],
  [
    'changes-after-set',
    'what changes while a set is being said is not said',
    'returns',
    INTEREST,
    '!stream.isTold || stream.isBehind',
    '!stream.isSaid || stream.isBehind',
  ],
  [
    'part-is-whole',
    'changes are confirmed while parts of the set are still to come',
    'restarts',
    INTEREST,
    'stream.isWhole ? seq : 0',
    'seq',
  ],
  [
    'former-set-dropped',
    'the set of a former life counts only until the new one begins',
    'restarts',
    STREAM,
    'this.filters.match(tenant, topic, this.host, out);',
    'if (this.next === null) this.filters.match(tenant, topic, this.host, out);',
  ],
  [
    'full-link-forgotten',
    'changes for which a link has no room are never said',
    'late',
    INTEREST,
    'this.wire.congested(stream.peer) || !this.send(stream)',
    '!this.wire.congested(stream.peer) && !this.send(stream)',
  ],
  [
    'greeted-again',
    'a match thread that was replaced does not get the set again',
    'restarts',
    INTEREST,
    'isAgain && this.isTold',
    'false',
  ],
];

/** Who hands on messages, and when. */
const PUBLISHERS: readonly Rule[] = [
  [
    'silent-awaited',
    'whoever stood still waits also for the silent',
    'freezes',
    INTEREST,
    'SILENT_TICKS = 7',
    'SILENT_TICKS = 7000',
  ],
  [
    'resumes-unasked',
    'a match thread that stood still goes on without asking the others',
    'freezes',
    INTEREST,
    'gapMs <= STANDSTILL_MS',
    'gapMs <= 1e9',
  ],
  [
    'answers-behind',
    'whoever asks is answered though it has not been sent all changes',
    'chaos',
    INTEREST,
    '!stream.hasAll || stream.askedMs < 0',
    'stream.askedMs < 0',
  ],
  [
    'stranger-is-silent',
    'a host that a new match thread has not heard of is given up as fast as others',
    'strangers',
    INTEREST,
    'hasSpoken ? SILENT_TICKS : OVERDUE_TICKS',
    'hasSpoken ? SILENT_TICKS : SILENT_TICKS',
  ],
  [
    'opens-blind',
    'a match thread answers before it has the sets of all',
    'restarts',
    INTEREST,
    'missing.length > 0 && !isLate',
    'false',
  ],
  [
    'opens-unacquainted',
    'a match thread answers though others know hosts that it does not',
    'restarts',
    INTEREST,
    'this.ticks - this.listedTick < UNKNOWN_TICKS',
    'false',
  ],
  [
    'stays-holding',
    'a node that has begun is still taken for one that holds all messages',
    'restarts',
    INTEREST,
    'stream.isHolding = false',
    'stream.isBehind = false',
  ],
  [
    'trusts-for-ever',
    'an mqtt thread trusts what it remembers whether the match thread lives or not',
    'threads',
    STANDSTILL,
    'nowMs < this.trustedUntilMs',
    'true',
  ],
  [
    'trusts-old-answers',
    'an answer counts that lay about while the mqtt thread stood still',
    'threads',
    STANDSTILL,
    'askedMs < this.resumedMs',
    'false',
  ],
  [
    'trusts-old-receivers',
    'messages go to the receivers that a topic had when the mqtt thread asked, and then stood still',
    'returns',
    PUBLISHER,
    '!this.router.cacheLease.isCurrent',
    'false',
  ],
];

/** The rules that routes/interest.ts and mqtt/routing/cache-lease.ts state, each left out once. */
export const ROUTE_MUTATIONS: readonly Mutation[] = [...SUBACK, ...ANNOUNCEMENTS, ...PUBLISHERS].map(
  ([name, about, scenario, file, from, to]) => ({
    ...{ name, about, scenario: `interest-${scenario}` },
    edits: [{ file, from, to }],
  }),
);
