import { BoundedWait } from '../../base/bounded-wait.js';
import { ByteReader, ByteWriter } from '../../base/bytes.js';
import type { Log } from '../../base/env.js';
import { LimitedLog } from '../../base/limited-log.js';
import { type CounterBlock, DROP, DROPS, type Drop } from '../../base/metrics.js';
import { TIMINGS } from '../../base/timings.js';
import type { StoredQueue } from '../../clients/forecast.js';
import { DISK_FULL, OP, type Op, STATUS, type Status } from '../../contract/contract.js';
import { WILL, writeDetach } from '../../contract/inbox.js';
import { PullReader, writeSeqs } from '../../contract/inbox-messages.js';
import { type Placement, writePlacement } from '../../contract/placement.js';
import type { StoredClients } from '../../contract/stored-clients.js';
import { readSubscriptions } from '../../contract/subscription.js';
import type { ClusterView } from '../../kv/balance/cluster-view.js';
import { FrameBatch } from '../../kv/coprocessor/frame-batch.js';
import { stepsInAll } from '../../kv/coprocessor/import-progress.js';
import {
  DELAYED_REFUSALS_MAX,
  type DelayedRefusal,
  type Placements,
} from '../../kv/coprocessor/placements.js';
import type { SnapshotEngine } from '../../kv/engine/engine.js';
import { copyOf } from '../../kv/keys.js';
import { type Boundary, onlyKey } from '../../kv/kv.js';
import type { GatewayWire } from '../../kv/propose/gateway-wire.js';
import type { RangeProposer, RangeProposerOwner, RangeRequest } from '../../kv/propose/range-proposer.js';
import type { RangeReads } from '../../kv/propose/range-reads.js';
import type { ReadBarrier } from '../../kv/propose/read-barrier.js';
import type { RaftStore } from '../../kv/replicated/raft-store.js';
import { DELAYED_VERSION } from '../../kv/replicated/records.js';
import type { Replica } from '../../kv/replicated/replica.js';
import type { HashKeys } from '../../topic/hash.js';
import type { ApplyListener, InboxCoprocessor } from '../inbox.js';
import { CANCELLABLE, COMMAND_OF, type CommandKind, INBOX_COMMAND } from '../state/commands.js';
import type { QueueJournal } from '../state/journal.js';
import type { Client } from '../state/keys.js';
import type { SessionEnd } from '../state/lifecycle.js';
import { type Allowance, allowanceBytesOf, type InboxLimits } from '../state/queue.js';
import type { Session } from '../state/session.js';
import { Sessions } from '../state/sessions.js';
import { AttachmentNumbers } from './attachment-numbers.js';
import { Attachments, type Connection } from './attachments.js';
import { BacklogBudget, cautiousAllowance } from './backlog-budget.js';
import { ChunkedFanout, serveBounds } from './chunked-fanout.js';
import { Claims } from './claims.js';
import { Dispatcher } from './dispatcher.js';
import { DueMessages } from './due-messages.js';
import { FullRanges } from './full-ranges.js';
import { measureDelayed, measureSessions } from './gauges.js';
import { serveMember } from './group-members.js';
import { GroupReturns } from './group-returns.js';
import { KeySpaceReports } from './key-space-reports.js';
import { serveNote } from './note-sweep.js';
import { PullServer } from './pull-server.js';
import { RangeFilters, type RangeFiltersOptions } from './range-filters.js';
import { RangeRouter } from './range-router.js';
import { READ } from './read-kinds.js';
import { Restart } from './restart.js';
import { Sweeper } from './sweeper.js';
import { ThreadCalls } from './thread-calls.js';
import { waitsForRanges } from './waiting-inserts.js';

