import { SHARD_HOPS } from '../../base/metrics.js';
import { WaitGroup } from '../../base/wait-group.js';
import { OP, STATUS } from '../../contract/contract.js';
import { FLUSH } from '../../contract/shard.js';
import type { Dispatcher } from '../dispatch/dispatcher.js';
import { REPLY_TIMEOUT_MS } from '../dispatch/egress.js';
import type { Inserts } from '../dispatch/inserts.js';
import type { Qos0Inserts } from '../dispatch/qos0-inserts.js';
import type { Retains } from '../dispatch/retains.js';
import { callback } from '../peers/caller.js';
import type { Router } from '../routing/router.js';
import type { Cluster } from './cluster.js';

type Done = () => void;

/**
 * Waits until messages that were dispatched earlier have arrived. Each ring and link keeps its own order, but a message
 * on one can overtake a message on another. A flush sends SHARD_FLUSH behind the messages and waits for the replies, so
 * the messages themselves carry nothing for it.
 *
 * No caller waits longer than REPLY_TIMEOUT_MS, the bound for a slow node.
 */
export class Flusher {
  private readonly router: Router;
  private readonly inserts: Inserts;
  private readonly qos0Inserts: Qos0Inserts;
  private readonly retains: Retains;
  private readonly otherNodes: Cluster | null;
  private readonly ringRounds: Rounds;
  private readonly threadRounds: Rounds;
  private readonly clusterRounds: Rounds;
  /** The counts of messages to other threads and to stores at the last flush. A flush skips what has not been used. */
  private flushedHops = 0;
  private flushedStoreCalls = 0;
  private pending = 0;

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
    this.ringRounds = new Rounds(done => this.flushRings(done), nowMs);
    this.threadRounds = new Rounds(done => this.flushThread(done), nowMs);
    this.clusterRounds = new Rounds(done => this.flushCluster(done), nowMs);
  }

  /**
   * Calls `done`, possibly at once, when the messages that this thread has dispatched so far have reached the sessions
   * of all threads and nodes, and the stores.
   */
  thread(done: Done): void {
    this.threadRounds.after(done);
  }

  /** Calls `done`, possibly at once, when the same holds for the messages of all mqtt threads of the cluster. */
  cluster(done: Done): void {
    this.clusterRounds.after(done);
  }

  /** Handles SHARD_FLUSH. `scope` is one of FLUSH. */
  onRequest(peer: number, callId: number, scope: number): void {
    const { caller } = this.router;
    const incarnation = caller.incarnationOf(peer);
    const reply = () => caller.reply(peer, incarnation, callId, STATUS.OK);
    if (scope === FLUSH.NODE) this.flushNode(reply);
    else if (scope === FLUSH.THREAD) this.thread(reply);
    else if (scope === FLUSH.LINK) this.flushIncoming(peer, reply);
    else reply();
  }

  /** Returns the number of unanswered requests for which no closed connection waits any more. */
  get abandonedCalls(): number {
    return this.threadRounds.isRunning ? 0 : this.pending;
  }

  /** Releases the callers that have waited too long. */
  tick(): void {
    this.ringRounds.tick();
    this.threadRounds.tick();
    this.clusterRounds.tick();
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
    // A retained will is stored first and dispatched later. Each delays only one round, because its store may not answer.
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
    this.thread(all.add());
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
  readonly done: Done;
  readonly dueMs: number;
}

/** Runs one flush at a time. Each round serves all callers that arrived during the previous one. */
class Rounds {
  private readonly flush: (done: Done) => void;
  private readonly nowMs: () => number;
  /** The callers of the round in progress, oldest first, or null if there is no round. */
  private served: Waiter[] | null = null;
  private gathered: Waiter[] = [];

  constructor(flush: (done: Done) => void, nowMs: () => number) {
    this.flush = flush;
    this.nowMs = nowMs;
  }

  get isRunning(): boolean {
    return this.served !== null;
  }

  after(done: Done): void {
    this.gathered.push({ done, dueMs: this.nowMs() + REPLY_TIMEOUT_MS });
    if (this.served === null) this.begin();
  }

  private begin(): void {
    const served = this.gathered;
    this.gathered = [];
    this.served = served;
    this.flush(() => this.end(served));
  }

  private end(served: Waiter[]): void {
    if (this.served !== served) return; // The round has timed out.
    this.served = null;
    for (const { done } of served) done();
    if (this.served === null && this.gathered.length > 0) this.begin();
  }

  tick(): void {
    const { served } = this;
    if (served === null) return;
    const nowMs = this.nowMs();
    const overdue = served.findLastIndex(({ dueMs }) => dueMs <= nowMs) + 1;
    if (overdue === served.length) this.end(served);
    else for (const { done } of served.splice(0, overdue)) done();
  }
}
