import { BoundedWait } from '../../base/bounded-wait.js';
import { ByteReader, ByteWriter } from '../../base/bytes.js';
import type { Log } from '../../base/env.js';
import { LimitedLog } from '../../base/limited-log.js';
import { type CounterBlock, QUEUED, QUEUED_BYTES, SESSIONS } from '../../base/metrics.js';
import { TIMINGS } from '../../base/timings.js';
import { OP, STATUS } from '../../contract/contract.js';
import {
  NOT_ATTACHED,
  readAttach,
  readAttached,
  WILL,
  writeAttached,
  writeDetach,
} from '../../contract/inbox.js';
import { writeSeqs } from '../../contract/inbox-messages.js';
import { type Placement, writePlacement } from '../../contract/placement.js';
import type { StoredClients } from '../../contract/stored-clients.js';
import { FrameBatch, type FrameSender } from '../../kv/coprocessor/frame-batch.js';
import { stepsInAll } from '../../kv/coprocessor/import-progress.js';
import {
  DELAYED_REFUSALS_MAX,
  type DelayedRefusal,
  type Placements,
} from '../../kv/coprocessor/placements.js';
import type { SnapshotEngine } from '../../kv/engine/engine.js';
import type { RangeProposer, RangeProposerOwner, RangeRequest } from '../../kv/propose/range-proposer.js';
import type { RangeReads } from '../../kv/propose/range-reads.js';
import type { ReadBarrier } from '../../kv/propose/read-barrier.js';
import { ONCE_VERSION } from '../../kv/replicated/records.js';
import type { HashKeys } from '../../topic/hash.js';
import type { ApplyListener, InboxCoprocessor } from '../inbox.js';
import { CANCELLABLE, COMMAND_OF, INBOX_COMMAND, OWNER_BYTES } from '../state/commands.js';
import type { QueueJournal } from '../state/journal.js';
import { ATTACH, type SessionEnd } from '../state/lifecycle.js';
import type { InboxLimits } from '../state/queue.js';
import type { Session } from '../state/session.js';
import { nameOf, Sessions } from '../state/sessions.js';
import { ChunkedFanout, serveBounds } from './chunked-fanout.js';
import { Dispatcher } from './dispatcher.js';
import { serveMember } from './group-members.js';
import { serveNote } from './note-sweep.js';
import { RangeRouter } from './range-router.js';
import { READ } from './read-kinds.js';
import { StoredFilters } from './stored-filters.js';
import { Sweeper } from './sweeper.js';

export interface InboxServiceOptions {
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
  /** Sends a frame to another thread of this node. */
  readonly send: FrameSender;
  readonly congested: (peer: number) => boolean;
  /** Returns true if a store of the cluster is known to be gone. */
  readonly isGone: (store: number) => boolean;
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

/** An ATTACH that waits until an earlier will of its client has been published. */
interface Parked {
  readonly name: string;
  readonly peer: number;
  readonly callId: number;
  readonly body: Buffer;
  readonly dueMs: number;
}

/** The peer number of a command that the store proposed itself, or whose caller is gone. */
const SELF = -1;
/** From this range version on (RANGE_VERSION in kv/replicated/records.ts), all replicas understand INSERT_CHUNK. */
const CHUNKS_VERSION = 3;
/**
 * A superseded ATTACH older than this is not retried. Its client may have given up, and a retry would end the newer
 * session.
 */
const SUPERSEDED_RETRY_MS = 1000;
/** Commands from this thread's previous incarnation may still be applied for this long after a restart. */
const PREVIOUS_INCARNATION_MS = 60_000;
const EXPIRY_LINES_PER_SECOND_MAX = 20;

/**
 * Serves the persistent-session requests of this node's mqtt threads. Each request becomes a command to the cluster's
 * ranges, and is answered when the local replica has applied it. `Dispatcher` pushes messages to this node's
 * connections from the local replica, and the leader's `Sweeper` does the background work.
 *
 * A connection that has no stored session and asks for none costs no command.
 */
export class InboxService implements RangeProposerOwner, ApplyListener {
  /** The proposer is set by `open`, after construction, because it needs this service as its owner. */
  proposer!: RangeProposer<InboxCoprocessor>;
  reads!: RangeReads;
  private readBarrier!: ReadBarrier;
  private router!: RangeRouter;
  readonly memory: Sessions;
  private readonly options: InboxServiceOptions;
  private readonly dispatcher: Dispatcher;
  private readonly sweeper: Sweeper;
  /** Tells match threads which filters the stored sessions subscribe to. */
  readonly filters: StoredFilters;
  private readonly fanout: ChunkedFanout;
  private readonly out = new FrameBatch();
  readonly prelude: Buffer;
  private readonly parked = new BoundedWait<Parked>(({ peer, callId }) =>
    this.reply(peer, callId, STATUS.UNAVAILABLE),
  );
  /** The delayed refusals of INSERT requests for tenants that have moved out. */
  private readonly refused = new BoundedWait<DelayedRefusal>(
    ({ peer, callId }) => this.reply(peer, callId, STATUS.NO_QUORUM),
    DELAYED_REFUSALS_MAX,
  );
  private readonly expiryLog: LimitedLog;
  private claims = 0;
  private hasStarted = false;
  /** The attachments that may have lost their sessions. They may belong to this node or to another. */
  private lost: number[] = [];
  private detachPreviousUntilMs = 0;
  /** True once the local replicas hold everything that was stored before this node started. */
  isComplete = false;