export interface InboxServiceOptions extends RangeFiltersOptions {
  /** True for the only store of a node without a cluster. */
  readonly isOnlyStore: boolean;
  /** The storage engine that holds the local replicas. */
  readonly engine: SnapshotEngine;
  readonly journal: QueueJournal;
  /** Returns the id of the local store, which is known once the store is open. */
  readonly store: () => number;
  readonly limits: InboxLimits;
  readonly hashKeys: HashKeys;
  readonly log: Log;
  /** Called on one replica when a session ends. */
  readonly onSessionEnded?: ((session: Session, reason: SessionEnd) => void) | undefined;
  /** The peers that publish wills: mqtt threads, or other nodes' stores if this node has none. The list may change. */
  readonly mqttPeers: readonly number[];
  /** A random number that is new each time this thread starts. */
  readonly seed: number;
  /** Returns true if a store of the cluster is known to be gone. */
  readonly isGone: (store: number) => boolean;
  /** Returns the statuses of all stores. */
  readonly clusterView?: () => ClusterView | undefined;
  /** The shared filter that tells mqtt threads which clients have nothing stored. It is omitted in a cluster. */
  readonly stored?: StoredClients | undefined;
  /**
   * Returns the cluster's time, for stored timestamps. It may jump when the node joins, so time-outs use `monotonicMs`.
   */
  readonly nowMs: () => number;
  readonly monotonicMs: () => number;
  /** The number of sessions for which one log entry queues a message. Only tests override the default. */
  readonly chunkSessions?: number | undefined;
}

/** The peer number of a command that the store proposed itself, or whose caller is gone. */
const SELF = -1;
const EXPIRY_LINES_PER_SECOND_MAX = 20;

/** The parts of the store that exist only once it is open. */
export interface OpenStore {
  readonly store: RaftStore;
  readonly proposer: RangeProposer<InboxCoprocessor>;
  readonly readBarrier: ReadBarrier;
  readonly reads: RangeReads;
  readonly wire: GatewayWire;
}

/**
 * Joins the two roles that a store has for persistent sessions.
 *
 * As the *gateway* of its mqtt threads, it turns each request into commands to the ranges concerned, local or remote,
 * and replies when they are applied. `Claims` handles ATTACH, and `Attachments` gets the connections their messages.
 *
 * As the holder of replicas, it serves all gateways: `Dispatcher` and `PullServer` push queued messages, and `Sweeper`
 * does the background work of the ranges that it leads.
 */
export class InboxService implements RangeProposerOwner, ApplyListener {
  /** These parts are made by `open`, because opening the store already needs this service. */
  proposer!: RangeProposer<InboxCoprocessor>;
  reads!: RangeReads;
  attachments!: Attachments;
  rangeFilters!: RangeFilters;
  private claims!: Claims;
  private numbers!: AttachmentNumbers;
  private pullServer!: PullServer;
  private restart!: Restart;
  private sweeper!: Sweeper;
  private groupReturns!: GroupReturns;
  private dueMessages!: DueMessages;
  private readBarrier!: ReadBarrier;
  private router!: RangeRouter;
  readonly memory: Sessions;
  private readonly options: InboxServiceOptions;
  private readonly dispatcher: Dispatcher;
  readonly keySpaceReports: KeySpaceReports;
  private readonly fanout: ChunkedFanout;
  private readonly fullRanges = new FullRanges();
  private readonly out = new FrameBatch();
  /** The requests to mqtt threads, and those that are relayed for the stores of nodes without any. */
  readonly threads: ThreadCalls;
  /** The queued messages that were dropped since the last `measure`, by DROP. */
  private readonly drops: number[] = Object.values(DROP).fill(0);
  readonly prelude: Buffer;
  private limits: InboxLimits;
  private allowance: Allowance;
  private readonly backlogBudget = new BacklogBudget();
  /** The delayed refusals of INSERT requests for tenants that have moved out. */
  private readonly refused = new BoundedWait<DelayedRefusal>(
    ({ peer, callId }) => this.reply(peer, callId, STATUS.NO_QUORUM),
    DELAYED_REFUSALS_MAX,
  );
  private readonly expiryLog: LimitedLog;
  private readonly pull = new PullReader();
  private hasStarted = false;
  /** The attachments that may have lost their sessions. They may belong to this node or to another. */
  private lost: number[] = [];
  /** True once the local replicas hold everything that was stored before this node started. */
  private isCaughtUp = false;
  private isCatchingUp = false;

