import { ByteReader, ByteWriter } from '../base/bytes.js';
import type { Clock } from '../base/env.js';
import { Fifo } from '../base/fifo.js';
import { OP, STATUS } from '../contract/contract.js';
import { Message, readMessage } from '../contract/message.js';
import { type Placement, writePlacement } from '../contract/placement.js';
import { readLook } from '../contract/retain.js';
import { MOVING_MS_MAX, Withheld } from '../kv/coprocessor/delayed-refusals.js';
import type { FrameSender } from '../kv/coprocessor/frame-batch.js';
import { STEP_END, stepsInAll, writeStep } from '../kv/coprocessor/import-progress.js';
import { isAwayInAny, type Placements } from '../kv/coprocessor/placements.js';
import type { SnapshotEngine } from '../kv/engine/engine.js';
import { MemoryEngine } from '../kv/engine/memory-engine.js';
import { copyOf, KIND_TOPIC, SERVICE } from '../kv/keys.js';
import { contains, wholeService } from '../kv/kv.js';
import type { RangeProposer, RangeProposerOwner, RangeRequest } from '../kv/propose/range-proposer.js';
import type { WriteBarrier } from '../kv/propose/write-barrier.js';
import { Expiry } from './expiry.js';
import { RETAIN_COMMAND, RetainCoprocessor, type RetainLimits } from './retain.js';
import { topicKey } from './topic-key.js';

interface Look {
  readonly peer: number;
  readonly callId: number;
  readonly body: Buffer;
  /** There was no range when it came: what is in the first that is seen here may be older than the question. */
  readonly isEarly: boolean;
  readonly dueMs: number;
}

export interface RetainServiceOptions {
  /** Where the store here keeps its replica. */
  readonly engine: SnapshotEngine;
  readonly limits: RetainLimits;
  readonly clock: Pick<Clock, 'monotonicMs'>;
  /** To the mqtt threads of this node. */
  readonly send: FrameSender;
  readonly fence: WriteBarrier;
}

/** The store asks itself. */
const SELF = -1;
const EXPIRED_PER_COMMAND = 50;
/** A turn looks things up for so long. */
const LOOK_MS_MAX = 5;
/** Whoever looks while there is no range is told so when there is one, or after so long, and asks again. */
const NO_RANGE_MS = 3_000;
/** Whoever looks for messages of a tenant that is on its way asks again, wherever that is then. */
const LOOK_AGAIN_MS = 200;

/**
 * Answers what the mqtt threads of this node ask about retained messages: what is set goes into the range of its topic, and is
 * looked up in the replicas here, when they have all that was published before the question (`WriteBarrier`).
 *
 * What is below `$SYS/` is about this node, so the node has it for itself, in memory.
 */
export class RetainService implements RangeProposerOwner {
  /** Set behind the constructor: they tell this. */
  proposer!: RangeProposer<RetainCoprocessor>;
  private readonly expiry = new Expiry();
  private readonly key = new ByteWriter(256);
  private readonly options: RetainServiceOptions;
  private readonly own = new MemoryEngine();
  private readonly ofNode: RetainCoprocessor;
  private readonly looks = new Fifo<Look>();
  /** For tenants that are away. */
  private readonly refused = new Withheld((peer, callId) => this.reply(peer, callId, STATUS.NO_QUORUM));
  private readonly frame = new ByteWriter(64 * 1024);
  private readonly reader = new ByteReader();
  private readonly message = new Message();

  constructor(options: RetainServiceOptions) {
    this.options = options;
    this.ofNode = new RetainCoprocessor(0, options.clock);
    this.ofNode.reset(wholeService(SERVICE.RETAINED), this.own);
  }

  /** The first; undefined while not all are here. */
  private get range(): RetainCoprocessor | undefined {
    return this.proposer.coprocessors[0];
  }

  get messages(): number {
    return this.ofNode.messages + this.storedCount;
  }

  /** Undefined while there is no replica here. */
  get placements(): Placements | undefined {
    return this.range?.placements;
  }

  /** Has the range with `key` take a step of a tenant's move. */
  reside(placement: Placement, key: Uint8Array): void {
    this.proposer.order(key, writePlacement(new ByteWriter(64).u8(RETAIN_COMMAND.PLACE), placement).view());
  }

  /** An mqtt thread died. */
  peerLost(peer: number): void {
    this.refused.forget(peer);
  }

  /** Gives the range a command that nobody waits for. */
  private order(write: (command: ByteWriter) => void): void {
    write(this.proposer.begin(SELF, 0));
    this.proposer.end();
  }

  /** What the cluster has. */
  get storedCount(): number {
    return this.proposer.coprocessors.reduce((sum, { messages }) => sum + messages, 0);
  }

