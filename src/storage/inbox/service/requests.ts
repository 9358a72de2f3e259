import { BoundedWait } from '../../../common/base/bounded-wait.js';
import { ByteReader, type ByteWriter } from '../../../common/base/bytes.js';
import { TIMINGS } from '../../../common/base/timings.js';
import { DISK_FULL, OP, type Op, STATUS, type Status } from '../../../common/contract/contract.js';
import { readAttachment, readQueueReport, WILL, writeDetach } from '../../../common/contract/inbox.js';
import {
  InsertReader,
  TAKES_SOURCES,
  writeInsert,
  writeTargets,
} from '../../../common/contract/inbox-messages.js';
import { PullReader } from '../../../common/contract/inbox-push.js';
import { Message, readMessage } from '../../../common/contract/message.js';
import { readQos0Change } from '../../../common/contract/qos0.js';
import { OPTION, readSubscriptions } from '../../../common/contract/subscription.js';
import { isOrderedKey } from '../../../common/topic/topic.js';
import type { FrameBatch } from '../../kv/coprocessor/frame-batch.js';
import { DELAYED_REFUSALS_MAX, type DelayedRefusal } from '../../kv/coprocessor/placements.js';
import { copyOf } from '../../kv/keys.js';
import type { RangeProposer, RangeProposerOwner, RangeRequest } from '../../kv/propose/range-proposer.js';
import type { RangeReads } from '../../kv/propose/range-reads.js';
import type { RaftStore } from '../../kv/replicated/raft-store.js';
import type { Replica } from '../../kv/replicated/replica.js';
import type { RangeFilters } from '../announce/range-filters.js';
import { AttachLines } from '../attach/attach-lines.js';
import { AttachmentNumbers } from '../attach/attachment-numbers.js';
import { Claims } from '../attach/claims.js';
import type { AbandonedLoad } from '../background/abandoned-load.js';
import type { Sweeper } from '../background/sweeper.js';
import type { Backlogs } from '../backlog/backlogs.js';
import { CANCELLABLE, COMMAND_OF, type CommandKind, INBOX_COMMAND } from '../format/commands.js';
import { writeChunk } from '../format/message-commands.js';
import { readWillDone } from '../format/session-commands.js';
import type { InboxCoprocessor } from '../inbox.js';
import { ChunkedFanout } from '../insert/chunked-fanout.js';
import { FullRanges } from '../insert/full-ranges.js';
import { RangeRouter } from '../insert/range-router.js';
import { PART_PEER, SplitInserts } from '../insert/split-inserts.js';
import { waitsForRanges } from '../insert/waiting-inserts.js';
import type { Attachments, GatewayConnection } from '../push/attachments.js';
import { MessageReads } from '../push/message-reads.js';
import type { Sessions } from '../state/sessions.js';
import type { InboxServiceOptions } from './service.js';

/** The peer number of a command that the store proposed itself, or whose caller is gone. */
const SELF = -1;

/** The parts of the service that requests use. */
interface ServiceParts {
  readonly store: RaftStore;
  readonly proposer: RangeProposer<InboxCoprocessor>;
  readonly reads: RangeReads;
  readonly attachments: Attachments;
  readonly rangeFilters: RangeFilters;
  readonly sweeper: Sweeper;
  readonly backlogs: Backlogs;
  readonly abandoned: AbandonedLoad;
  readonly memory: Sessions;
  /** Returns `memory`, brought up to date. */
  readonly sessions: () => Sessions;
}

/**
 * Turns each request of an mqtt thread into commands to the ranges concerned, local or remote, and replies when they are
 * applied, refused or too late. `Claims` handles ATTACH, and `ChunkedFanout` the messages for very many sessions.
 */
export class InboxRequests implements RangeProposerOwner {
  /** While this is false, even a message whose publisher gets no reason code times out. */
  mayWait = true;
  readonly attachLines = new AttachLines(({ caller, callId }) =>
    this.reply(caller, callId, STATUS.NO_QUORUM),
  );
  readonly fanout: ChunkedFanout;
  readonly fullRanges = new FullRanges();
  readonly claims: Claims;
  readonly router: RangeRouter;
  private readonly splitInserts: SplitInserts;
  private readonly messageReads: MessageReads;
  private readonly numbers: AttachmentNumbers;
  private readonly proposer: RangeProposer<InboxCoprocessor>;
  private readonly attachments: Attachments;
  private readonly parts: ServiceParts;
  private readonly options: InboxServiceOptions;
  private readonly out: FrameBatch;
  private readonly pull = new PullReader();
  private readonly insert = new InsertReader();
  private readonly insertBody = new ByteReader();
  /** The delayed refusals of INSERT requests for tenants that have moved out. */
  private readonly refused = new BoundedWait<DelayedRefusal>(
    ({ peer, callId }) => this.reply(peer, callId, STATUS.NO_QUORUM),
    DELAYED_REFUSALS_MAX,
  );