  constructor(options: InboxServiceOptions) {
    const { limits, send, congested } = options;
    this.options = options;
    this.threads = new ThreadCalls(options.mqttPeers, options.seed, this.out);
    this.memory = new Sessions(options.journal, options.hashKeys, () => this.reset(), options.stored);
    this.dispatcher = new Dispatcher({
      send: (peer, bytes, start, end) =>
        peer < 0 ? this.pullServer.send(peer, bytes, start, end) : send(peer, bytes, start, end),
      congested: peer => (peer < 0 ? this.pullServer.congested(peer) : congested(peer)),
      expired: ({ tenant, clientId, attachment }, seqs) => {
        this.drops[DROP.EXPIRED]! += seqs.length;
        const command = new ByteWriter(64).u8(INBOX_COMMAND.ACKED);
        writeSeqs(command, attachment, seqs);
        this.proposer.submitIn(onlyKey(this.memory.keys.client(tenant, clientId)), command.view(), true);
      },
    });
    this.keySpaceReports = new KeySpaceReports(send);
    const warn = (fields: object, message: string) => options.log.warn(fields, message);
    this.expiryLog = new LimitedLog(warn, EXPIRY_LINES_PER_SECOND_MAX, options.monotonicMs);
    this.fanout = new ChunkedFanout({
      chunkSessions: options.chunkSessions,
      propose: (number, from, to, body) => {
        this.proposer.begin(SELF, number).u8(INBOX_COMMAND.INSERT_CHUNK).text(from).text(to).raw(body);
        this.proposer.end();
      },
      waits: body => waitsForRanges(new ByteReader(body), this.proposer, this.attachments),
      reads: () => this.reads,
      boundariesIn: span => this.proposer.boundariesIn(span),
      sessions: () => this.localSessions,
      refuseLater: (peer, callId) => this.refuseLater(peer, callId),
      reply: (peer, callId, body) => this.replyWith(peer, callId, body),
    });
    this.limits = limits;
    this.allowance = cautiousAllowance(limits);
    this.prelude = limitsCommand(limits, this.allowance);
  }

  /** Changes the limits for later proposals. The command has a fixed size, and the proposal queues share its buffer. */
  setLimits(limits: InboxLimits): void {
    this.limits = limits;
    this.allowance = cautiousAllowance(limits);
    this.prelude.set(limitsCommand(limits, this.allowance));
  }

  /** Describes a session's queue with the bounds that this gateway's next proposal would give it. */
  queueOf(session: Session, isDiskFull: boolean): StoredQueue {
    const { directory } = this.proposer;
    const key = this.memory.keys.client(session.tenant, session.clientId);
    const range = directory.find(key);
    const { queueMessagesMax, queueBytesMax, queueDropPolicy } = session.queueLimits ?? this.limits;
    return {
      messages: session.queueMessages,
      bytes: session.queueBytes,
      limits: { queueMessagesMax, queueBytesMax, queueDropPolicy },
      allowanceBytes: allowanceBytesOf(session, this.allowance),
      isUnavailable: isDiskFull || this.fullRanges.isFullAt(key) || !range || directory.leaderOf(range) === 0,
    };
  }

  private updateAllowance(): void {
    const local = this.backlogBudget.allowanceFor(
      this.limits,
      this.memory.backlogged,
      this.options.monotonicMs(),
    );
    const now = this.proposer.directory.isAllLocal ? local : cautiousAllowance(this.limits);
    const { readingBytes, stalledBytes } = this.allowance;
    if (now.readingBytes === readingBytes && now.stalledBytes === stalledBytes) return;
    this.allowance = now;
    this.prelude.set(limitsCommand(this.limits, now));
  }