  /** Whether that has a message for the topic, as far as is known here. */
  has(tenant: string, topic: Uint8Array): boolean {
    const key = topicKey(new ByteWriter(256), SERVICE.RETAINED, tenant, KIND_TOPIC, topic);
    return this.options.engine.get(key.view()) !== undefined;
  }

  get bytes(): number {
    return this.proposer.coprocessors.reduce((sum, { bytes }) => sum + bytes, this.ofNode.bytes);
  }

  /** Look-ups wait that can be made now. */
  get behind(): boolean {
    return this.looks.length > 0 && this.range !== undefined;
  }

  owns(op: number): boolean {
    return op === OP.RETAIN_SET || op === OP.RETAIN_LOOKUP;
  }

  /** Whether a request is about what this node has for itself. */
  isNodeLocal(op: number, body: ByteReader): boolean {
    if (op === OP.RETAIN_LOOK) return isOfNode(readLook(body).filters[0]!);
    body.text();
    return isOfNode(readMessage(body, this.message).topic);
  }

  /** A request of an mqtt thread; `body` is copied. */
  handle(peer: number, op: number, callId: number, body: ByteReader): void {
    if (op === OP.RETAIN_SET) {
      this.set(peer, callId, body);
      return;
    }
    const dueMs = this.options.clock.monotonicMs() + NO_RANGE_MS;
    const isEarly = this.range === undefined;
    const look = { peer, callId, body: Buffer.from(body.raw(body.remaining)), isEarly, dueMs };
    const { cursor, filters } = readLook(this.reader.over(look.body));
    if (isOfNode(filters[0]!)) this.answer(look, this.ofNode, this.own);
    else if (cursor.length > 0) this.looks.push(look);
    else this.options.fence.after(() => this.looks.push(look));
  }

  // -- What is published ---------------------------------------------------------------------------------------

  private set(peer: number, callId: number, body: ByteReader): void {
    const { proposer, message } = this;
    const at = body.position;
    body.text();
    if (isOfNode(readMessage(body, message).topic)) this.setOwn(peer, callId, body, at);
    else if (proposer.isFull) this.reply(peer, callId, STATUS.NO_QUORUM);
    else {
      this.beginSet(proposer.begin(peer, callId)).raw(body.bytes, at, body.end);
      proposer.end();
    }
  }

  route(rangeRequest: RangeRequest): void {
    const { proposer } = this;
    const { command } = rangeRequest;
    const all = wholeService(SERVICE.RETAINED);
    if (command[0] === RETAIN_COMMAND.SET) {
      const key = this.keyOf(command, SET_HEAD_BYTES);
      proposer.pass(rangeRequest, key, writer =>
        this.beginSet(writer, proposer.holderOf(key)).raw(command, SET_HEAD_BYTES),
      );
    } else if (command[0] === RETAIN_COMMAND.ADD) {
      const key = copyOf(this.keyOf(command, STEP_END));
      proposer.ask(rangeRequest, all, (writer, _, range) =>
        writer.raw(command, 0, contains(range, key) ? command.length : STEP_END),
      );
    } else proposer.ask(rangeRequest, all, writer => writer.raw(command));
  }

  /** `at`: where tenant and message are. Valid until the next call. */
  private keyOf(command: Uint8Array, at: number): Uint8Array {
    const reader = this.reader.over(command, at);
    const tenant = reader.text();
    return topicKey(
      this.key,
      SERVICE.RETAINED,
      tenant,
      KIND_TOPIC,
      readMessage(reader, this.message).topic,
    ).view();
  }

  /** `holder`: it may fill what the other ranges leave. */
  private beginSet(writer: ByteWriter, holder?: RetainCoprocessor): ByteWriter {
    let { messagesMax, bytesMax } = this.options.limits;
    if (holder !== undefined)
      for (const other of this.proposer.coprocessors) {
        if (other === holder) continue;
        messagesMax = Math.max(0, messagesMax - other.messages);
        bytesMax = Math.max(0, bytesMax - other.bytes);
      }
    return writer.u8(RETAIN_COMMAND.SET).u53(messagesMax).u53(bytesMax);
  }

  private setOwn(peer: number, callId: number, body: ByteReader, at: number): void {
    const command = this.beginSet(new ByteWriter(256)).raw(body.bytes, at, body.end).view();
    const output = new ByteWriter(8);
    this.own.write(
      writer => this.ofNode.mutate(this.reader.over(command), writer, output),
      () => undefined,
    );
    this.reply(peer, callId, output.bytes[0]!);
  }