  /** `out` collects the replies of a turn. */
  constructor(options: InboxServiceOptions, out: FrameBatch, parts: ServiceParts) {
    this.options = options;
    this.out = out;
    this.fanout = new ChunkedFanout({
      chunkSessions: options.chunkSessions,
      abandoned: parts.abandoned,
      propose: (number, from, to, body) => {
        writeChunk(this.proposer.begin(SELF, number), from, to).raw(body);
        this.proposer.end();
      },
      split: (peer, callId, body) => this.handleBySource(peer, callId, body),
      waits: body => this.mayWait && waitsForRanges(new ByteReader(body), this.attachments),
      onTimeOut: body => this.router.onRefused(new ByteReader(body)),
      reads: () => this.parts.reads,
      boundariesIn: span => this.proposer.boundariesIn(span),
      sessions: () => this.parts.sessions(),
      refuseLater: (peer, callId) => this.refuseLater(peer, callId),
      reply: (peer, callId, body) => this.replyToInsert(peer, callId, body),
    });
    const { store, proposer, reads, attachments, rangeFilters, sweeper, memory, sessions } = parts;
    this.parts = parts;
    this.proposer = proposer;
    this.attachments = attachments;
    this.numbers = new AttachmentNumbers(proposer, this.attachLines, store.env.random, options.isOnlyStore);
    const reply = this.replyWith.bind(this);
    this.messageReads = new MessageReads({ engine: options.engine, reads, attachments, sessions, reply });
    this.claims = new Claims({
      ...options,
      rangeFilters,
      proposer,
      numbers: this.numbers,
      reads,
      attachments,
      sessions,
      reply,
      detachOrphan: (connection, will) => this.detachOrphan(connection, will),
    });
    const sweeps = (replica: Replica) => sweeper.sweeps(replica);
    const refuse = this.refuse.bind(this);
    const splitInserts = new SplitInserts(attachments, this.replyToInsert.bind(this));
    this.splitInserts = splitInserts;
    this.router = new RangeRouter(proposer, memory, {
      ...options,
      attachments,
      sweeps,
      reads,
      refuse,
      waits: this.waits.bind(this),
      splitInserts,
    });
  }

  // -- Requests ------------------------------------------------------------------------------------------------

  /** Handles a request from an mqtt thread. `body` need only be valid during the call. */
  handle(peer: number, op: Op, callId: number, body: ByteReader): void {
    if (op === OP.INBOX_PULL) return this.attachments.grant(peer, this.pull.over(body));
    if (op === OP.INBOX_READ) return this.messageReads.handle(peer, callId, body.raw(body.remaining));
    if (op === OP.INBOX_HAS_CAPACITY) return this.requestHasCapacity(peer, callId, body);
    if (op === OP.INBOX_OWNER) return this.claims.findOwner(peer, callId, body);
    if (op === OP.INBOX_INSERT) return this.handleInsert(peer, callId, body);
    const kind = COMMAND_OF[op]!;
    // Under overload, refuse only requests. Commands that record facts, such as ACKED and DETACH, must still be
    // proposed.
    if (this.proposer.isFull && CANCELLABLE.has(kind)) return this.refuse(peer, callId, kind, body, true);
    if (kind === INBOX_COMMAND.ATTACH) return this.claims.attach(peer, callId, body);
    if (this.isOfLost(kind, body)) return this.reply(peer, callId, STATUS.GONE);
    this.propose(peer, callId, kind, body);
  }