  open({ store, proposer, readBarrier, reads, wire }: OpenStore): void {
    const { options, dispatcher } = this;
    const { directory } = proposer;
    const sessions = () => this.localSessions;
    this.reads = reads;
    this.proposer = proposer;
    this.readBarrier = readBarrier;
    const lost = (attachment: number) => this.sessionLost(attachment);
    const pullServer = new PullServer({ store, directory, wire, readBarrier, dispatcher, sessions, lost });
    const attachments = new Attachments({ ...options, store, directory, wire, dispatcher, pullServer });
    this.pullServer = pullServer;
    this.attachments = attachments;
    this.numbers = new AttachmentNumbers(proposer, store.env.random, options.isOnlyStore);
    this.rangeFilters = new RangeFilters(options, directory, reads, this.memory, sessions);
    this.claims = new Claims({
      ...options,
      rangeFilters: this.rangeFilters,
      proposer,
      numbers: this.numbers,
      reads,
      attachments,
      sessions,
      reply: (peer, callId, body) => this.replyWith(peer, callId, body),
      detachOrphan: (connection, will) => this.detachOrphan(connection, will),
    });
    this.restart = new Restart({ ...options, proposer, reads, sessions });
    const { threads } = this;
    this.sweeper = new Sweeper({ ...options, proposer, threads });
    const publishesFor = (client: Client) => this.sweeper.publishesFor(client);
    this.groupReturns = new GroupReturns({ ...options, proposer, threads, sessions, publishesFor });
    this.dueMessages = new DueMessages({ ...options, proposer, threads, sessions, publishesFor });
    this.memory.groupMessages.onReturned = client => this.groupReturns.visit(client);
    const sweeps = (replica: Replica) => this.sweeper.sweeps(replica);
    const refuse = this.refuse.bind(this);
    this.router = new RangeRouter(proposer, this.memory, { ...options, attachments, sweeps, reads, refuse });
    reads.serve(READ.MEMBER, read => serveMember(read, this.localSessions));
    reads.serve(READ.BOUNDS, read => serveBounds(read, this.localSessions));
    reads.serve(READ.NOTE, read => serveNote(read, this.localSessions, this.options.engine));
  }

  get mustRoute(): boolean {
    return this.router.hasLines;
  }

  /** True once the store can serve its threads. A store that has all ranges waits until they have caught up. */
  get isComplete(): boolean {
    const { directory, hasAllRanges } = this.proposer;
    return this.isCaughtUp || (directory.ranges.length > 0 && !hasAllRanges);
  }

  /** True if the sessions of this thread's earlier incarnations are detached in all ranges. */
  get hasDetachedEarlier(): boolean {
    return this.hasStarted && this.restart.isSettled;
  }

  /** Returns the up-to-date sessions of the local replicas, whichever there are. */
  get localSessions(): Sessions {
    this.memory.refresh(this.options.engine);
    return this.memory;
  }

  route(rangeRequest: RangeRequest): void {
    if (rangeRequest.command[0] === INBOX_COMMAND.ATTACH) this.numbers.route(rangeRequest);
    else this.router.route(rangeRequest);
  }

  /** Proposes a command for whose result no caller waits. */
  submit(write: (command: ByteWriter) => void, canWait = false): void {
    write(this.proposer.begin(SELF, 0));
    this.proposer.end(canWait);
  }

  /** Returns the tenant placements of the first range, or undefined while a range has no local replica. */
  get placements(): Placements | undefined {
    return this.proposer.coprocessors[0]?.placements;
  }

  /** Proposes one step of a tenant's move to the range that contains `key`. */
  proposePlacement(placement: Placement, key: Uint8Array): void {
    const command = writePlacement(new ByteWriter(64).u8(INBOX_COMMAND.PLACE), placement);
    this.proposer.submitTo(key, command.u53(this.options.nowMs()).view());
  }

  /** Returns the number of sessions in the local replicas. */
  get storedCount(): number {
    return this.localSessions.count;
  }

  /** Returns the number of import steps from the source `store` that all ranges have applied. */
  importedSteps(store: number): number {
    return stepsInAll(this.proposer.coprocessors, store, this.options.engine);
  }

  measure(counters: CounterBlock): void {
    measureSessions(this.proposer.directory.replicas, counters);
    measureDelayed(this.memory.delayed, client => this.sweeper.replicaOf(client), counters);
    for (const [reason, count] of this.drops.entries()) counters.values[DROPS + reason]! += count;
    this.drops.fill(0);
  }

  /** Calls `done` with true when all nodes have the filters of the ranges in `span`, and with false after a time-out. */
  announceAll(span: Boundary, done: (isDone: boolean) => void): void {
    this.rangeFilters.announceAll(span, done);
  }

  // -- Requests ------------------------------------------------------------------------------------------------

