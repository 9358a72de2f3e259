import { BoundedWait } from '../../common/base/bounded-wait.js';
import { ByteReader, ByteWriter, NO_BYTES } from '../../common/base/bytes.js';
import type { MonotonicClock } from '../../common/base/env.js';
import { Fifo } from '../../common/base/fifo.js';
import { TIMINGS } from '../../common/base/timings.js';
import { OP, type Op, STATUS, type Status } from '../../common/contract/contract.js';
import { isNewer, statusWillBytes } from '../../common/contract/fence.js';
import { writeMessage } from '../../common/contract/message.js';
import type { Placement } from '../../common/contract/placement.js';
import {
  beginSetInBatch,
  endSetInBatch,
  forEachSet,
  OVERTAKEN,
  RetainReader,
  readLookup,
  writeExceededQuota,
  writeOvertaken,
  writePartialMark,
  writeRetainRest,
} from '../../common/contract/retain.js';
import type { RetainedPrefixes } from '../../common/contract/retained-prefixes.js';
import type { FrameSender } from '../kv/coprocessor/frame-batch.js';
import { STEP_END, stepsInAll } from '../kv/coprocessor/import-progress.js';
import {
  DELAYED_REFUSALS_MAX,
  type DelayedRefusal,
  isMovedOutInAny,
  type Placements,
} from '../kv/coprocessor/placements.js';
import type { KvReader, SnapshotEngine } from '../kv/engine/engine.js';
import { MemoryEngine } from '../kv/engine/memory-engine.js';
import { beginScanStep } from '../kv/engine/scan-time.js';
import { copyOf, KIND_TOPIC, SERVICE } from '../kv/keys.js';
import { type Boundary, contains, wholeService } from '../kv/kv.js';
import { type DueJob, type DueWork, STEP_UNITS } from '../kv/propose/due-work.js';
import { type RangeProposer, type RangeProposerOwner, RangeRequest } from '../kv/propose/range-proposer.js';
import type { WriteBarrier } from '../kv/propose/write-barrier.js';
import { Admissions, type Refusal, UNLIMITED } from './admission.js';
import { BatchReplies } from './batch-replies.js';
import type { RetainLimits } from './commands.js';
import {
  beginSet,
  beginSetBatch,
  beginWill,
  placeCommand,
  RETAIN_COMMAND,
  readSetLimits,
  SET_HEAD_BYTES,
  writeAdd,
  writeExpire,
} from './commands.js';
import { Expiry } from './expiry.js';
import type { OvertakenNotes } from './overtaken-notes.js';
import { RequestTimes } from './request-times.js';
import { RetainCoprocessor } from './retain.js';
import { isBridgeState, isSys, withBridgeStates } from './sys-topics.js';
import { keyOfSet, topicKey } from './topic-key.js';

interface Lookup {
  readonly peer: number;
  readonly callId: number;
  readonly body: Buffer;
  /**
   * True if the lookup arrived before the ranges did. It is refused, because the first local state may be older than
   * the lookup.
   */
  readonly isEarly: boolean;
  readonly isNodeLocal: boolean;
  /** True if the write barrier has skipped a store. */
  readonly isPartial?: boolean;
  readonly dueMs: number;
}

export interface RetainServiceOptions {
  /** The storage engine that holds the local replicas. */
  readonly engine: SnapshotEngine;
  readonly limits: RetainLimits;
  readonly clock: MonotonicClock;
  /** Sends a frame to an mqtt thread that this store serves. */
  readonly send: FrameSender;
  /** Returns whether frames for that thread wait outside its ring or link. */
  readonly congested: (peer: number) => boolean;
  readonly writeBarrier: WriteBarrier;
  readonly dueWork: DueWork;
  /** Returns the cluster's time. */
  readonly nowMs: () => number;
  readonly isInCluster: boolean;
  /** The notes of the local replicas. */
  readonly overtaken: OvertakenNotes;
  readonly prefixes?: RetainedPrefixes | undefined;
}

/** The peer number of a command that the store proposed itself. */
const SELF = -1;
const EXPIRED_PER_COMMAND = 50;
/** One turn spends at most this long on lookups. */
const LOOKUP_MS_MAX = 5;
/**
 * A lookup for a tenant that is moving is refused after this long. The caller then retries at the tenant's current
 * store.
 */
const LOOKUP_RETRY_MS = 200;