  private handleInsert(peer: number, callId: number, body: ByteReader): void {
    const { proposer, fanout } = this;
    const insert = this.insert.over(this.insertBody.over(body.bytes, body.position, body.end)).readRest();
    const { count } = insert;
    if (this.router.followsRefusal(insert))
      return insert.hasSources
        ? this.handleBySource(peer, callId, body)
        : this.reply(peer, callId, STATUS.GONE);
    if (this.fullRanges.refuses(insert))
      return this.replyWith(peer, callId, Uint8Array.of(STATUS.UNAVAILABLE, DISK_FULL));
    if (proposer.isFull || fanout.isFull) return this.refuse(peer, callId, INBOX_COMMAND.INSERT, body, true);
    if (insert.isForOne) return this.proposeForOne(peer, callId, insert);
    if (fanout.take(peer, callId, body, insert)) return;
    if (!this.router.forwardPlain(peer, callId, insert))
      this.propose(peer, callId, INBOX_COMMAND.INSERT, body);
    if (count > 1) this.parts.store.pacer.add(0, count - 1);
  }

  private handleBySource(peer: number, callId: number, body: ByteReader): void {
    this.splitInserts.split(peer, callId, body, (partId, part) =>
      this.handleInsert(PART_PEER, partId, new ByteReader(part)),
    );
  }

  /** Proposes a chunk that holds one client. No client id contains U+0000, so none lies between its two bounds. */
  private proposeForOne(
    peer: number,
    callId: number,
    { tenant, publisher: clientId, part }: InsertReader,
  ): void {
    const command = writeChunk(this.proposer.begin(peer, callId), clientId, `${clientId}\x01`);
    writeInsert(command, tenant, 0, 0, '', true, readMessage(part, new Message()));
    writeTargets(command, []);
    this.proposer.end();
  }

  private propose(peer: number, callId: number, kind: CommandKind, body: ByteReader): void {
    this.proposer.begin(peer, callId).u8(kind).raw(body.bytes, body.position, body.end);
    this.proposer.end(kind === INBOX_COMMAND.ACKED);
  }

  private requestHasCapacity(peer: number, callId: number, body: ByteReader): void {
    this.parts.backlogs.requestHasCapacity(body.raw(body.remaining), reply =>
      this.replyWith(peer, callId, reply),
    );
  }

  /** Returns true for a DETACH or ACKED of a connection that has lost its session. It would go to all ranges. */
  private isOfLost(kind: CommandKind, body: ByteReader): boolean {
    if (kind !== INBOX_COMMAND.DETACH && kind !== INBOX_COMMAND.ACKED) return false;
    const { position } = body;
    const attachment = readAttachment(body);
    body.position = position;
    return this.attachments.isLost(attachment);
  }

  route(rangeRequest: RangeRequest): void {
    if (rangeRequest.command[0] === INBOX_COMMAND.ATTACH) this.numbers.route(rangeRequest);
    else this.router.route(rangeRequest);
  }

  get mustRoute(): boolean {
    return this.router.hasLines;
  }

  /** Proposes a command for whose result no caller waits. */
  submit(write: (command: ByteWriter) => void, canWait = false): void {
    write(this.proposer.begin(SELF, 0));
    this.proposer.end(canWait);
  }

  // -- Results -------------------------------------------------------------------------------------------------

  applied(peer: number, callId: number, command: ByteReader, output: ByteReader | undefined): void {
    const kind = command.u8() as CommandKind;
    if (kind === INBOX_COMMAND.ATTACH) return this.claims.applied(peer, callId, command, output);
    if (kind === INBOX_COMMAND.INSERT_CHUNK && peer === SELF) return this.fanout.applied(callId, output);
    if (kind === INBOX_COMMAND.DETACH) this.attachments.remove(readAttachment(command));
    else if (kind === INBOX_COMMAND.WILL_DONE) this.parts.sweeper.willDone(readWillDone(command));
    if (peer === SELF || callId === 0) return;
    // Without its output, nobody knows whether the range has refused the command.
    if (output === undefined)
      return this.reply(peer, callId, kind === INBOX_COMMAND.DETACH ? STATUS.OK : STATUS.UNAVAILABLE);
    const { bytes, position, end } = output;
    // The tenant is moving, or has moved, to another store group.
    if (kind === INBOX_COMMAND.INSERT && bytes[position] === STATUS.NO_QUORUM) this.refuseLater(peer, callId);
    else if (kind === INBOX_COMMAND.SUBSCRIBE && bytes[position] === STATUS.OK)
      this.subscribed(peer, callId, command, copyOf(bytes, position, end));
    else if (kind === INBOX_COMMAND.INSERT) this.replyToInsert(peer, callId, bytes, position, end);
    else this.out.reply(peer, callId, bytes, position, end);
  }

