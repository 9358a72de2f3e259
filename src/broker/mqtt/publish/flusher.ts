import { assert } from '../../../common/base/assert.js';
import { SHARD_HOPS, WAIT, WAIT_TIMEOUTS } from '../../../common/base/metrics.js';
import { WaitGroup, type WaitOutcome } from '../../../common/base/wait-group.js';
import { OP, STATUS } from '../../../common/contract/contract.js';
import { FLUSH } from '../../../common/contract/shard.js';
import type { Dispatcher } from '../dispatch/dispatcher.js';
import { REPLY_TIMEOUT_MS } from '../dispatch/egress.js';
import type { Inserts } from '../dispatch/inserts.js';
import type { Qos0Inserts } from '../dispatch/qos0-inserts.js';
import type { Retains } from '../dispatch/retains.js';
import { callback } from '../peers/caller.js';
import type { Router } from '../routing/router.js';
import type { Cluster } from './cluster.js';

type Done = () => void;
type OnOutcome = (outcome: WaitOutcome) => void;

const NEVER = Number.POSITIVE_INFINITY;
/**
 * During a stop, a flush of the cluster may take this share of the remaining time. A leaving session needs
 * three such flushes and three writes (delivery/qos0-paths.ts), and loses messages without the writes.
 */
const STOP_SHARE = 1 / 4;

/**
 * Waits until messages that were dispatched earlier have arrived. Each ring and link keeps its own order, but a message
 * on one can overtake a message on another. A flush sends SHARD_FLUSH behind the messages and waits for the replies, so
 * the messages themselves carry nothing for it.
 *
 * Only callers time out, by default after REPLY_TIMEOUT_MS. The flush itself goes on, and the next one follows
 * it, so 'complete' also covers the work for which an earlier caller has stopped waiting. For the same reason,
 * SHARD_FLUSH is answered only when it is complete. Every flush ends, because a request fails when its thread
 * is replaced or its node is given up.
 */
export class Flusher {
  private readonly router: Router;
  private readonly inserts: Inserts;
  private readonly qos0Inserts: Qos0Inserts;
  private readonly retains: Retains;
  private readonly otherNodes: Cluster | null;
  private readonly nowMs: () => number;
  private readonly ringRounds: Rounds;
  private readonly threadRounds: Rounds;
  private readonly clusterRounds: Rounds;
  /** The counts of messages to other threads and to stores at the last flush. A flush skips what has not been used. */
  private flushedHops = 0;
  private flushedStoreCalls = 0;
  private pending = 0;
  private stopsAtMs = NEVER;

  constructor(
    { router, inserts, qos0Inserts, retains }: Dispatcher,
    cluster: Cluster | null,
    nowMs: () => number,
  ) {
    this.router = router;
    this.inserts = inserts;
    this.qos0Inserts = qos0Inserts;
    this.retains = retains;
    this.otherNodes = cluster;
    this.nowMs = nowMs;
    this.ringRounds = new Rounds(done => this.flushRings(done));
    this.threadRounds = new Rounds(done => this.flushThread(done));
    this.clusterRounds = new Rounds(done => this.flushCluster(done));
  }

  /**
   * Calls `done`, possibly at once, when the messages that this thread has dispatched so far have reached the sessions
   * of all threads and nodes, and the stores.
   */
  thread(done: OnOutcome): void {
    this.threadRounds.after(done, this.nowMs() + REPLY_TIMEOUT_MS);
  }

  /**
   * Calls `done`, possibly at once, when the same holds for the messages of all mqtt threads of the cluster.
   * `untilMs` extends the wait up to that time of the monotonic clock.
   */
  cluster(done: OnOutcome, untilMs = 0): void {
    const dueMs = Math.max(untilMs, this.nowMs() + REPLY_TIMEOUT_MS);
    this.clusterRounds.after(done, Math.min(dueMs, this.latestDueMs));
  }

  /** Shortens the present and future waits for the cluster, because the thread has only `timeoutMs` left. */
  stopWithin(timeoutMs: number): void {
    this.stopsAtMs = this.nowMs() + timeoutMs;
    this.clusterRounds.limitDeadlines(this.latestDueMs);
  }

  private get latestDueMs(): number {
    const nowMs = this.nowMs();
    return nowMs + (this.stopsAtMs - nowMs) * STOP_SHARE;
  }

  /** Handles SHARD_FLUSH. `scope` is one of FLUSH. */
  onRequest(peer: number, callId: number, scope: number): void {
    const { caller } = this.router;
    const incarnation = caller.incarnationOf(peer);
    const reply = () => caller.reply(peer, incarnation, callId, STATUS.OK);
    if (scope === FLUSH.NODE) this.flushNode(reply);
    else if (scope === FLUSH.THREAD) this.threadRounds.after(reply);
    else if (scope === FLUSH.LINK) this.flushIncoming(peer, reply);
    else reply();
  }

  /** Returns the number of unanswered requests for which no closed connection waits any more. */
  get abandonedCalls(): number {
    return this.threadRounds.hasDeadlines ? 0 : this.pending;
  }

