import { ByteReader, ByteWriter } from '../../base/bytes.js';
import { type CounterBlock, QUEUED, QUEUED_BYTES, SESSIONS } from '../../base/metrics.js';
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
import { MOVING_MS_MAX, Withheld } from '../../kv/coprocessor/delayed-refusals.js';
import { FrameBatch, type FrameSender } from '../../kv/coprocessor/frame-batch.js';
import { stepsInAll } from '../../kv/coprocessor/import-progress.js';
import { isAwayInAny, type Placements } from '../../kv/coprocessor/placements.js';
import type { SnapshotEngine } from '../../kv/engine/engine.js';
import type { Boundary } from '../../kv/kv.js';
import type { RangeProposer, RangeProposerOwner, RangeRequest } from '../../kv/propose/range-proposer.js';
import type { ReadBarrier } from '../../kv/propose/read-barrier.js';
import { ONCE_VERSION } from '../../kv/replicated/records.js';
import type { HashKeys } from '../../topic/hash.js';
import type { ApplyListener, InboxCoprocessor } from '../inbox.js';
import { COMMAND_OF, INBOX_COMMAND, OWNER_BYTES, WANTED } from '../state/commands.js';
import { ATTACH } from '../state/lifecycle.js';
import type { InboxLimits } from '../state/queue.js';
import type { Session } from '../state/session.js';
import { nameOf, Sessions } from '../state/sessions.js';
import { ChunkedFanout } from './chunked-fanout.js';
import { Dispatcher } from './dispatcher.js';
import { RangeRouter } from './range-router.js';
import { StoredFilters } from './stored-filters.js';
import { Sweeper } from './sweeper.js';

export interface InboxServiceOptions {
  /** Where the store here keeps its replica. */
  readonly engine: SnapshotEngine;
  /** The id of that store, once it is open. */
  readonly store: () => number;
  readonly limits: InboxLimits;
  readonly hashKeys: HashKeys;
  /** Threads that publish wills, and stores that have it done where this node has none. It may change. */
  readonly mqttPeers: readonly number[];
  /** Random, for each life of this thread. */
  readonly seed: number;
  /** To other threads of this node. */
  readonly send: FrameSender;
  readonly congested: (peer: number) => boolean;
  /** Whether a store of the cluster is known to be gone. */
  readonly isGone: (store: number) => boolean;
  /** Where mqtt threads see of whom nothing is stored; left out in a cluster. */
  readonly stored?: StoredClients | undefined;
  /** The cluster's time, for what is stored; it may take a step when the node joins. Waits go by the other one. */
  readonly nowMs: () => number;
  readonly monotonicMs: () => number;
  /** Sessions that one entry puts a message into; only tests have others than the default. */
  readonly shareSessions?: number | undefined;
}

/** An ATTACH that waits for a will to be published. */
interface Parked {
  readonly name: string;
  readonly peer: number;
  readonly callId: number;
  readonly body: Buffer;
  readonly dueMs: number;
}

/** The store asks itself, or nobody waits any more. */
const SELF = -1;
/** From this level of the range on (RANGE_VERSION in kv/replicated/records.ts) all replicas know shares. */
const CHUNKS_VERSION = 3;
/** An ATTACH that was held up for longer is not asked again: its client may have given it up, and it would end the later session. */
const OUTRUN_MS = 1000;
const PARKED_MS = 10_000;
/** For so long something may still be under way that a former life of this thread has asked. */
const FORMER_MS = 60_000;

/**
 * Answers what the mqtt threads of this node ask about persistent sessions: as commands to the cluster's ranges, which are
 * done here as everywhere, and answered when they are. Connections of this node are served from the replica here
 * (`Dispatcher`); what nobody asks for is seen to by whoever leads (`Sweeper`).
 *
 * A connection that neither finds nor wants anything stored costs no command.
 */