  owns(op: Op): boolean {
    return op >= OP.INBOX_ATTACH && op <= OP.INBOX_DELAYED_DELETE;
  }

  /** Handles a request from an mqtt thread. `body` need only be valid during the call. */
  handle(peer: number, op: Op, callId: number, body: ByteReader): void {
    if (op === OP.INBOX_PULL) {
      const { attachment, fromSeq, credit } = this.pull.over(body);
      return this.attachments.grant(peer, attachment, fromSeq, credit);
    }
    const kind = COMMAND_OF[op]!;
    if (kind === INBOX_COMMAND.INSERT && this.fullRanges.refuses(body))
      return this.replyWith(peer, callId, Uint8Array.of(STATUS.UNAVAILABLE, DISK_FULL));
    if (kind === INBOX_COMMAND.DELAYED_DELETE && this.proposer.directory.version < DELAYED_VERSION)
      return this.reply(peer, callId, STATUS.UNAVAILABLE);
    // Under overload, refuse only requests. Commands that record facts, such as ACKED and DETACH, must still be
    // proposed.
    const isFull = this.proposer.isFull || (this.fanout.isFull && kind === INBOX_COMMAND.INSERT);
    if (isFull && CANCELLABLE.has(kind)) return this.refuse(peer, callId, kind, body, true);
    if (kind === INBOX_COMMAND.ATTACH) return this.claims.attach(peer, callId, body);
    if (this.isOfLost(kind, body)) return this.reply(peer, callId, STATUS.GONE);
    if (kind === INBOX_COMMAND.INSERT && this.fanout.take(peer, callId, body)) return;
    const command = this.proposer.begin(peer, callId).u8(kind);
    command.raw(body.bytes, body.position, body.end);
    this.proposer.end(op === OP.INBOX_ACKED);
  }

  /** Returns true for a DETACH or ACKED of a connection that has lost its session. It would go to all ranges. */
  private isOfLost(kind: CommandKind, body: ByteReader): boolean {
    if (kind !== INBOX_COMMAND.DETACH && kind !== INBOX_COMMAND.ACKED) return false;
    const { position } = body;
    const attachment = body.u53();
    body.position = position;
    return this.attachments.isLost(attachment);
  }

  // -- Results -------------------------------------------------------------------------------------------------

  applied(peer: number, callId: number, command: ByteReader, output: ByteReader | undefined): void {
    const kind = command.u8() as CommandKind;
    if (kind === INBOX_COMMAND.ATTACH) return this.claims.applied(peer, callId, command, output);
    if (kind === INBOX_COMMAND.INSERT_CHUNK) return this.fanout.applied(callId, output);
    if (kind === INBOX_COMMAND.DETACH) this.attachments.remove(command.u53());
    else if (kind === INBOX_COMMAND.WILL_DONE)
      this.sweeper.willDone({ tenant: command.text(), clientId: command.text(), instance: command.u53() });
    if (peer === SELF || callId === 0) return;
    // Without its output, nobody knows whether the range has refused the command.
    if (output === undefined)
      return this.reply(peer, callId, kind === INBOX_COMMAND.DETACH ? STATUS.OK : STATUS.UNAVAILABLE);
    const { bytes, position, end } = output;
    // The tenant is moving, or has moved, to another store group.
    if (kind === INBOX_COMMAND.INSERT && bytes[position] === STATUS.NO_QUORUM) this.refuseLater(peer, callId);
    else if (kind === INBOX_COMMAND.SUBSCRIBE && bytes[position] === STATUS.OK)
      this.subscribed(peer, callId, command, copyOf(bytes, position, end));
    else this.out.reply(peer, callId, bytes, position, end);
  }

  /** Replies to a SUBSCRIBE that has been applied, once all nodes send its messages. */
  private subscribed(peer: number, callId: number, command: ByteReader, reply: Uint8Array): void {
    const client = this.attachments.get(command.u53());
    if (client === undefined) return this.reply(peer, callId, STATUS.GONE);
    this.rangeFilters.whenInEffect(peer, client, readSubscriptions(command), isInEffect =>
      this.replyWith(peer, callId, isInEffect ? reply : Uint8Array.of(STATUS.NO_QUORUM)),
    );
  }

