import type { Log } from '../../../common/base/env.js';
import { PRESSURE } from '../../../common/base/memory-pressure.js';
import { BYTES_SENT, type CounterBlock, PACKETS_SENT } from '../../../common/base/metrics.js';
import type { TopicLimits } from '../../../common/topic/topic.js';
import { PINGRESP, type ProtocolVersion, PUBACK, PUBREC, REASON } from '../../codec/codec.js';
import { ACK_BYTES_MAX, ACK_BYTES_MIN, encodeAck, PINGRESP_BYTES } from '../../codec/encoder.js';
import type { NodeLimits } from '../../config/limits.js';
import type { ConnectBudget } from '../../transport/connect-budget.js';
import type { ClientSocket } from '../../transport/transport.js';
import type { Drops } from '../message/drops.js';
import type { HeldMemory } from '../message/held-memory.js';
import type { Lifetime } from '../message/message-content.js';
import type { Publication } from '../message/publication.js';
import type { Subscription } from '../message/subscription.js';
import type { Backlog } from '../output/backlog.js';
import type { Extent } from '../output/extent.js';
import type { Outbox } from '../output/outbox.js';
import type { TenantAccount } from '../policy/account.js';
import type { Policy } from '../policy/policy.js';
import type { MemoryLedger } from '../thread/memory-ledger.js';
import type { Turns } from '../thread/turns.js';
import type { WorkLimits } from '../thread/work-limits.js';
import type { Backpressure } from './backpressure.js';
import type { ClientLog } from './client-log.js';
import type { ConnectionSocket } from './connection-socket.js';
import { ConnectionStats } from './connection-stats.js';
import { Line, type Reader } from './line.js';
import type { OutputWindow } from './output-window.js';
import type { OverflowBudget } from './overflow-budget.js';
import { type Owed, type Sender, takesUnchanged } from './sender.js';

/** A plain acknowledgement has the bytes of this version in all versions. */
const WITHOUT_REASON_CODES = 4;

/** The parts that the connections of one thread share. */
export interface Io {
  readonly turns: Turns;
  readonly outbox: Outbox;
  readonly sender: Sender;
  readonly overflows: OverflowBudget;
  readonly ledger: MemoryLedger;
  readonly heldMemory: HeldMemory;
  readonly connectBudget: ConnectBudget;
  readonly pressure: Backpressure;
  readonly workLimits: WorkLimits;
  readonly limits: NodeLimits;
  /** The node's bounds of a topic. A tenant may have lower ones. */
  readonly topicLimits: TopicLimits;
  readonly counters: CounterBlock;
  readonly drops: Drops;
  readonly log: Log;
  readonly clientLog: ClientLog;
}

/** The output of one connection: what the client accepts, how much waits for it, and the writing of small packets. */
export abstract class ConnectionOutput extends ConnectionStats implements Reader {
  readonly io: Io;
  /** The same as `socket` while the connection is open, and null once it is closed. */
  openSocket: ClientSocket | null;
  readonly socket: ConnectionSocket;
  tail: Extent | null = null;
  lastPatch = 0;
  backlog: Backlog | null = null;
  line: Line | null = null;
  owed: Owed | null = null;
  isOvertaken = false;
  /** Null unless the session has conflated topics. */
  window: OutputWindow | null = null;
  version: ProtocolVersion = 4;
  packetBytesMax = 0xffff_ffff;
  aliases: Map<string, number> | null = null;
  aliasMax = 0;
  /** The settings in force: those of the node until the login, and then those of the tenant. */
  policy: Policy;
  /** True if a sender waits for this connection's output to drain. */
  starved = false;
  /** True while the periodic checks skip the connection (connection-table.ts). */
  isQuiet = false;

  constructor(io: Io, socket: ConnectionSocket, policy: Policy) {
    super();
    this.io = io;
    this.openSocket = this.socket = socket;
    this.policy = policy;
  }

  abstract readonly client: Reader['client'];
  abstract readonly session: Reader['session'];
  abstract readonly account: TenantAccount | null;
  abstract onWritable(): void;
  /** Sends the messages that have waited for the socket or for a rate. */
  abstract resumeSending(): void;
  abstract onCrossing(publication: Publication, qos: number, retain: number): void;
  /** Ends `isQuiet`. */
  abstract wake(): void;

  get turns(): Turns {
    return this.io.turns;
  }

  protected sendPingresp(): void {
    this.countSent(PINGRESP, PINGRESP_BYTES.length);
    this.io.outbox.append(this, PINGRESP_BYTES, 0, PINGRESP_BYTES.length);
  }

  private countSent(type: number, bytes: number, packets = 1): void {
    const { values } = this.io.counters;
    values[PACKETS_SENT + type]! += packets;
    values[BYTES_SENT + type]! += bytes;
    this.sentControl += packets;
    this.sentBytes += bytes;
  }

  /** True if the connection is closed, its buffered output has reached the limit, or its tenant is over a rate. */
  get isFull(): boolean {
    return this.openSocket === null || this.isBufferFull || this.throttle?.holdsOutput === true;
  }

  get isBufferFull(): boolean {
    return this.waitingBytes >= this.bufferBytesMax;
  }

  /** True if a new message cannot enter the output buffer now. */
  get isBehind(): boolean {
    return this.line?.isDue === true || this.isFull;
  }

  openLine(): Line {
    return (this.line ??= new Line(this));
  }

  /** Lets the output pass that of other connections, and refills the buffer. Returns whether that ends `isBehind`. */
  catchUp(): boolean {
    this.io.outbox.hurry(this);
    this.line?.pump();
    return !this.isBehind;
  }

  /** True if QoS 0 messages may wait behind the full buffer. */
  get mayOverflow(): boolean {
    if (this.openSocket === null || this.throttle?.holdsOutput) return false;
    return this.policy.limits.burstBytesMax > 0 && this.io.overflows.isOpenTo(this);
  }