/**
 * Serves the retained-message requests of this node's mqtt threads. A write is proposed to the range of its topic. A
 * lookup reads the local replicas once they hold everything that was published before the lookup arrived
 * (`WriteBarrier`).
 *
 * Topics below `$SYS/` describe this node, so each node keeps its own in memory (sys-topics.ts).
 */
export class RetainService implements RangeProposerOwner {
  /** The proposer is set after construction, because it needs this service as its owner. */
  proposer!: RangeProposer<RetainCoprocessor>;
  private readonly expiry = new Expiry(tenant => isMovedOutInAny(this.proposer.coprocessors, tenant));
  private readonly key = new ByteWriter(256);
  private readonly options: RetainServiceOptions;
  private readonly sysEngine = new MemoryEngine();
  private readonly sys: RetainCoprocessor;
  /** The lookups that wait for a turn. They time out only while a range has no local replica. */
  private readonly lookups = new BoundedWait<Lookup>(({ peer, callId }) =>
    this.reply(peer, callId, STATUS.NO_QUORUM),
  );
  /** The lookups that wait, by peer, until it has read earlier replies. Each reply may hold a large message. */
  private readonly parked = new Map<number, Fifo<Lookup>>();
  /** The delayed refusals of requests for tenants that have moved out. */
  private readonly refused = new BoundedWait<DelayedRefusal>(
    ({ peer, callId }) => this.reply(peer, callId, STATUS.NO_QUORUM),
    DELAYED_REFUSALS_MAX,
  );
  private readonly admissions: Admissions;
  private readonly times: RequestTimes;
  /** The refused messages whose topics are being cleared, by peer and call id. Each has a command in the proposer. */
  private readonly refusals = new Map<number, Map<number, Refusal>>();
  private readonly batches = new BatchReplies((peer, callId, exceptions) =>
    this.reply(peer, callId, STATUS.OK, exceptions),
  );
  private readonly frame = new ByteWriter(64 * 1024);
  /** The body of the RETAIN_SET that is being proposed. */
  private readonly timed = new ByteWriter(1024);
  private readonly details = new ByteWriter(16);
  private readonly reader = new ByteReader();
  private readonly request = new RetainReader();
  private hasCopiedStates = false;
  /** The ids of the wills that `listOpenWills` has returned. */
  private listedWills: readonly number[] = [];

  constructor(options: RetainServiceOptions) {
    this.options = options;
    this.admissions = new Admissions(options.engine, options.limits);
    const stored = {
      latestMs: () => this.latestStoredMs,
      valueFor: (request: RetainReader) => options.engine.get(keyOfSet(this.key, request)),
    };
    this.times = new RequestTimes(options.nowMs, options.isInCluster ? stored : null);
    this.sys = new RetainCoprocessor(0, options.clock);
    this.sys.reset(wholeService(SERVICE.RETAINED), this.sysEngine);
  }

  /** Returns the coprocessor of the first range, or undefined while a range has no local replica. */
  private get range(): RetainCoprocessor | undefined {
    return this.proposer.coprocessors[0];
  }

  get messages(): number {
    return this.sys.messages + this.storedCount;
  }

  /** Returns the tenant placements of the first range, or undefined while a range has no local replica. */
  get placements(): Placements | undefined {
    return this.range?.placements;
  }

  /** Proposes one step of a tenant's move to the range that contains `key`. */
  proposePlacement(placement: Placement, key: Uint8Array): void {
    this.proposer.submitTo(key, placeCommand(placement));
  }

  /** Drops the delayed refusals and the parked lookups of an mqtt thread that has died. */
  peerLost(peer: number): void {
    this.refused.take(one => one.peer === peer);
    this.parked.delete(peer);
    this.refusals.delete(peer);
    this.batches.peerLost(peer);
  }

  /** Proposes a command for whose result no caller waits. */
  private submit(write: (command: ByteWriter) => void): void {
    write(this.proposer.begin(SELF, 0));
    this.proposer.end();
  }

  /** Returns the number of retained messages that the cluster stores. */
  get storedCount(): number {
    return this.proposer.coprocessors.reduce((sum, { messages }) => sum + messages, 0);
  }

  /** Returns true if the local replicas hold a retained message for the topic. */
  has(tenant: string, topic: Uint8Array): boolean {
    const key = topicKey(this.key, SERVICE.RETAINED, tenant, KIND_TOPIC, topic).view();
    return this.options.engine.get(key) !== undefined;
  }