  private refuseLater(peer: number, callId: number): void {
    this.refused.push({ peer, callId, dueMs: this.options.monotonicMs() + TIMINGS.refuseAfterMs });
  }

  /** Detaches a session whose connection is gone. */
  private detachOrphan({ attachment, expirySeconds }: Connection, will: number): void {
    const nowMs = this.options.nowMs();
    const detached = { attachment, expirySeconds, nowMs, will, sentSeq: Number.MAX_SAFE_INTEGER };
    this.submit(command => writeDetach(command.u8(INBOX_COMMAND.DETACH), detached));
  }

  /**
   * On a time-out, keeps proposing facts (ACKED, DETACH) and drops requests (ATTACH, INSERT), which the client may have
   * retried on another node.
   */
  timedOut(peer: number, callId: number, command: ByteReader): boolean | 'waits' {
    const kind = command.u8() as CommandKind;
    const waits = this.waits(peer, callId, kind, command);
    if (kind === INBOX_COMMAND.INSERT_CHUNK) this.fanout.timedOut(callId);
    if (waits) return 'waits';
    if (peer !== SELF) this.reply(peer, callId, STATUS.NO_QUORUM);
    return !CANCELLABLE.has(kind);
  }

  /** Returns true for a message, or a chunk of one, that must not time out. `body` is positioned behind the kind. */
  private waits(peer: number, callId: number, kind: CommandKind, body: ByteReader): boolean {
    if (kind === INBOX_COMMAND.INSERT_CHUNK) return this.fanout.waits(callId);
    return (
      kind === INBOX_COMMAND.INSERT && peer !== SELF && waitsForRanges(body, this.proposer, this.attachments)
    );
  }

  /**
   * Refuses a request of which nothing has been queued. If there is no room for a message that would wait, UNAVAILABLE
   * closes its publisher's connection.
   */
  private refuse(peer: number, callId: number, kind: CommandKind, body: ByteReader, isFull: boolean): void {
    const closes = isFull && this.waits(peer, callId, kind, body);
    if (peer !== SELF) this.reply(peer, callId, closes ? STATUS.UNAVAILABLE : STATUS.NO_QUORUM);
    else if (kind !== INBOX_COMMAND.INSERT_CHUNK) return;
    else if (this.fanout.waits(callId)) this.fanout.applied(callId, undefined);
    else this.fanout.timedOut(callId);
  }

  private reply(peer: number, callId: number, status: Status): void {
    if (callId !== 0) this.replyWith(peer, callId, Uint8Array.of(status));
  }

  private replyWith(peer: number, callId: number, body: Uint8Array): void {
    this.out.reply(peer, callId, body);
  }

  // -- Events of the local replicas ----------------------------------------------------------------------------

  readonly queued = (session: Session, seq: number, bytes: Uint8Array, start: number, end: number): void => {
    this.dispatcher.queued(session, seq, bytes, start, end);
  };

  sessionLost(attachment: number): void {
    this.lost.push(attachment);
  }

  /** Every replica sees the drop, so only the leader counts it. */
  readonly dropped = (client: Client, reason: Drop, messages: number): void => {
    if (this.sweeper.sweeps(this.sweeper.replicaOf(client))) this.drops[reason]! += messages;
  };

  /** Also logs the messages that expire with a session. Every replica sees the end, so only the leader reports it. */
  sessionEnded(session: Session, reason: SessionEnd): void {
    if (!this.sweeper.sweeps(this.sweeper.replicaOf(session))) return;
    this.options.onSessionEnded?.(session, reason);
    const { tenant, clientId, queueMessages: messages, expirySeconds } = session;
    if (reason !== 'expired' || messages === 0) return;
    this.expiryLog.write(
      () => ({ tenant, clientId, messages, expirySeconds }),
      'a session has expired with messages in its queue; the client chooses the expiry in MQTT 5, and limits.sessionExpirySecondsMax bounds it in all versions; messages of shared groups go to other members',
    );
  }

  reset(): void {
    this.dispatcher.reset();
  }