  /** Lets a live QoS 0 message wait behind the full buffer. Returns false if it may not. */
  keepQos0(publication: Publication, retain: number, to: Pick<Subscription, 'ids' | 'group'>): boolean {
    const isKept = this.mayOverflow && this.io.overflows.admits(this, publication);
    if (isKept) this.openLine().add('overflow', publication, retain, to);
    return isKept;
  }

  /** Counts and reports a QoS 0 message or a batch that the client misses. */
  dropQos0(publication: Publication): void {
    const isOverRate = this.throttle?.holdsOutput === true;
    if (isOverRate) this.account!.countRefusal();
    this.sentDropped += publication.count;
    this.io.drops.drop(isOverRate ? 'rate_quota' : 'slow_consumer', publication, this);
  }

  /**
   * Sends a batch in its received bytes. Returns false if this client needs another encoding or lacks buffer space for
   * all of it.
   */
  sendBatch(batch: Publication, ids: readonly number[] | null): boolean {
    if (this.line?.isDue && !this.catchUp()) {
      const staysWhole =
        this.throttle === null &&
        batch.expirySeconds < 0 &&
        takesUnchanged(this, this.version === 5, batch, ids);
      return staysWhole && this.keepQos0(batch, 0, { ids, group: null });
    }
    const { sender } = this.io;
    const waitingMax = this.bufferBytesMax - (batch.passEnd - batch.passStart);
    if (this.backlog !== null && this.waitingBytes > waitingMax) this.io.outbox.hurry(this);
    const hasCapacity = this.openSocket !== null && this.waitingBytes <= waitingMax;
    // The rates of a QoS 1 batch were checked before it got its packet ids.
    if (
      this.throttle !== null &&
      batch.qos === 0 &&
      this.throttle.outputCapacity(batch.passEnd - batch.passStart) < batch.count
    )
      return false;
    return (
      hasCapacity &&
      sender.hasFullLifetime(batch) &&
      sender.passThrough(batch, this, this.version === 5, 0, ids)
    );
  }

  /** Returns whether `sendBatch` would accept `bytes` bytes of packets like the given one. */
  acceptsBatch(batch: Pick<Publication, 'passIsV5'> & Lifetime, bytes: number): boolean {
    const capacity = Math.min(this.packetBytesMax, this.bufferBytesMax - this.waitingBytes);
    return (
      this.openSocket !== null &&
      bytes <= capacity &&
      batch.passIsV5 === (this.version === 5) &&
      this.aliases === null &&
      this.io.sender.hasFullLifetime(batch)
    );
  }

  /** Returns the bytes of output at which deliveries stop. */
  private get bufferBytesMax(): number {
    if (this.backlog?.isStopped && this.io.pressure.memoryPressure >= PRESSURE.NO_BUFFERING) return 0;
    const { connectionBufferBytesMax } = this.policy.limits;
    if (this.window === null) return connectionBufferBytesMax;
    return Math.min(connectionBufferBytesMax, this.waitingBytes + this.window.freeBytes());
  }

  /** Returns the memory that the unwritten output holds. */
  protected get waitingBytes(): number {
    return (this.backlog === null ? 0 : this.backlog.heldBytes) + (this.tail === null ? 0 : this.tail.total);
  }

  /** The bytes of earlier turns that the kernel has not taken. */
  get unsentBytes(): number {
    return this.backlog === null ? 0 : this.backlog.bytes + this.socket.pendingBytes;
  }

  get hasUnwrittenOutput(): boolean {
    return this.backlog !== null && this.backlog.bytes > 0;
  }

  /** The bytes that the kernel has taken, before any encryption and framing. */
  get writtenBytes(): number {
    return this.sentBytes - this.unsentBytes - (this.tail === null ? 0 : this.tail.total);
  }

  onBlocked(): number {
    if (this.isQuiet) this.wake();
    return this.turns.clusterMs();
  }

  onDrain(): void {
    this.io.outbox.onDrain(this);
  }

  sendAck(type: number, packetId: number, reasonCode: number): void {
    if (this.openSocket === null) return;
    const { acks } = this.io.sender;
    const { version } = this;
    const at = acks.reserve(ACK_BYTES_MAX);
    const length = encodeAck(type, packetId, version === 5 ? reasonCode : 0, version, acks.buffer, at);
    this.io.outbox.append(this, acks.buffer, at, at + length);
    acks.giveBack(ACK_BYTES_MAX - length);
    this.countSent(type, length);
    this.io.sender.monitor?.ack(this, 'out', type, packetId, version === 5 ? reasonCode : 0);
  }

  /** Sends a PUBACK or a PUBREC without a reason code for each message of a batch. */
  acknowledgeBatch(batch: Publication): void {
    if (this.openSocket === null) return;
    const { acks } = this.io.sender;
    const { count } = batch;
    const type = batch.qos === 1 ? PUBACK : PUBREC;
    const start = acks.reserve(count * ACK_BYTES_MIN);
    const { buffer } = acks;
    let end = start;
    for (let at = 0; at < count; at++)
      end += encodeAck(type, batch.packetIdAt(at), REASON.success, WITHOUT_REASON_CODES, buffer, end);
    this.io.outbox.append(this, buffer, start, end);
    this.countSent(type, end - start, count);
  }

  /** Sends an encoded packet. Null, which stands for a packet too large for the client, sends nothing. */
  sendPacket(type: number, bytes: Buffer | null): void {
    if (bytes === null || this.openSocket === null) return;
    this.io.outbox.append(this, bytes, 0, bytes.length);
    this.countSent(type, bytes.length);
    this.io.sender.monitor?.packetSent(this, type, bytes);
  }
}