  private get latestStoredMs(): number {
    let latestMs = this.proposer.hasAllRanges ? 0 : Number.POSITIVE_INFINITY;
    for (const { tenants } of this.proposer.coprocessors) latestMs = Math.max(latestMs, tenants.latestMs);
    return latestMs;
  }

  get bytes(): number {
    return this.proposer.coprocessors.reduce((sum, { limitedBytes }) => sum + limitedBytes, this.sys.bytes);
  }

  /** True if lookups are waiting that can be answered now. */
  get behind(): boolean {
    return (this.lookups.length > 0 || this.drainedPeer() !== undefined) && this.range !== undefined;
  }

  owns(op: Op): boolean {
    return op === OP.RETAIN_SET || op === OP.RETAIN_BATCH || op === OP.RETAIN_LOOKUP || op === OP.RETAIN_WILL;
  }

  /** Returns true if a request concerns a topic that each node stores for itself. */
  isNodeLocal(op: Op, body: ByteReader): boolean {
    if (op === OP.RETAIN_SET) return this.isOwn(this.request.over(body).message.topic);
    if (op === OP.RETAIN_BATCH) return false;
    const { bytes, position, end } = body;
    if (!isSys(readLookup(body, 1).filters[0]!)) return false;
    return readLookup(body.over(bytes, position, end)).filters.some(filter => this.isOwn(filter));
  }

  /** A node without stores answers `$SYS/#` by itself, so it keeps a copy of the states that its own bridges set. */
  copyBridgeState(body: ByteReader): void {
    const { bytes, position, end } = body;
    if (!isBridgeState(this.request.over(body).message.topic)) return;
    this.hasCopiedStates = true;
    this.setSys(beginSet(new ByteWriter(256), this.options.limits).raw(bytes, position, end));
  }

  private isOwn(topicOrFilter: Uint8Array): boolean {
    return isSys(topicOrFilter) && !(this.options.isInCluster && isBridgeState(topicOrFilter));
  }

  /** Handles a request from an mqtt thread. `body` need only be valid during the call. */
  handle(peer: number, op: Op, callId: number, body: ByteReader): void {
    if (op === OP.RETAIN_SET || op === OP.RETAIN_BATCH) this.times.onArrival();
    if (op === OP.RETAIN_SET) return this.set(peer, callId, body);
    if (op === OP.RETAIN_BATCH) return this.setBatch(peer, callId, body);
    if (op === OP.RETAIN_WILL) return this.changeWill(peer, callId, body);
    const dueMs = this.options.clock.monotonicMs() + TIMINGS.retainedLookupMs;
    const isEarly = this.range === undefined;
    const bytes = Buffer.from(body.raw(body.remaining));
    const isNodeLocal = this.isNodeLocal(op, this.reader.over(bytes));
    const lookup = { peer, callId, body: bytes, isEarly, isNodeLocal, dueMs };
    const { cursor } = readLookup(this.reader.over(bytes), 1);
    // A node's own topics need no replica. They wait only for the states of bridges among them.
    if (isNodeLocal && (isEarly || !this.options.isInCluster)) this.respond(lookup);
    else if (cursor.length > 0) this.lookups.push(lookup);
    else
      this.options.writeBarrier.after(outcome =>
        this.lookups.push(outcome === 'timed-out' ? { ...lookup, isPartial: true } : lookup),
      );
  }

  // -- Writes --------------------------------------------------------------------------------------------------

  /** A change that nobody awaits shares the commit of the will's status, unless that may belong to another range. */
  private changeWill(peer: number, callId: number, body: ByteReader): void {
    const { proposer } = this;
    if (proposer.isFull) return this.reply(peer, callId, STATUS.NO_QUORUM);
    beginWill(proposer.begin(peer, callId)).raw(body.bytes, body.position, body.end);
    proposer.end(callId === 0 && proposer.ranges.length === 1);
  }

  /** A batch stays whole unless a limit is near, so that each of its messages needs a decision. */
  private setBatch(peer: number, callId: number, batch: ByteReader): void {
    const { proposer } = this;
    if (proposer.isFull) return this.reply(peer, callId, STATUS.NO_QUORUM);
    const first = this.request.overFirst(batch).readRest();
    const limits = this.admissions.limitsIfFitting(first, batch.remaining, proposer);
    if (limits === undefined)
      return this.batches.split(peer, callId, batch, (id, set) => this.set(peer, id, set));
    const command = beginSetBatch(proposer.begin(peer, callId), limits);
    forEachSet(batch, set => {
      const start = beginSetInBatch(command);
      this.writeWithTime(command, set);
      endSetInBatch(command, start);
    });
    proposer.end();
  }