  applied(peer: number, callId: number, command: ByteReader, output: ByteReader | undefined): void {
    if (peer === SELF) return;
    const status = output === undefined ? this.likelyStatus(command) : output.u8();
    if (status === STATUS.NO_QUORUM) this.refuseLater(peer, callId, MOVING_MS_MAX);
    else this.reply(peer, callId, status);
  }

  /** Of a SET that is done, but what it said is lost. */
  private likelyStatus(command: ByteReader): number {
    if (!this.proposer.isWhole) return STATUS.UNAVAILABLE;
    command.position += SET_HEAD_BYTES;
    return isAwayInAny(this.proposer.coprocessors, command.text()) ? STATUS.NO_QUORUM : STATUS.OK;
  }

  /** What this node had for itself is given once only, so it has to be done. */
  timedOut(peer: number, callId: number, command: ByteReader): boolean {
    if (peer !== SELF) this.reply(peer, callId, STATUS.NO_QUORUM);
    return command.u8() === RETAIN_COMMAND.ADD;
  }

  /** The tenant is on its way to other stores, or is there. */
  private refuseLater(peer: number, callId: number, waitMs: number): void {
    this.refused.add(peer, callId, this.options.clock.monotonicMs() + waitMs);
  }

  private reply(peer: number, callId: number, status: number): void {
    if (callId === 0) return;
    const { bytes, length } = this.frame.reset().u8(OP.REPLY).u32(callId).u8(status);
    this.options.send(peer, bytes, 0, length);
  }

  /** What was kept elsewhere: it stays out where there is a message already. */
  importMessage(store: number, step: number, tenant: string, message: Uint8Array): void {
    this.order(command => writeStep(command.u8(RETAIN_COMMAND.ADD), store, step).text(tenant).raw(message));
  }

  /** How much of that is done. */
  importedSteps(store: number): number {
    return stepsInAll(this.proposer.coprocessors, store, this.options.engine);
  }

  // -- Look-ups ------------------------------------------------------------------------------------------------

  /** The store has had its turn. */
  turned(): void {
    const { range, looks, options } = this;
    if (range === undefined || looks.length === 0) return;
    const endMs = options.clock.monotonicMs() + LOOK_MS_MAX;
    do {
      const look = looks.shift()!;
      if (look.isEarly) this.reply(look.peer, look.callId, STATUS.NO_QUORUM);
      else this.answer(look, range, options.engine);
    } while (looks.length > 0 && options.clock.monotonicMs() < endMs);
  }

  private answer({ peer, callId, body }: Look, from: RetainCoprocessor, engine: SnapshotEngine): void {
    const frame = this.frame.reset().u8(OP.REPLY).u32(callId);
    from.query(this.reader.over(body), engine, frame);
    if (frame.bytes[STATUS_AT] === STATUS.NO_QUORUM) this.refuseLater(peer, callId, LOOK_AGAIN_MS);
    else this.options.send(peer, frame.bytes, 0, frame.length);
  }

  private refuseLooks(): void {
    const { looks } = this;
    const nowMs = this.options.clock.monotonicMs();
    while (looks.length > 0 && looks.at(0)!.dueMs <= nowMs) {
      const { peer, callId } = looks.shift()!;
      this.reply(peer, callId, STATUS.NO_QUORUM);
    }
  }

  // -- Time ----------------------------------------------------------------------------------------------------

  /** About once a second: at the leader of the first range, what has expired goes. */
  tick(nowMs: number): void {
    const { proposer, range, options } = this;
    this.refused.tick(options.clock.monotonicMs());
    if (range === undefined) return this.refuseLooks();
    if (!proposer.leadsFirst || proposer.isBehind) return;
    const wasDivided = proposer.ranges[0]!.descriptor?.epoch !== 1;
    const due = this.expiry.due(options.engine, nowMs, wasDivided);
    for (let i = 0; i < due.length; i += EXPIRED_PER_COMMAND) {
      const share = due.slice(i, i + EXPIRED_PER_COMMAND);
      const command = proposer.begin(SELF, 0).u8(RETAIN_COMMAND.EXPIRE).u32(share.length);
      for (const { tenant, key } of share) command.text(tenant).blob(key);
      proposer.end();
    }
  }
}

/** Of a reply: behind op and call id. */
const STATUS_AT = 5;
/** Before the tenant: the command and its limits. */
const SET_HEAD_BYTES = 1 + 8 + 8;

const SYS = Buffer.from('$SYS/');

/** No wildcard stands for `$SYS`, so a filter is about that alone or not at all. */
function isOfNode(topicOrFilter: Uint8Array): boolean {
  return Buffer.compare(topicOrFilter.subarray(0, SYS.length), SYS) === 0;
}