export class InboxService implements RangeProposerOwner, ApplyListener {
  /** Set behind the constructor: both tell this. */
  proposer!: RangeProposer<InboxCoprocessor>;
  private reads!: ReadBarrier;
  private routing!: RangeRouter;
  readonly memory: Sessions;
  private readonly options: InboxServiceOptions;
  private readonly dispatcher: Dispatcher;
  private readonly sweeper: Sweeper;
  /** Who is told what stored sessions subscribe to. */
  readonly filters: StoredFilters;
  private readonly spread: ChunkedFanout;
  private readonly out = new FrameBatch();
  readonly prelude: Buffer;
  private parked: Parked[] = [];
  /** INSERTs for tenants that are away. */
  private readonly refused = new Withheld((peer, callId) => this.reply(peer, callId, STATUS.NO_QUORUM));
  private claims = 0;
  private hasBegun = false;
  /** Connections that may have no session any more, here or elsewhere. */
  private lost: number[] = [];
  private formerUntilMs = 0;
  /** All is here that was stored before this node came. */
  isComplete = false;

  constructor(options: InboxServiceOptions) {
    const { limits, mqttPeers, seed, send, congested } = options;
    this.options = options;
    this.memory = new Sessions(
      options.hashKeys,
      (tenant, want) => this.filters.changed(tenant, want),
      options.stored,
    );
    const submit = (write: (command: ByteWriter) => void) => this.submit(write);
    this.sweeper = new Sweeper(mqttPeers, seed, submit);
    this.dispatcher = new Dispatcher({
      ...{ send, congested },
      expired: (attachment, seqs) =>
        this.submit(command => writeSeqs(command.u8(INBOX_COMMAND.ACKED), attachment, seqs), true),
    });
    this.filters = new StoredFilters(send);
    this.spread = new ChunkedFanout({
      shareSessions: options.shareSessions,
      give: (number, from, to, body) => {
        this.proposer.begin(SELF, number).u8(INBOX_COMMAND.INSERT_SHARE).text(from).text(to).raw(body);
        this.proposer.end();
      },
      notesShares: () => this.proposer.level >= ONCE_VERSION,
      isAway: tenant => isAwayInAny(this.proposer.coprocessors, tenant),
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

  open(proposer: RangeProposer<InboxCoprocessor>, reads: ReadBarrier): void {
    this.proposer = proposer;
    this.reads = reads;
    this.routing = new RangeRouter(proposer, this.memory, this.options);
  }

  /** Undefined while not all ranges are here. */
  private get sessions(): Sessions | undefined {
    return this.routing.whole;
  }

  route(rangeRequest: RangeRequest): void {
    this.routing.route(rangeRequest);
  }

  /** Gives the range a command that nobody waits for. */
  submit(write: (command: ByteWriter) => void, canWait = false): void {
    write(this.proposer.begin(SELF, 0));
    this.proposer.end(canWait);
  }

  /** Undefined while there is no replica here. */
  get placements(): Placements | undefined {
    return this.proposer.coprocessors[0]?.placements;
  }

  /** Has the range with `key` take a step of a tenant's move. */
  reside(placement: Placement, key: Uint8Array): void {
    const command = writePlacement(new ByteWriter(64).u8(INBOX_COMMAND.PLACE), placement);
    this.proposer.order(key, command.u53(this.options.nowMs()).view());
  }

  /** Sessions that the cluster has. */
  get storedCount(): number {
    return this.sessions?.count ?? 0;
  }

  /** How many steps are done of what a former store hands over. */
  importedSteps(store: number): number {
    return stepsInAll(this.proposer.coprocessors, store, this.options.engine);
  }

  /** Shows how much is held. */
  measure({ values }: CounterBlock): void {
    const { sessions } = this;
    if (sessions === undefined) return;
    values[SESSIONS + 2] = sessions.count - sessions.attached.size;
    values[QUEUED] = sessions.messages;
    values[QUEUED_BYTES] = sessions.bytes;
  }

  // -- Requests ------------------------------------------------------------------------------------------------

  owns(op: number): boolean {
    return op >= OP.INBOX_ATTACH && op <= OP.INBOX_RELEASED;
  }

  /** What is kept of `body` is copied. */
  handle(peer: number, op: number, callId: number, body: ByteReader): void {
    if (op === OP.INBOX_PULL) return this.dispatcher.grant(peer, body);
    const kind = COMMAND_OF[op]!;
    // What has happened has to be noted all the same.
    const isFull = this.proposer.isFull || (this.spread.isFull && kind === INBOX_COMMAND.INSERT);
    if (isFull && WANTED.has(kind)) return this.reply(peer, callId, STATUS.NO_QUORUM);
    if (kind === INBOX_COMMAND.ATTACH) return this.attach(peer, callId, body);
    if (kind === INBOX_COMMAND.INSERT && this.isSpread(peer, callId, body)) return;
    const command = this.proposer.begin(peer, callId).u8(kind);
    command.raw(body.bytes, body.position, body.end);
    this.proposer.end(op === OP.INBOX_ACKED);
  }

  private isSpread(peer: number, callId: number, body: ByteReader): boolean {
    return this.spread.take(
      peer,
      callId,
      body,
      this.proposer.level >= CHUNKS_VERSION ? this.sessions : undefined,
    );
  }

  private attach(peer: number, callId: number, body: ByteReader): void {
    const at = body.position;
    const { tenant, clientId, expirySeconds, hasWill } = readAttach(body);
    const kept = Buffer.from(body.bytes.subarray(at, body.end));
    if (expirySeconds > 0 || hasWill) return this.claim(peer, callId, kept);
    this.reads.after(() => {
      if (this.isUnknown(tenant, clientId)) this.replyWith(peer, callId, NOTHING);
      else this.claim(peer, callId, kept);
    });
  }

  /** Nothing is stored of the client; nor can be found out, while there is no range. */
  private isUnknown(tenant: string, clientId: string): boolean {
    const { sessions } = this;
    if (sessions === undefined) return true;
    // What it has may be elsewhere.
    if (this.placements!.isMovedOut(tenant)) return false;
    const isThere = sessions.load(tenant, clientId, this.options.engine) !== undefined;
    return !isThere && !sessions.leftWills.has(nameOf(tenant, clientId));
  }

  private claim(peer: number, callId: number, body: Uint8Array): void {
    this.claims = (this.claims + 1) >>> 0;
    const holder = this.routing.holderOf(readAttach(new ByteReader(body)));
    const command = this.proposer.begin(peer, callId).u8(INBOX_COMMAND.ATTACH);
    command.u53(this.options.store()).u53(this.proposer.incarnation).u32(this.claims);
    command.u53(holder?.own.newest ?? 0).raw(body);
    this.proposer.end();
  }

  // -- What becomes of them ------------------------------------------------------------------------------------

  applied(peer: number, callId: number, command: ByteReader, output: ByteReader | undefined): void {
    const kind = command.u8();
    if (kind === INBOX_COMMAND.ATTACH) return this.attached(peer, callId, command, output);
    if (kind === INBOX_COMMAND.INSERT_SHARE) return this.shared(callId, command, output);
    if (kind === INBOX_COMMAND.DETACH) this.dispatcher.detach(command.u53());
    else if (kind === INBOX_COMMAND.WILL_DONE)
      this.sweeper.willDone({ tenant: command.text(), clientId: command.text(), instance: command.u53() });
    if (peer === SELF || callId === 0) return;
    const { bytes, position, end } = output ?? this.routing.presume(kind, command);
    // The tenant is on its way to other stores, or is there.
    if (kind === INBOX_COMMAND.INSERT && bytes[position] === STATUS.NO_QUORUM)
      this.refused.add(peer, callId, this.options.monotonicMs() + MOVING_MS_MAX);
    else this.out.reply(peer, callId, bytes, position, end);
  }

  private shared(number: number, command: ByteReader, output: ByteReader | undefined): void {
    command.text();
    command.text();
    this.spread.applied(number, output ?? this.routing.presume(INBOX_COMMAND.INSERT, command));
  }

  private attached(peer: number, callId: number, command: ByteReader, output: ByteReader | undefined): void {
    const owner = command.position;
    command.position += OWNER_BYTES;
    const at = command.position;
    if (output === undefined) {
      // It is done, and what was said is lost: the same owner is told again.
      this.proposer.begin(peer, callId).u8(INBOX_COMMAND.ATTACH).raw(command.bytes, owner, command.end);
      return this.proposer.end();
    }
    const outcome = output.u8();
    if (outcome === ATTACH.OUTRUN) {
      if (peer === SELF) return;
      const isStale = this.options.nowMs() - readAttach(command).nowMs > OUTRUN_MS;
      if (isStale) return this.reply(peer, callId, STATUS.UNAVAILABLE);
      return this.claim(peer, callId, command.bytes.subarray(at, command.end));
    }
    if (outcome === ATTACH.LATER) {
      const { tenant, clientId } = readAttach(command);
      const body = Buffer.from(command.bytes.subarray(at, command.end));
      const dueMs = this.options.monotonicMs() + PARKED_MS;
      if (peer !== SELF) this.parked.push({ name: nameOf(tenant, clientId), peer, callId, body, dueMs });
      return;
    }
    const start = output.position;
    output.u8();
    const { attachment, sessionPresent } = readAttached(output);
    if (peer === SELF) {
      // A will that was left in the session is gone by this, so the one that came with it stands for that.
      const will = sessionPresent ? WILL.KEEP : WILL.DISCARD;
      if (attachment !== 0) this.letGo(attachment, readAttach(command).expirySeconds, will);
      return;
    }
    if (attachment !== 0) this.dispatcher.attach(peer, attachment);
    this.out.reply(peer, callId, output.bytes, start, output.end);
  }

  /** Whoever had it, or asked for it, is gone. */
  private letGo(attachment: number, expirySeconds: number, will: number): void {
    const nowMs = this.options.nowMs();
    const detached = { attachment, expirySeconds, nowMs, will, sentSeq: Number.MAX_SAFE_INTEGER };
    this.submit(command => writeDetach(command.u8(INBOX_COMMAND.DETACH), detached));
  }

  /** What is known to have happened has to be noted. What was only wanted is left undone: it may be wanted elsewhere now. */
  timedOut(peer: number, callId: number, command: ByteReader): boolean {
    if (peer !== SELF) this.reply(peer, callId, STATUS.NO_QUORUM);
    const kind = command.u8();
    if (kind === INBOX_COMMAND.INSERT_SHARE) this.spread.late(callId);
    return !WANTED.has(kind);
  }

  private reply(peer: number, callId: number, status: number): void {
    if (callId !== 0) this.replyWith(peer, callId, Uint8Array.of(status));
  }

  private replyWith(peer: number, callId: number, body: Uint8Array): void {
    this.out.reply(peer, callId, body);
  }

  // -- What the replica here applies ---------------------------------------------------------------------------

  readonly queued = (session: Session, seq: number, bytes: Uint8Array, start: number, end: number): void => {
    this.dispatcher.queued(session, seq, bytes, start, end);
  };

  rangesIn(span: Boundary): number {
    return this.proposer.countIn(span);
  }

  taken(attachment: number): void {
    this.lost.push(attachment);
  }

  reset(): void {
    this.lost = [...this.dispatcher.attachments];
    this.dispatcher.reset();
    this.filters.begin();
  }

  /** The store has had its turn. */
  turned(): void {
    const { sessions, options, out } = this;
    this.spread.turned(sessions);
    if (sessions !== undefined) {
      if (!this.hasBegun) this.begin();
      this.dispatcher.settled(sessions, options.engine);
      if (this.lost.length > 0) this.dispatcher.tellLost(this.lost.splice(0), sessions);
      if (this.parked.length > 0) this.unpark(sessions);
      if (
        this.sweeper.mayPublish(this.proposer.ranges[0]!, options.monotonicMs) &&
        sessions.leftWills.size > 0
      )
        this.sweeper.publish(sessions, options.engine, out);
    }
    this.filters.flush(this.proposer.coprocessors[0]);
    if (out.count > 0) out.sendAll(options.send);
  }

  /** The range is here. */
  private begin(): void {
    this.hasBegun = true;
    // All subscriptions are known when that is here which was done before this node came, however long that takes.
    this.reads.after(() => this.complete(), Number.POSITIVE_INFINITY);
  }

  private complete(): void {
    this.isComplete = true;
    this.formerUntilMs = this.options.monotonicMs() + FORMER_MS;
    this.filters.complete();
    const { sessions } = this;
    this.options.stored?.complete();
    const [range] = this.proposer.ranges;
    this.leaveFormer(range?.descriptor?.members.length === 1 && (sessions?.putOff.size ?? 0) > 0);
  }

  /**
   * What a former life of this thread had is left. Nothing is said where there is nothing: of two ranges that were begun apart
   * from each other the one goes to which nothing was ever said.
   */
  private leaveFormer(isAlone: boolean): void {
    const { proposer, options, sessions } = this;
    const self = options.store();
    let isLeft = isAlone;
    for (const session of sessions?.attached.values() ?? [])
      if (session.store === self && session.lane !== proposer.incarnation) isLeft = true;
    if (!isLeft) return;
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
    const { parked } = this;
    this.parked = [];
    const nowMs = this.options.monotonicMs();
    for (const one of parked) {
      if (!sessions.leftWills.has(one.name)) this.claim(one.peer, one.callId, one.body);
      else if (one.dueMs <= nowMs) this.reply(one.peer, one.callId, STATUS.UNAVAILABLE);
      else this.parked.push(one);
    }
  }

  /** Whether there is something to be done that no frame will bring. */
  get behind(): boolean {
    return (this.dispatcher.behind && this.proposer.isWhole) || this.spread.behind || this.out.count > 0;
  }

  // -- Time and deaths -----------------------------------------------------------------------------------------

  /** An answer of an mqtt thread; `body` stands at its status. */
  answered(peer: number, callId: number, body: ByteReader): void {
    this.sweeper.answered(peer, callId, body, this.out);
  }

  /** About once a second. */
  tick(): void {
    const { sessions, options } = this;
    const nowMs = options.nowMs();
    this.dispatcher.nowMs = nowMs;
    this.refused.tick(options.monotonicMs());
    if (options.monotonicMs() < this.formerUntilMs) this.leaveFormer(false);
    if (sessions === undefined || !this.proposer.leadsFirst || this.proposer.isBehind) return;
    this.sweeper.tick(sessions, this.proposer.coprocessors[0]!.own, nowMs);
    this.routing.sweep();
    const gone = new Set<number>();
    for (const { store } of sessions.attached.values()) if (options.isGone(store)) gone.add(store);
    for (const store of gone)
      this.submit(command => command.u8(INBOX_COMMAND.DETACH_STORE).u53(store).u53(0).u53(nowMs).u8(0));
  }

  /** An mqtt thread died with its connections. */
  peerLost(peer: number): void {
    this.proposer.forget(peer);
    this.sweeper.peerLost(peer, this.out);
    this.spread.peerLost(peer);
    this.parked = this.parked.filter(one => one.peer !== peer);
    this.refused.forget(peer);
    for (const attachment of this.dispatcher.attachmentsOf(peer)) {
      this.dispatcher.detach(attachment);
      const session = this.memory.attached.get(attachment);
      if (session !== undefined) this.letGo(attachment, session.expirySeconds, WILL.KEEP);
    }
  }

  /** The store of a node without mqtt threads has a will to be published; `body` is that of INBOX_WILL. */
  publishFor(peer: number, callId: number, body: ByteReader): void {
    this.sweeper.publishFor({ peer, callId }, body, this.out);
  }
}

const NOTHING = (() => {
  const writer = new ByteWriter(64).u8(STATUS.OK);
  writeAttached(writer, NOT_ATTACHED);
  return writer.copy();
})();