  /** Copies the body of a RETAIN_SET, with the fence that its time needs. */
  private writeWithTime(writer: ByteWriter, set: ByteReader): void {
    const { bytes, position, end } = set;
    const request = this.request.over(set).readRest();
    const fence = this.times.correctedFence(request);
    writer.raw(bytes, position, fence === undefined ? end : request.head.payloadEnd);
    if (fence !== undefined) writeRetainRest(writer, request.deduplicationId, request.quotas, fence);
  }

  private set(peer: number, callId: number, body: ByteReader): void {
    const { timed } = this;
    this.writeWithTime(timed, body);
    const request = this.request.over(new ByteReader(timed.bytes, 0, timed.length)).readRest();
    this.propose(peer, callId, request, timed.length);
    timed.reset();
  }

  /** Proposes the request whose bytes reach from 0 to `end`. */
  private propose(peer: number, callId: number, set: RetainReader, end: number): void {
    const { proposer } = this;
    const { bytes, tenant, message, messageAt, deduplicationId, quotas } = set;
    const messageEnd = set.head.payloadEnd;
    const writeSet = (writer: ByteWriter, limits: RetainLimits) =>
      beginSet(writer, limits).raw(bytes, 0, end);
    const writeClear = (writer: ByteWriter) => {
      message.payload = message.properties = NO_BYTES;
      writeMessage(beginSet(writer, this.options.limits).text(tenant), message);
      return writer.raw(bytes, messageEnd, end);
    };
    if (this.isOwn(message.topic)) {
      const status = this.setSys(writeSet(new ByteWriter(256), this.options.limits));
      if (status === STATUS.LIMIT) this.setSys(writeClear(new ByteWriter(256)));
      return this.reply(peer, callId, status);
    }
    if (proposer.isFull) return this.reply(peer, callId, STATUS.NO_QUORUM);

    const request = { tenant, message, messageBytes: messageEnd - messageAt, deduplicationId, quotas };
    // A will is no reason to refuse its status.
    const will = set.fence?.will;
    if (will !== undefined && !this.admissions.hasRoomForWill(request, end, proposer))
      end -= statusWillBytes(will);
    const admission = this.admissions.decide(request, proposer);
    if (typeof admission === 'string') {
      if (callId !== 0)
        this.refusals.set(peer, (this.refusals.get(peer) ?? new Map()).set(callId, admission));
      writeClear(proposer.begin(peer, callId));
    } else {
      // A bridge does not wait for its state to be stored, so that its live messages flow without a majority.
      const waits = !isBridgeState(message.topic);
      if (!waits) this.reply(peer, callId, STATUS.OK);
      if (admission.clearsFirst) this.submit(writeClear);
      writeSet(proposer.begin(peer, waits ? callId : 0), admission.limits);
    }
    proposer.end();
  }

  /** Continues to count the messages of each tenant in ranges that have just opened, which also fills `prefixes`. */
  countTenants(): void {
    const { proposer } = this;
    const { prefixes, dueWork } = this.options;
    if (this.countSome()) dueWork.add('cleanup', this.countJob, this.countJob);
    if (prefixes?.isComplete !== false || !proposer.hasAllRanges) return;
    const isCounted = proposer.coprocessors.every(({ tenants }) => tenants.isComplete);
    // A lone replica may still apply its log. That of a cluster applies what it lacks before it answers a lookup.
    const isCurrent = prefixes.isInCluster || proposer.directory.replicas.every(one => one.isAloneAndIdle);
    if (isCounted && isCurrent) prefixes.complete();
  }

  private readonly countJob: DueJob = step => {
    step.left -= STEP_UNITS;
    return this.countSome();
  };

  /** Takes a step in each range that is being counted. Returns true if any needs another. */
  private countSome(): boolean {
    const { coprocessors } = this.proposer;
    const hasTime = beginScanStep(this.options.clock);
    for (const { tenants } of coprocessors) tenants.step(this.options.engine, hasTime);
    return coprocessors.some(({ tenants }) => !tenants.isComplete);
  }