  /** Releases the callers that have waited too long. */
  tick(): void {
    const nowMs = this.nowMs();
    const overdue = [...this.threadRounds.takeOverdue(nowMs), ...this.clusterRounds.takeOverdue(nowMs)];
    this.router.counters.values[WAIT_TIMEOUTS + WAIT.FLUSH]! += overdue.length;
    for (const { done } of overdue) done('timed-out');
  }

  private flushIncoming(peer: number, done: Done): void {
    const all = new WaitGroup(() => this.ringRounds.after(done));
    for (const source of this.otherNodes?.ingress.sourcesOf(peer) ?? []) source.whenDispatched(all.add());
    all.close();
  }

  private flushRings(done: Done): void {
    const hops = this.router.counters.values[SHARD_HOPS]!;
    const all = new WaitGroup(done);
    if (hops !== this.flushedHops) this.requestFromThreads(FLUSH.RING, all);
    this.flushedHops = hops;
    all.close();
  }

  private flushThread(done: Done): void {
    // A retained will is stored first and dispatched later.
    const { undispatched } = this.retains;
    const all = new WaitGroup(() => this.flushDispatched(done));
    for (const step of undispatched) step.onDispatched = all.add();
    undispatched.clear();
    all.close();
  }

  private flushDispatched(done: Done): void {
    // The stores are flushed a second time for the inserts that had to wait for a reply (`Publication.deferredInsert`).
    const all = new WaitGroup(() => this.flushStores(done));
    this.requestFromNodes(this.otherNodes?.egress.takeUsedLinks() ?? [], FLUSH.LINK, all);
    this.ringRounds.after(all.add());
    this.flushStores(all.add());
    for (const publication of this.inserts.deferred.keys()) this.inserts.deferred.set(publication, all.add());
    this.qos0Inserts.watch(() => all.add());
    all.close();
  }

  private flushStores(done: Done): void {
    const storeCalls = this.inserts.sentCount + this.retains.sentCount;
    if (storeCalls === this.flushedStoreCalls) return done();
    this.flushedStoreCalls = storeCalls;
    this.router.caller.whenStored(done);
  }

  private flushNode(done: Done): void {
    const all = new WaitGroup(done);
    this.requestFromThreads(FLUSH.THREAD, all);
    this.threadRounds.after(all.add());
    all.close();
  }

  private flushCluster(done: Done): void {
    const all = new WaitGroup(done);
    this.requestFromNodes(this.otherNodes?.remote.mqttPeers() ?? [], FLUSH.NODE, all);
    this.flushNode(all.add());
    all.close();
  }

  private requestFromThreads(scope: number, all: WaitGroup): void {
    const { shards, shard } = this.router.links;
    for (const peer of shards) if (peer !== shards[shard]) this.request(peer, scope, all.add());
  }

  private requestFromNodes(peers: readonly number[], scope: number, all: WaitGroup): void {
    for (const peer of peers) this.request(peer, scope, all.add());
  }

  private request(peer: number, scope: number, done: Done): void {
    const { caller } = this.router;
    const ended = () => {
      this.pending--;
      done();
    };
    this.pending++;
    caller.begin(OP.SHARD_FLUSH, callback(ended, ended)).u8(scope);
    caller.send(peer);
  }
}

interface Waiter {
  readonly done: OnOutcome;
  dueMs: number;
}

/** Runs one flush at a time. Each round serves all callers that arrived during the previous one. */
class Rounds {
  private readonly flush: (done: Done) => void;
  private state: 'idle' | 'flushing' = 'idle';
  /** The callers that still wait for the round in progress, oldest first. */
  private served: Waiter[] = [];
  private gathered: Waiter[] = [];

  constructor(flush: (done: Done) => void) {
    this.flush = flush;
  }

  /** True while a caller with a deadline waits. The others are parts of larger flushes. */
  get hasDeadlines(): boolean {
    const hasDeadline = ({ dueMs }: Waiter) => dueMs !== NEVER;
    return this.served.some(hasDeadline) || this.gathered.some(hasDeadline);
  }

  after(done: OnOutcome, dueMs = NEVER): void {
    this.gathered.push({ done, dueMs });
    if (this.state === 'idle') this.begin();
  }

  limitDeadlines(dueMs: number): void {
    for (const waiter of [...this.served, ...this.gathered]) waiter.dueMs = Math.min(waiter.dueMs, dueMs);
  }

  private begin(): void {
    assert(this.served.length === 0, 'a flush begins after the previous one has released its callers');
    this.state = 'flushing';
    this.served = this.gathered;
    this.gathered = [];
    this.flush(() => this.end());
  }

  private end(): void {
    assert(this.state === 'flushing', 'a flush ends once');
    this.state = 'idle';
    for (const { done } of this.served.splice(0)) done('complete');
    if (this.state === 'idle' && this.gathered.length > 0) this.begin();
  }

  /** Removes and returns the callers whose deadline has passed. The round goes on without them. */
  takeOverdue(nowMs: number): Waiter[] {
    const overdue = [...this.served, ...this.gathered].filter(({ dueMs }) => dueMs <= nowMs);
    if (overdue.length > 0) {
      this.served = this.served.filter(({ dueMs }) => dueMs > nowMs);
      this.gathered = this.gathered.filter(({ dueMs }) => dueMs > nowMs);
    }
    return overdue;
  }
}
