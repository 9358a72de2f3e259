import { ByteReader, ByteWriter } from '../base/bytes.js';
import type { Clock } from '../base/env.js';
import { Fifo } from '../base/fifo.js';
import { OP, STATUS } from '../contract/contract.js';
import { Message, readMessage } from '../contract/message.js';
import { type Residence, writeResidence } from '../contract/residence.js';
import { readLook } from '../contract/retain.js';
import { writeStep } from '../kv/adopted.js';
import type { DueEntry } from '../kv/due-index.js';
import type { SnapshotEngine } from '../kv/engine.js';
import type { FrameSender } from '../kv/frame-batch.js';
import { SERVICE } from '../kv/keys.js';
import { wholeService } from '../kv/kv.js';
import { MemoryEngine } from '../kv/memory-engine.js';
import type { Fence } from '../kv/replicated/fence.js';
import type { Lane, LaneOwner } from '../kv/replicated/lane.js';
import type { Residences } from '../kv/residences.js';
import { MOVING_MS_MAX, Withheld } from '../kv/withheld.js';
import { KIND_TOPIC, RETAIN_COMMAND, RetainCoprocessor, type RetainLimits } from './retain.js';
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
  readonly fence: Fence;
}

/** The store asks itself. */
const SELF = -1;
const TENANTS_PER_TICK = 512;
const EXPIRED_PER_TICK = 2000;
const EXPIRED_PER_COMMAND = 50;
/** A turn looks things up for so long. */
const LOOK_MS_MAX = 5;
/** Whoever looks while there is no range is told so when there is one, or after so long, and asks again. */
const NO_RANGE_MS = 3_000;
/** Whoever looks for messages of a tenant that is on its way asks again, wherever that is then. */
const LOOK_AGAIN_MS = 200;

/**
 * Answers what the mqtt threads of this node ask about retained messages: what is set goes into the cluster's range, and is
 * looked up in the replica here, when that has all that was published before the question (`Fence`).
 *
 * What is below `$SYS/` is about this node, so the node has it for itself, in memory.
 */
export class RetainService implements LaneOwner {
  /** Set behind the constructor: the lane tells this. */
  lane!: Lane;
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

  private get range(): RetainCoprocessor | undefined {
    return this.lane.range?.state?.coprocessor as RetainCoprocessor | undefined;
  }

  get messages(): number {
    return this.ofNode.messages + (this.range?.messages ?? 0);
  }

  /** Undefined while there is no replica here. */
  get residences(): Residences | undefined {
    return this.range?.residences;
  }

  reside(residence: Residence): void {
    this.order(command => writeResidence(command.u8(RETAIN_COMMAND.RESIDE), residence));
  }

  /** An mqtt thread died. */
  peerLost(peer: number): void {
    this.refused.forget(peer);
  }

  /** Gives the range a command that nobody waits for. */
  private order(write: (command: ByteWriter) => void): void {
    write(this.lane.begin(SELF, 0));
    this.lane.end();
  }

  /** What the cluster has. */
  get held(): number {
    return this.range?.messages ?? 0;
  }

  /** Whether that has a message for the topic, as far as is known here. */
  has(tenant: string, topic: Uint8Array): boolean {
    const key = topicKey(new ByteWriter(256), SERVICE.RETAINED, tenant, KIND_TOPIC, topic);
    return this.options.engine.get(key.view()) !== undefined;
  }

  get bytes(): number {
    return this.ofNode.bytes + (this.range?.bytes ?? 0);
  }

  /** Look-ups wait that can be made now. */
  get behind(): boolean {
    return this.looks.length > 0 && this.range !== undefined;
  }

  owns(op: number): boolean {
    return op === OP.RETAIN_SET || op === OP.RETAIN_LOOK;
  }

  /** Whether a request is about what this node has for itself. */
  isOwn(op: number, body: ByteReader): boolean {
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
    const { lane, message } = this;
    const at = body.position;
    body.text();
    if (isOfNode(readMessage(body, message).topic)) this.setOwn(peer, callId, body, at);
    else if (lane.isFull) this.reply(peer, callId, STATUS.NO_QUORUM);
    else {
      this.beginSet(lane.begin(peer, callId)).raw(body.bytes, at, body.end);
      lane.end();
    }
  }

  private beginSet(writer: ByteWriter): ByteWriter {
    const { messagesMax, bytesMax } = this.options.limits;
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
    command.position += SET_HEAD_BYTES;
    return this.residences?.isAway(command.text()) ? STATUS.NO_QUORUM : STATUS.OK;
  }

  /** What this node had for itself is given once only, so it has to be done. */
  late(peer: number, callId: number, command: ByteReader): boolean {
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
  adopt(store: number, step: number, tenant: string, message: Uint8Array): void {
    this.order(command => writeStep(command.u8(RETAIN_COMMAND.ADD), store, step).text(tenant).raw(message));
  }

  /** How much of that is done. */
  adopted(store: number): number {
    return this.range?.adopted.stepsOf(store, this.options.engine) ?? 0;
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

  /** About once a second: at the leader, what has expired goes. */
  tick(nowMs: number): void {
    const { lane, range, options } = this;
    this.refused.tick(options.clock.monotonicMs());
    if (range === undefined) return this.refuseLooks();
    if (lane.range?.isLeader !== true || lane.isBehind) return;
    const due: DueEntry[] = [];
    range.dueIndex.due(options.engine, nowMs, TENANTS_PER_TICK, EXPIRED_PER_TICK, due);
    for (let i = 0; i < due.length; i += EXPIRED_PER_COMMAND) {
      const share = due.slice(i, i + EXPIRED_PER_COMMAND);
      const command = lane.begin(SELF, 0).u8(RETAIN_COMMAND.EXPIRE).u32(share.length);
      for (const { tenant, key } of share) command.text(tenant).blob(key);
      lane.end();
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