  constructor(options: InboxServiceOptions) {
    const { limits, mqttPeers, seed, send, congested } = options;
    this.options = options;
    this.memory = new Sessions(
      options.journal,
      options.hashKeys,
      (tenant, want) => this.filters.changed(tenant, want),
      () => this.reset(),
      options.stored,
    );
    const submit = (write: (command: ByteWriter) => void) => this.submit(write);
    this.sweeper = new Sweeper(mqttPeers, seed, submit);
    this.dispatcher = new Dispatcher({
      send,
      congested,
      expired: (attachment, seqs) =>
        this.submit(command => writeSeqs(command.u8(INBOX_COMMAND.ACKED), attachment, seqs), true),
    });
    this.filters = new StoredFilters(send);
    const warn = (fields: object, message: string) => options.log.warn(fields, message);
    this.expiryLog = new LimitedLog(warn, EXPIRY_LINES_PER_SECOND_MAX, options.monotonicMs);
    this.fanout = new ChunkedFanout({
      chunkSessions: options.chunkSessions,
      propose: (number, from, to, body) => {
        this.proposer.begin(SELF, number).u8(INBOX_COMMAND.INSERT_CHUNK).text(from).text(to).raw(body);
        this.proposer.end();
      },
      tracksChunks: () => this.proposer.directory.version >= ONCE_VERSION,
      reads: () => this.reads,
      boundariesIn: span => this.proposer.boundariesIn(span),
      sessions: () => (this.proposer.directory.version >= CHUNKS_VERSION ? this.localSessions : undefined),
      refuseLater: (peer, callId) => this.refuseLater(peer, callId),
      reply: (peer, callId, body) => this.replyWith(peer, callId, body),
    });
    const { queueMessagesMax, queueBytesMax, queueDropPolicy } = limits;
    this.prelude = new ByteWriter(32)
      .u8(INBOX_COMMAND.LIMITS)
      .u53(queueMessagesMax)
      .u53(queueBytesMax)
      .u8(queueDropPolicy === 'newest' ? 0 : 1)
      .copy();
  }

  open(proposer: RangeProposer<InboxCoprocessor>, readBarrier: ReadBarrier, reads: RangeReads): void {
    this.reads = reads;
    this.proposer = proposer;
    this.readBarrier = readBarrier;
    const timedOut = this.timedOut.bind(this);
    this.router = new RangeRouter(proposer, this.memory, { ...this.options, reads, timedOut });
    reads.serve(READ.MEMBER, read => serveMember(read, this.localSessions));
    reads.serve(READ.BOUNDS, read => serveBounds(read, this.localSessions));
    reads.serve(READ.NOTE, read => serveNote(read, this.localSessions, this.options.engine));
  }

  get mustRoute(): boolean {
    return this.router.hasLines;
  }

  /** Returns the up-to-date sessions, or undefined while a range has no local replica. */
  get sessions(): Sessions | undefined {
    return this.router.loadedSessions;
  }

  /** Returns the up-to-date sessions of the local replicas, whichever there are. */
  get localSessions(): Sessions {
    this.memory.refresh(this.options.engine);
    return this.memory;
  }