  route(rangeRequest: RangeRequest): void {
    const { proposer } = this;
    const { command } = rangeRequest;
    const all = wholeService(SERVICE.RETAINED);
    if (command[0] === RETAIN_COMMAND.SET) {
      const key = this.keyOf(command, SET_HEAD_BYTES);
      const limits = this.limitsFor(command, proposer.coprocessorFor(key));
      proposer.forward(rangeRequest, key, writer => beginSet(writer, limits).raw(command, SET_HEAD_BYTES));
    } else if (command[0] === RETAIN_COMMAND.SET_BATCH) this.routeBatch(rangeRequest);
    else if (command[0] === RETAIN_COMMAND.ADD) {
      const key = copyOf(this.keyOf(command, STEP_END));
      proposer.scatter(rangeRequest, all, (writer, _, range) =>
        writer.raw(command, 0, contains(range, key) ? command.length : STEP_END),
      );
    } else if (command[0] === RETAIN_COMMAND.WILL) proposer.forward(rangeRequest, all.start);
    else proposer.scatter(rangeRequest, all, writer => writer.raw(command));
  }

  /** Gives each range one SET_BATCH with its messages. */
  private routeBatch({ caller, callId, command }: RangeRequest): void {
    const { proposer } = this;
    const parts = new Map<Boundary, { positions: number[]; spans: [start: number, end: number][] }>();
    forEachSet(new ByteReader(command, SET_HEAD_BYTES), (set, index) => {
      const start = set.position;
      const range = proposer.boundaryAt(keyOfSet(this.key, this.request.over(set)));
      const { positions, spans } = parts.getOrInsertComputed(range, () => ({ positions: [], spans: [] }));
      positions.push(index);
      spans.push([start, set.end]);
    });
    this.batches.distribute(caller, caller === SELF ? 0 : callId, idOf => {
      for (const [{ start: key }, { positions, spans }] of parts)
        proposer.forward(new RangeRequest(caller, idOf(positions), command), key, writer => {
          beginSetBatch(writer, this.limitsFor(command, proposer.coprocessorFor(key)));
          for (const [start, end] of spans) writer.blob(command, start, end);
        });
    });
  }

  /**
   * Returns the topic key for the tenant and message at offset `at` of a command. The key is valid until the next call.
   */
  private keyOf(command: Uint8Array, at: number): Uint8Array {
    return keyOfSet(this.key, this.request.over(this.reader.over(command, at)));
  }

  /** Returns the limits of a SET for the range `target`, which are reduced by what the other ranges hold, and raised by its own wills. */
  private limitsFor(command: Uint8Array, target: RetainCoprocessor | undefined): RetainLimits {
    let { messagesMax, bytesMax } = this.options.limits;
    if (target !== undefined)
      for (const other of this.proposer.coprocessors) {
        if (other === target) continue;
        messagesMax = Math.max(0, messagesMax - other.messages);
        bytesMax = Math.max(0, bytesMax - other.limitedBytes);
      }
    const limits = readSetLimits(this.reader.over(command, 1));
    if (limits.messagesMax !== UNLIMITED) limits.messagesMax = messagesMax;
    if (limits.bytesMax !== UNLIMITED) limits.bytesMax = bytesMax + (target?.tenants.willBytes ?? 0);
    return limits;
  }

  private setSys(command: ByteWriter): Status {
    const output = new ByteWriter(8);
    this.sysEngine.write(
      writer => this.sys.mutate(this.reader.over(command.view()), writer, output),
      () => undefined,
    );
    return output.bytes[0] as Status;
  }

  applied(peer: number, callId: number, command: ByteReader, output: ByteReader | undefined): void {
    if (peer === SELF) return;
    const kind = command.u8();
    if (kind === RETAIN_COMMAND.WILL) return this.reply(peer, callId, STATUS.OK);
    command.skip(SET_HEAD_BYTES - 1);
    if (kind === RETAIN_COMMAND.SET) return this.answerSet(peer, callId, command, output);
    const statuses = output?.raw(output.remaining);
    const mayBeOvertaken =
      !this.options.overtaken.isEmpty || this.mayLackNote(this.request.overFirst(command));
    if (!mayBeOvertaken && statuses?.every(status => status === STATUS.OK))
      return this.reply(peer, callId, STATUS.OK);
    let index = 0;
    this.batches.split(peer, callId, command, (id, set) =>
      this.answerSet(peer, id, set, statuses && new ByteReader(statuses, index, ++index)),
    );
  }