  /** Sends the replies, pushes and wills that a turn has produced. Call it after each turn of the store. */
  turned(): void {
    const { localSessions: sessions, options, out, attachments, pullServer } = this;
    this.fanout.turned();
    if (!this.hasStarted && this.proposer.directory.ranges.length > 0) this.begin();
    this.catchUp();
    pullServer.follow();
    attachments.follow();
    this.dispatcher.settled(sessions, options.engine);
    this.claims.turned(sessions);
    this.sweeper.publish(sessions, options.engine);
    this.groupReturns.turned();
    this.dueMessages.turned();
    this.keySpaceReports.flush(this.proposer.directory.genesis);
    this.rangeFilters.turned();
    if (out.count > 0) out.sendAll(options.send);
    // A connection must have the reply to its ATTACH before it can understand this.
    if (this.lost.length > 0) this.notifyLost(sessions);
    pullServer.flush();
    attachments.flush();
  }

  private notifyLost({ attached }: Sessions): void {
    for (const attachment of this.lost.splice(0)) {
      const owner = this.dispatcher.ownerOf(attachment);
      // A failed transaction may have undone the loss.
      if (owner === undefined || owner.fits(attached.get(attachment))) continue;
      this.dispatcher.notifyLost(owner);
      if (owner.peer >= 0) this.attachments.lost(attachment);
    }
  }

  private begin(): void {
    this.hasStarted = true;
    this.restart.begin();
  }

  /** Notes when all ranges are local and have applied all earlier commits. */
  private catchUp(): void {
    if (this.isCatchingUp || !this.proposer.hasAllRanges) return;
    this.isCatchingUp = true;
    this.readBarrier.after(() => {
      this.isCaughtUp = true;
      this.memory.refresh(this.options.engine);
      this.options.stored?.complete();
    }, Number.POSITIVE_INFINITY);
  }

  /** True if the service needs another turn even if no frame arrives. */
  get behind(): boolean {
    return (
      this.dispatcher.behind ||
      this.attachments.pending ||
      this.lost.length > 0 ||
      this.fanout.behind ||
      this.sweeper.behind ||
      this.groupReturns.behind ||
      this.dueMessages.behind ||
      this.rangeFilters.isPending ||
      this.out.count > 0
    );
  }

  // -- Ticks and lost threads ----------------------------------------------------------------------------------

  /** Handles retries and time-outs. Call it ten times a second. */
  tick(): void {
    this.fullRanges.update(this.options.clusterView?.(), this.options.store());
    this.attachments.tick();
    this.pullServer.tick();
    this.updateAllowance();
    if (!this.proposer.isBehind) this.dueMessages.tick();
  }

  /** Runs the periodic work of the inbox. Call it about once a second. */
  second(): void {
    const { options } = this;
    const nowMs = options.nowMs();
    this.dispatcher.nowMs = nowMs;
    this.rangeFilters.tick();
    this.refused.refuseOverdue(options.monotonicMs());
    if (this.hasStarted) this.restart.second();
    this.threads.tick();
    if (this.proposer.isBehind) return;
    this.sweeper.tick(this.localSessions, nowMs);
    this.groupReturns.tick();
    this.dueMessages.retry();
    this.router.sweep();
  }

  /** Detaches the sessions and drops the pending requests of an mqtt thread that has died. */
  peerLost(peer: number): void {
    this.proposer.forget(peer);
    this.router.forget(peer);
    this.threads.peerLost(peer);
    this.fanout.peerLost(peer);
    this.claims.peerLost(peer);
    this.refused.take(one => one.peer === peer);
    for (const connection of this.attachments.peerLost(peer)) this.detachOrphan(connection, WILL.KEEP);
  }
}

function limitsCommand(
  { queueMessagesMax, queueBytesMax, queueDropPolicy }: InboxLimits,
  allowance: Allowance,
): Buffer {
  return new ByteWriter(64)
    .u8(INBOX_COMMAND.LIMITS)
    .u53(queueMessagesMax)
    .u53(queueBytesMax)
    .u8(queueDropPolicy === 'newest' ? 0 : 1)
    .u53(allowance.readingBytes)
    .u53(allowance.stalledBytes)
    .copy();
}