  route(rangeRequest: RangeRequest): void {
    this.router.route(rangeRequest);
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

  /** Returns the number of sessions that the cluster stores. */
  get storedCount(): number {
    return this.sessions?.count ?? 0;
  }

  /** Returns the number of import steps from the source `store` that all ranges have applied. */
  importedSteps(store: number): number {
    return stepsInAll(this.proposer.coprocessors, store, this.options.engine);
  }

  /**
   * Updates the gauges of offline sessions and queued messages. An offline session belongs to no node, so only the
   * leader of the first range counts it, and a sum over all nodes counts it once.
   */
  measure({ values }: CounterBlock): void {
    const { sessions } = this;
    if (sessions === undefined) return;
    values[SESSIONS + 2] = this.proposer.leadsFirst ? sessions.count - sessions.attached.size : 0;
    values[QUEUED] = sessions.messages;
    values[QUEUED_BYTES] = this.proposer.coprocessors.reduce((sum, { tally }) => sum + tally.total.bytes, 0);
  }

  // -- Requests ------------------------------------------------------------------------------------------------

  owns(op: number): boolean {
    return op >= OP.INBOX_ATTACH && op <= OP.INBOX_RELEASED;
  }

  /** Handles a request from an mqtt thread. `body` need only be valid during the call. */
  handle(peer: number, op: number, callId: number, body: ByteReader): void {
    if (op === OP.INBOX_PULL) return this.dispatcher.grant(peer, body);
    const kind = COMMAND_OF[op]!;
    // Under overload, refuse only requests. Commands that record facts, such as ACKED and DETACH, must still be
    // proposed.
    const isFull = this.proposer.isFull || (this.fanout.isFull && kind === INBOX_COMMAND.INSERT);
    if (isFull && CANCELLABLE.has(kind)) return this.reply(peer, callId, STATUS.NO_QUORUM);
    if (kind === INBOX_COMMAND.ATTACH) return this.attach(peer, callId, body);
    if (kind === INBOX_COMMAND.INSERT && this.fanout.take(peer, callId, body)) return;
    const command = this.proposer.begin(peer, callId).u8(kind);
    command.raw(body.bytes, body.position, body.end);
    this.proposer.end(op === OP.INBOX_ACKED);
  }

  private attach(peer: number, callId: number, body: ByteReader): void {
    const at = body.position;
    const { tenant, clientId, expirySeconds, hasWill } = readAttach(body);
    const kept = Buffer.from(body.bytes.subarray(at, body.end));
    if (expirySeconds > 0 || hasWill) return this.claim(peer, callId, kept);
    this.readBarrier.after(() => {
      if (this.isUnknown(tenant, clientId)) this.replyWith(peer, callId, NOT_ATTACHED_REPLY);
      else this.claim(peer, callId, kept);
    });
  }

  /**
   * Returns true if the client has nothing stored, or if that cannot be checked because a range has no local replica.
   */
  private isUnknown(tenant: string, clientId: string): boolean {
    const { sessions } = this;
    if (sessions === undefined) return true;
    // The client's session may be in the store group to which its tenant has moved.
    if (this.placements!.isMovedOut(tenant)) return false;
    const isThere = sessions.load(tenant, clientId, this.options.engine) !== undefined;
    return !isThere && !sessions.firedWills.has(nameOf(tenant, clientId));
  }

  private claim(peer: number, callId: number, body: Uint8Array): void {
    this.claims = (this.claims + 1) >>> 0;
    const coprocessor = this.router.coprocessorFor(readAttach(new ByteReader(body)));
    const command = this.proposer.begin(peer, callId).u8(INBOX_COMMAND.ATTACH);
    command.u53(this.options.store()).u53(this.proposer.incarnation).u32(this.claims);
    command.u53(coprocessor?.meta.newest ?? 0).raw(body);
    this.proposer.end();
  }

  // -- Results -------------------------------------------------------------------------------------------------

  applied(peer: number, callId: number, command: ByteReader, output: ByteReader | undefined): void {
    const kind = command.u8();
    if (kind === INBOX_COMMAND.ATTACH) return this.attached(peer, callId, command, output);
    if (kind === INBOX_COMMAND.INSERT_CHUNK) return this.chunkApplied(callId, command, output);
    if (kind === INBOX_COMMAND.DETACH) this.dispatcher.detach(command.u53());
    else if (kind === INBOX_COMMAND.WILL_DONE)
      this.sweeper.willDone({ tenant: command.text(), clientId: command.text(), instance: command.u53() });
    if (peer === SELF || callId === 0) return;
    const { bytes, position, end } = output ?? this.router.inferOutput(kind, command);
    // The tenant is moving, or has moved, to another store group.
    if (kind === INBOX_COMMAND.INSERT && bytes[position] === STATUS.NO_QUORUM) this.refuseLater(peer, callId);
    else this.out.reply(peer, callId, bytes, position, end);
  }

  private refuseLater(peer: number, callId: number): void {
    this.refused.push({ peer, callId, dueMs: this.options.monotonicMs() + TIMINGS.refuseAfterMs });
  }

  private chunkApplied(number: number, command: ByteReader, output: ByteReader | undefined): void {
    command.text();
    command.text();
    this.fanout.applied(number, output ?? this.router.inferOutput(INBOX_COMMAND.INSERT, command));
  }

  private attached(peer: number, callId: number, command: ByteReader, output: ByteReader | undefined): void {
    const owner = command.position;
    command.position += OWNER_BYTES;
    const at = command.position;
    if (output === undefined) {
      // The ATTACH was applied but its output was lost. Repeating it with the same owner fields returns the output
      // again.
      this.proposer.begin(peer, callId).u8(INBOX_COMMAND.ATTACH).raw(command.bytes, owner, command.end);
      return this.proposer.end();
    }
    const outcome = output.u8();
    if (outcome === ATTACH.SUPERSEDED) {
      if (peer === SELF) return;
      const isStale = this.options.nowMs() - readAttach(command).nowMs > SUPERSEDED_RETRY_MS;
      if (isStale) return this.reply(peer, callId, STATUS.UNAVAILABLE);
      return this.claim(peer, callId, command.bytes.subarray(at, command.end));
    }
    if (outcome === ATTACH.LATER) {
      const { tenant, clientId } = readAttach(command);
      const body = Buffer.from(command.bytes.subarray(at, command.end));
      const dueMs = this.options.monotonicMs() + TIMINGS.refuseAfterMs;
      if (peer !== SELF) this.parked.push({ name: nameOf(tenant, clientId), peer, callId, body, dueMs });
      return;
    }
    const start = output.position;
    output.u8();
    const { attachment, sessionPresent } = readAttached(output);
    if (peer === SELF) {
      // The caller is gone. This ATTACH discarded any will of an existing session, so keep the new will in its place.
      const will = sessionPresent ? WILL.KEEP : WILL.DISCARD;
      if (attachment !== 0) this.detachOrphan(attachment, readAttach(command).expirySeconds, will);
      return;
    }
    if (attachment !== 0) this.dispatcher.attach(peer, attachment);
    this.out.reply(peer, callId, output.bytes, start, output.end);
  }

  /** Detaches a session whose connection is gone. */
  private detachOrphan(attachment: number, expirySeconds: number, will: number): void {
    const nowMs = this.options.nowMs();
    const detached = { attachment, expirySeconds, nowMs, will, sentSeq: Number.MAX_SAFE_INTEGER };
    this.submit(command => writeDetach(command.u8(INBOX_COMMAND.DETACH), detached));
  }

  /**
   * On a time-out, keeps proposing facts (ACKED, DETACH) and drops requests (ATTACH, INSERT), which the client may have
   * retried on another node.
   */
  timedOut(peer: number, callId: number, command: ByteReader): boolean {
    if (peer !== SELF) this.reply(peer, callId, STATUS.NO_QUORUM);
    const kind = command.u8();
    if (kind === INBOX_COMMAND.INSERT_CHUNK) this.fanout.timedOut(callId);
    return !CANCELLABLE.has(kind);
  }

  private reply(peer: number, callId: number, status: number): void {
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

  /** Also logs the messages that expire with a session. Every replica sees the end, so only the leader reports it. */
  sessionEnded(session: Session, reason: SessionEnd): void {
    if (!this.proposer.leadsFirst) return;
    this.options.onSessionEnded?.(session, reason);
    const { tenant, clientId, queueMessages: messages, expirySeconds } = session;
    if (reason !== 'expired' || messages === 0) return;
    this.expiryLog.write(
      () => ({ tenant, clientId, messages, expirySeconds }),
      'a session has expired with messages in its queue; the client chooses the expiry in MQTT 5, and limits.sessionExpirySecondsMax bounds it in all versions',
    );
  }

  reset(): void {
    this.lost = [...this.dispatcher.attachments];
    this.dispatcher.reset();
    this.filters.begin();
  }

  /** Sends the replies, pushes and wills that a turn has produced. Call it after each turn of the store. */
  turned(): void {
    const { sessions, options, out } = this;
    this.fanout.turned();
    if (sessions !== undefined) {
      if (!this.hasStarted) this.begin();
      this.dispatcher.settled(sessions, options.engine);
      if (this.lost.length > 0) this.dispatcher.notifyLost(this.lost.splice(0), sessions);
      if (this.parked.length > 0) this.unpark(sessions);
      if (
        this.sweeper.mayPublish(this.proposer.ranges[0]!, options.monotonicMs) &&
        sessions.firedWills.size > 0
      )
        this.sweeper.publish(sessions, options.engine, out);
    }
    this.filters.flush(this.proposer.coprocessors[0]);
    if (out.count > 0) out.sendAll(options.send);
  }

  /** Starts to catch up with the leaders, once all ranges have local replicas. */
  private begin(): void {
    this.hasStarted = true;
    // The subscriptions are complete only when all earlier commits have been applied locally, so wait without a
    // time-out.
    this.readBarrier.after(() => this.complete(), Number.POSITIVE_INFINITY);
  }

  private complete(): void {
    this.isComplete = true;
    this.detachPreviousUntilMs = this.options.monotonicMs() + PREVIOUS_INCARNATION_MS;
    this.filters.complete();
    const { sessions } = this;
    this.options.stored?.complete();
    const [range] = this.proposer.ranges;
    this.detachPrevious(range?.descriptor?.members.length === 1 && (sessions?.deferredWills.size ?? 0) > 0);
  }

  /**
   * Detaches the sessions of this thread's previous incarnation. Proposes nothing if there are none: if two ranges were
   * bootstrapped separately, only one that was never written to can be discarded.
   */
  private detachPrevious(isAlone: boolean): void {
    const { proposer, options, sessions } = this;
    const self = options.store();
    let hasAny = isAlone;
    for (const session of sessions?.attached.values() ?? [])
      if (session.store === self && session.storeIncarnation !== proposer.incarnation) hasAny = true;
    if (!hasAny) return;
    this.submit(command =>
      command
        .u8(INBOX_COMMAND.DETACH_STORE)
        .u53(self)
        .u53(proposer.incarnation)
        .u53(options.nowMs())
        .u8(isAlone ? 1 : 0),
    );
  }

  private unpark(sessions: Sessions): void {
    for (const { peer, callId, body } of this.parked.take(({ name }) => !sessions.firedWills.has(name)))
      this.claim(peer, callId, body);
    this.parked.refuseOverdue(this.options.monotonicMs());
  }

  /** True if the service needs another turn even if no frame arrives. */
  get behind(): boolean {
    return (this.dispatcher.behind && this.proposer.hasAllRanges) || this.fanout.behind || this.out.count > 0;
  }

  // -- Ticks and lost threads ----------------------------------------------------------------------------------

  /** Handles an mqtt thread's reply to INBOX_WILL. `body` is positioned at the status. */
  answered(peer: number, callId: number, body: ByteReader): void {
    this.sweeper.answered(peer, callId, body, this.out);
  }

  /** Runs the periodic work of the inbox. Call it about once a second. */
  tick(): void {
    const { sessions, options } = this;
    const nowMs = options.nowMs();
    this.dispatcher.nowMs = nowMs;
    this.refused.refuseOverdue(options.monotonicMs());
    if (options.monotonicMs() < this.detachPreviousUntilMs) this.detachPrevious(false);
    if (sessions === undefined || !this.proposer.leadsFirst || this.proposer.isBehind) return;
    this.sweeper.tick(sessions, this.proposer.coprocessors[0]!.meta, nowMs);
    this.router.sweep();
    const gone = new Set<number>();
    for (const { store } of sessions.attached.values()) if (options.isGone(store)) gone.add(store);
    for (const store of gone)
      this.submit(command => command.u8(INBOX_COMMAND.DETACH_STORE).u53(store).u53(0).u53(nowMs).u8(0));
  }

  /** Detaches the sessions and drops the pending requests of an mqtt thread that has died. */
  peerLost(peer: number): void {
    this.proposer.forget(peer);
    this.router.forget(peer);
    this.sweeper.peerLost(peer, this.out);
    this.fanout.peerLost(peer);
    this.parked.take(one => one.peer === peer);
    this.refused.take(one => one.peer === peer);
    for (const attachment of this.dispatcher.attachmentsOf(peer)) {
      this.dispatcher.detach(attachment);
      const session = this.memory.attached.get(attachment);
      if (session !== undefined) this.detachOrphan(attachment, session.expirySeconds, WILL.KEEP);
    }
  }

  /** Publishes a will for the store of a node that has no mqtt threads. `body` is the body of an INBOX_WILL frame. */
  publishFor(peer: number, callId: number, body: ByteReader): void {
    this.sweeper.publishFor({ peer, callId }, body, this.out);
  }
}

const NOT_ATTACHED_REPLY = (() => {
  const writer = new ByteWriter(64).u8(STATUS.OK);
  writeAttached(writer, NOT_ATTACHED);
  return writer.copy();
})();