  private answerSet(peer: number, callId: number, set: ByteReader, output: ByteReader | undefined): void {
    const status = output === undefined ? this.inferStatus(set) : (output.u8() as Status);
    if (status === STATUS.NO_QUORUM) this.refuseLater(peer, callId, TIMINGS.refuseAfterMs);
    else if (status !== STATUS.OK || callId === 0) this.reply(peer, callId, status);
    else this.reply(peer, callId, status, this.detailsOf(set, output));
  }

  /** Returns the rest of the reply OK to a request that was applied. It is valid until the next call. */
  private detailsOf(body: ByteReader, output: ByteReader | undefined): Uint8Array {
    if (output !== undefined && output.remaining > 0) return output.raw(output.remaining);
    const { overtaken, nowMs } = this.options;
    const request = this.request.over(body).readRest();
    const { head } = request;
    if (!overtaken.isEmpty && overtaken.take(request))
      return writeOvertaken(this.details.reset(), head, OVERTAKEN.YES).view();
    if (!isNewer(nowMs(), head.publishedAtMs) || !this.mayLackNote(request)) return NO_BYTES;
    return writeOvertaken(this.details.reset(), head, OVERTAKEN.MAYBE).view();
  }

  /** A replica that is catching up, as after a long pause, has not yet noted that a request of its range was overtaken. */
  private mayLackNote(request: RetainReader): boolean {
    return this.options.isInCluster && !this.proposer.directory.servesLocally(keyOfSet(this.key, request));
  }

  /** Infers the status of a SET that was applied but whose output was lost. */
  private inferStatus(set: ByteReader): Status {
    if (!this.proposer.hasAllRanges) return STATUS.UNAVAILABLE;
    const { tenant } = this.request.over(this.reader.over(set.bytes, set.position, set.end));
    return isMovedOutInAny(this.proposer.coprocessors, tenant) ? STATUS.NO_QUORUM : STATUS.OK;
  }

  /** Refuses a command that has timed out. Nobody repeats an import step, a will or a bridge's state, so those must still be applied. */
  timedOut(peer: number, callId: number, command: ByteReader): boolean {
    if (peer !== SELF) this.reply(peer, callId, STATUS.NO_QUORUM);
    const kind = command.u8();
    if (kind !== RETAIN_COMMAND.SET) return kind === RETAIN_COMMAND.ADD || kind === RETAIN_COMMAND.WILL;
    command.skip(SET_HEAD_BYTES - 1);
    return isBridgeState(this.request.over(command).message.topic);
  }

  /** Refuses a request after a delay, because its tenant is moving or has moved to another store group. */
  private refuseLater(peer: number, callId: number, waitMs: number): void {
    this.refused.push({ peer, callId, dueMs: this.options.clock.monotonicMs() + waitMs });
  }

  private reply(peer: number, callId: number, status: Status, details: Uint8Array = NO_BYTES): void {
    if (callId === 0) return;
    const refusal = this.refusals.get(peer)?.get(callId);
    if (refusal !== undefined) this.refusals.get(peer)!.delete(callId);
    const isRefused = refusal !== undefined && status === STATUS.OK;
    const frame = this.frame
      .reset()
      .u8(OP.REPLY)
      .u32(callId)
      .u8(isRefused ? STATUS.LIMIT : status);
    if (isRefused && refusal !== 'limit') writeExceededQuota(frame, refusal);
    if (!isRefused) frame.raw(details);
    if (BatchReplies.isPart(callId))
      this.batches.add(callId, new ByteReader(frame.bytes, STATUS_AT, frame.length));
    else this.options.send(peer, frame.bytes, 0, frame.length);
  }

  /** Proposes an import step for a retained message, which never replaces a newer message. */
  importMessage(store: number, step: number, tenant: string, message: Uint8Array): void {
    this.submit(command => writeAdd(command, store, step, tenant, message));
  }

  /** Returns the number of import steps from the source `store` that all ranges have applied. */
  importedSteps(store: number): number {
    return stepsInAll(this.proposer.coprocessors, store, this.options.engine);
  }

  /** Returns the stored wills of open connections, as a sequence of LeftWill. Before clients are admitted, a crash has left them. */
  listOpenWills(): Uint8Array {
    const wills = this.range?.openWills.list(this.options.engine) ?? new Map<number, Uint8Array>();
    this.listedWills = [...wills.keys()];
    return Buffer.concat([...wills.values()]);
  }