  private replyToInsert(
    peer: number,
    callId: number,
    bytes: Uint8Array,
    start = 0,
    end = bytes.length,
  ): void {
    if (peer === PART_PEER) return this.splitInserts.onReply(callId, bytes, start, end);
    const reply = this.out.begin(peer, OP.REPLY, callId).raw(bytes, start, end);
    if (bytes[start] === STATUS.OK) reply.u8(TAKES_SOURCES);
    this.out.end();
  }

  /** Replies to a SUBSCRIBE that has been applied, once all nodes send its messages. */
  private subscribed(peer: number, callId: number, command: ByteReader, reply: Uint8Array): void {
    const client = this.attachments.get(readAttachment(command));
    if (client === undefined) return this.reply(peer, callId, STATUS.GONE);
    const queuing = readSubscriptions(command).filter(
      ({ filter, options }) => (options & OPTION.QOS) > 0 || client.mayQueueQos0 || isOrderedKey(filter),
    );
    if (readQueueReport(command) && readQos0Change(command)) client.mayQueueQos0 = true;
    this.parts.rangeFilters.barriers.whenInEffect(peer, client, queuing, isInEffect =>
      this.replyWith(peer, callId, isInEffect ? reply : Uint8Array.of(STATUS.NO_QUORUM)),
    );
  }

  private refuseLater(peer: number, callId: number): void {
    this.refused.push({ peer, callId, dueMs: this.options.monotonicMs() + TIMINGS.refuseAfterMs });
  }

  /** Detaches a session whose connection is gone. */
  private detachOrphan({ attachment, expirySeconds }: GatewayConnection, will: number): void {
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
    if (kind === INBOX_COMMAND.INSERT_CHUNK && peer === SELF) this.fanout.timedOut(callId);
    if (waits) return 'waits';
    if (kind === INBOX_COMMAND.INSERT) this.router.onRefused(command);
    if (peer !== SELF) this.reply(peer, callId, STATUS.NO_QUORUM);
    return !CANCELLABLE.has(kind);
  }

  /** Returns true for a message, or a chunk of one, that must not time out. `body` is positioned behind the kind. */
  private waits(peer: number, callId: number, kind: CommandKind, body: ByteReader): boolean {
    if (kind === INBOX_COMMAND.INSERT_CHUNK) return peer === SELF && this.fanout.waits(callId);
    return (
      this.mayWait && kind === INBOX_COMMAND.INSERT && peer !== SELF && waitsForRanges(body, this.attachments)
    );
  }

  /**
   * Refuses a request of which nothing has been queued. If the queue is full and the message must not time out,
   * UNAVAILABLE closes its publisher's connection.
   */
  private refuse(peer: number, callId: number, kind: CommandKind, body: ByteReader, isFull: boolean): void {
    const closes = isFull && this.waits(peer, callId, kind, body);
    if (kind === INBOX_COMMAND.INSERT) this.router.onRefused(body);
    if (peer !== SELF) this.reply(peer, callId, closes ? STATUS.UNAVAILABLE : STATUS.NO_QUORUM);
    else if (kind !== INBOX_COMMAND.INSERT_CHUNK) return;
    else if (this.fanout.waits(callId)) this.fanout.applied(callId, undefined);
    else this.fanout.timedOut(callId);
  }

  private reply(peer: number, callId: number, status: Status): void {
    if (callId !== 0) this.replyWith(peer, callId, Uint8Array.of(status));
  }

  private replyWith(peer: number, callId: number, body: Uint8Array): void {
    if (peer === PART_PEER) this.splitInserts.onReply(callId, body, 0, body.length);
    else this.out.reply(peer, callId, body);
  }

  /** Sends the delayed refusals that are due. Call it about once a second. */
  second(): void {
    this.refused.refuseOverdue(this.options.monotonicMs());
  }

  /** Drops the pending requests of an mqtt thread that has died, and detaches its sessions. */
  peerLost(peer: number): void {
    this.proposer.forget(peer);
    this.router.forget(peer);
    this.fanout.peerLost(peer);
    this.splitInserts.peerLost(peer);
    this.claims.peerLost(peer);
    this.attachLines.forget(peer);
    this.refused.take(one => one.peer === peer);
    for (const connection of this.attachments.peerLost(peer)) this.detachOrphan(connection, WILL.KEEP);
  }
}