  /** Deletes the wills that were listed, because they have been published. */
  deleteListedWills(): void {
    for (const id of this.listedWills) this.submit(command => beginWill(command).u53(id));
    this.listedWills = [];
  }

  // -- Lookups -------------------------------------------------------------------------------------------------

  /** Answers waiting lookups within a time budget. Call it after each turn of the store. */
  turned(): void {
    if (!this.behind) return;
    const { options } = this;
    const endMs = options.clock.monotonicMs() + LOOKUP_MS_MAX;
    do {
      // A new lookup queues behind the parked ones of its peer, and those of other peers do not delay it.
      const lookup = this.lookups.shift();
      if (lookup === undefined) this.respond(this.unpark(this.drainedPeer()!));
      else if (lookup.isEarly) this.reply(lookup.peer, lookup.callId, STATUS.NO_QUORUM);
      else if (this.parked.has(lookup.peer) || options.congested(lookup.peer)) this.park(lookup);
      else this.respond(lookup);
    } while (this.behind && options.clock.monotonicMs() < endMs);
  }

  private park(lookup: Lookup): void {
    const waiting = this.parked.get(lookup.peer) ?? new Fifo();
    waiting.push(lookup);
    this.parked.set(lookup.peer, waiting);
  }

  /** Takes a peer's oldest parked lookup, and moves the peer behind the others. */
  private unpark(peer: number): Lookup {
    const waiting = this.parked.get(peer)!;
    this.parked.delete(peer);
    if (waiting.length > 1) this.parked.set(peer, waiting);
    return waiting.shift()!;
  }

  /** Returns a peer whose parked lookups can be answered now. */
  private drainedPeer(): number | undefined {
    if (this.parked.size === 0) return undefined;
    for (const peer of this.parked.keys()) if (!this.options.congested(peer)) return peer;
    return undefined;
  }

  private sysReaderFor(lookup: Buffer): KvReader {
    const { isInCluster, engine } = this.options;
    if (!isInCluster || this.hasCopiedStates) return this.sysEngine;
    return withBridgeStates(this.sysEngine, engine, readLookup(this.reader.over(lookup), 1).tenant);
  }

  private respond({ peer, callId, body, isPartial, isNodeLocal }: Lookup): void {
    const frame = this.frame.reset().u8(OP.REPLY).u32(callId);
    const engine = isNodeLocal ? this.sysReaderFor(body) : this.options.engine;
    (isNodeLocal ? this.sys : this.range!).query(this.reader.over(body), engine, frame);
    if (isPartial) writePartialMark(frame);
    if (frame.bytes[STATUS_AT] === STATUS.NO_QUORUM) this.refuseLater(peer, callId, LOOKUP_RETRY_MS);
    else this.options.send(peer, frame.bytes, 0, frame.length);
    frame.reset();
  }

  // -- Time ----------------------------------------------------------------------------------------------------

  /**
   * Sends overdue refusals and, on the leader of the first range, deletes expired messages. Call it about once a
   * second.
   */
  tick(): void {
    const { proposer, range, options } = this;
    this.refused.refuseOverdue(options.clock.monotonicMs());
    options.overtaken.tick();
    if (range === undefined) {
      for (const waiting of this.parked.values())
        for (const lookup of waiting.takeAll()) this.lookups.push(lookup);
      this.parked.clear();
      return this.lookups.refuseOverdue(options.clock.monotonicMs());
    }
    if (proposer.leadsFirst) options.dueWork.add('cleanup', this.expiry, this.expireSome);
  }

  private readonly expireSome: DueJob = step => {
    const { proposer, options } = this;
    if (!proposer.leadsFirst) return false;
    const wasSplit = proposer.ranges[0]!.descriptor?.epoch !== 1;
    const { due, hasMore } = this.expiry.due(options.engine, options.nowMs(), wasSplit);
    step.left -= due.length;
    for (let at = 0; at < due.length; at += EXPIRED_PER_COMMAND) {
      const command = new ByteWriter(1024);
      writeExpire(command, due.slice(at, at + EXPIRED_PER_COMMAND));
      step.propose(proposer, wholeService(SERVICE.RETAINED), command.view());
    }
    return hasMore;
  };
}

/** The offset of the status in a reply frame, after the op code and the call id. */
const STATUS_AT = 5;
