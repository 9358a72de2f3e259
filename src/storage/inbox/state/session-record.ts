import type { ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import { BRIDGE_ID_PREFIX } from '../../../common/contract/bridges.js';
import { DEAD_LETTERS_ID_PREFIX } from '../../../common/contract/dead-letters.js';
import { type QueueLimits, readQueueLimits, writeQueueLimits } from '../../../common/contract/inbox.js';
import { recipientOf } from '../../../common/contract/inbox-push.js';
import { NOBODY, type Owner } from '../../../common/contract/owner.js';
import { QOS0_MODE, type Qos0Mode } from '../../../common/contract/qos0.js';
import { REPAIR, type Repair } from '../../../common/contract/queue-repair.js';
import { readFilters, writeFilters } from '../../../common/contract/subscription.js';
import type { Tail } from './tail.js';

/**
 * V8 stores this zero as a double. With a plain 0, the first real time would change the layout of all records, and
 * V8 would have to convert each of them.
 */
const NO_TIME = -0;
export const NO_GROUPS: readonly string[] = [];

/** The record of a persistent session in its range. All times are milliseconds since 1970. */
export class SessionRecord {
  readonly tenant: string;
  readonly clientId: string;
  /** True if the queue holds the dead letters of a sink or a queue. */
  readonly holdsLetters: boolean;
  /** Distinguishes this session from the client's earlier sessions. The keys of its data contain the number. */
  instance = 0;
  /**
   * True if the session's keys use the current layout by client, and false for the old layout by instance (keys.ts).
   */
  isByClient = true;
  /**
   * The fencing token of the connection that owns the session, or 0 if there is none. Each command of a connection carries
   * its token, and has no effect once another connection has attached.
   */
  attachment = 0;
  /** Rises each time a connection attaches to a session of this client. */
  lastAttachment = 0;
  /** The time of the CONNECT that attached the session last, or 0 if its range was below version 9 then. */
  connectedMs = 0;
  /** The user to whom the session belongs. From storage format 15 on. */
  owner: Owner = NOBODY;
  /** These three identify the ATTACH request: the store that proposed it, its incarnation, and its request counter. */
  store = 0;
  storeIncarnation = 0;
  claim = 0;
  /** True if the current attachment created the session. */
  isNew = false;
  hasWill = false;
  /** The time for which the session survives without a connection, or NEVER_EXPIRES. */
  expirySeconds = 0;
  /** True if a raised limit extends the expiry. The record takes that limit when it is due. From storage format 12 on. */
  followsLimit = false;
  willDelaySeconds = 0;
  detachedAtMs = NO_TIME;
  /**
   * True if the server stopped while the client was online. The will then waits until the client has had time to
   * reconnect.
   */
  isWillDeferred = false;
  /** The time at which the will fires. It is 0 if there is no will or the session is attached. */
  willDueMs = NO_TIME;
  nextSeq = 1;
  /** Messages up to this sequence number have been sent at least once. */
  sentSeq = 0;
  queueMessages = 0;
  queueBytes = 0;
  /** The bytes that the queue held when it began to grow beyond its limits, or NOT_GROWN. From storage format 10 on. */
  grownFromBytes = NOT_GROWN;
  /** The limits of the session's tenant, bridge or queue, in place of those of the node. */
  queueLimits: QueueLimits | undefined;
  /** True if the session's connection has reported that its client has stopped reading. */
  isStalled = false;
  /** True from the first returnable message (group-messages.ts) until the session detaches with an empty queue. */
  hasGroupMessages = false;
  /** The ordered groups that skip this detached member (ordered-groups.ts). From storage format 17 on. */
  skippedBy = NO_GROUPS;
  /** These two are stored from storage format 12 on (qos0-queues.ts). */
  qos0Mode: Qos0Mode = QOS0_MODE.OFF;
  mayHaveQos0 = false;
  /** From storage format 16 on. */
  repair: Repair = REPAIR.NONE;
  /** The time of the oldest message that the repair must make up for, or 0 if it is unknown. From storage format 17 on. */
  repairSinceMs = NO_TIME;
  /** The size of the session's missed topics (missed-topics.ts). It is 0 unless `repairSinceMs` is known. */
  missedBytes = 0;
  /** Caches whether a subscription has `OPTION.DECLINES_RETAINED`. It is not stored. */
  declinesRetained: boolean | undefined;
  /** No QoS 0 entry has a lower sequence number. It only shortens a search, and is not stored. */
  oldestQos0Seq = 0;
  /** The id of the source from which the session was imported, or 0 if it was not imported. */
  source = 0;
  /** Caches the session's tail. Only the journal uses it. */
  tail: Tail | undefined;
  /** The messages that the full queue has dropped since the session was loaded. The count is not stored. */
  dropped = 0;
  /** True if the session's record must be written at the end of the transaction. */
  isDirty = false;
  /** True while this object is the one that `Sessions.load` returns for the client. */
  isCached = false;
  /** True while the index of queue lengths has yet to learn of a change to `queueMessages`. */
  isResized = false;
  /** True once the session has ended, so that its record is not written again. */
  hasEnded = false;
  private knownRecipient = 0;

  constructor(tenant: string, clientId: string) {
    this.tenant = tenant;
    this.clientId = clientId;
    this.holdsLetters = clientId.startsWith(DEAD_LETTERS_ID_PREFIX);
  }

  /** Names the session's client in its pushes. */
  get recipient(): number {
    return (this.knownRecipient ||= recipientOf(this.tenant, this.clientId));
  }

  get isAttached(): boolean {
    return this.attachment !== 0;
  }

  /** True if the range now queues the QoS 0 copies of the subscriptions that ask for it. */
  get queuesQos0(): boolean {
    return this.qos0Mode === QOS0_MODE.QUEUED || (this.qos0Mode === QOS0_MODE.LIVE && !this.isAttached);
  }

  /** True for the session of a bridge, a sink or a queue. */
  get isOwn(): boolean {
    return this.clientId.startsWith(BRIDGE_ID_PREFIX);
  }

  /** Returns the bytes by which the queue has grown beyond its limits. */
  get grownBytes(): number {
    return this.grownFromBytes === NOT_GROWN ? 0 : Math.max(0, this.queueBytes - this.grownFromBytes);
  }

  /** Returns the session's expiry under its tenant's present limit. */
  expiryUnder(limitSeconds: number): number {
    return this.followsLimit ? Math.max(this.expirySeconds, limitSeconds) : this.expirySeconds;
  }

  /** Returns the time at which the session expires under that limit, or -1 if it is attached or never expires. */
  dueMsUnder(limitSeconds: number): number {
    const seconds = this.expiryUnder(limitSeconds);
    return this.isAttached || seconds === NEVER_EXPIRES ? -1 : this.detachedAtMs + seconds * 1000;
  }

  /** The time of the stored deadline, or -1. */
  get dueMs(): number {
    return this.dueMsUnder(0);
  }

  isExpired(nowMs: number, limitSeconds: number): boolean {
    const dueMs = this.dueMsUnder(limitSeconds);
    return dueMs >= 0 && dueMs <= nowMs;
  }

  /**
   * Layout: u8 flags, u53 instance, u53 attachment, [u53 store, u53 storeIncarnation, u32 claim, if attached], u53
   * lastAttachment, u32 expirySeconds, u32 willDelaySeconds, u53 detachedAtMs, u53 willDueMs, u53 nextSeq, u53 sentSeq, u32
   * queueMessages, u53 queueBytes, then as the flags say [u53 source], [QueueLimits], [u53 connectedMs], and last
   * [u53 grownFromBytes], [u8 further flags, unless they are 0], and as those say [text owner], [Filters
   * skippedBy], [u53 repairSinceMs, unless it is 0], and [u32 missedBytes, unless it is 0]. A record with such a field always has
   * grownFromBytes, because the reader could not tell otherwise.
   */
  read(reader: ByteReader): this {
    const flags = reader.u8();
    this.isNew = (flags & IS_NEW) !== 0;
    this.hasWill = (flags & HAS_WILL) !== 0;
    this.isWillDeferred = (flags & WILL_DEFERRED) !== 0;
    this.isStalled = (flags & IS_STALLED) !== 0;
    this.hasGroupMessages = (flags & HAS_GROUP_MESSAGES) !== 0;
    this.instance = reader.u53();
    this.attachment = reader.u53();
    if (this.isAttached) {
      this.store = reader.u53();
      this.storeIncarnation = reader.u53();
      this.claim = reader.u32();
    }
    this.lastAttachment = reader.u53();
    this.expirySeconds = reader.u32();
    this.willDelaySeconds = reader.u32();
    this.detachedAtMs = reader.u53();
    this.willDueMs = reader.u53();
    this.nextSeq = reader.u53();
    this.sentSeq = reader.u53();
    this.queueMessages = reader.u32();
    this.queueBytes = reader.u53();
    if ((flags & IS_IMPORTED) !== 0) this.source = reader.u53();
    this.queueLimits = (flags & HAS_QUEUE_LIMITS) === 0 ? undefined : readQueueLimits(reader);
    this.connectedMs = (flags & HAS_CONNECTED_MS) === 0 ? 0 : reader.u53();
    const grownFromBytes = reader.remaining > 1 ? reader.u53() : STORED_NOT_GROWN;
    this.grownFromBytes = grownFromBytes === STORED_NOT_GROWN ? NOT_GROWN : grownFromBytes;
    const further = reader.remaining > 0 ? reader.u8() : 0;
    this.followsLimit = (further & FOLLOWS_LIMIT) !== 0;
    this.mayHaveQos0 = (further & MAY_HAVE_QOS0) !== 0;
    this.qos0Mode = ((further >> QOS0_MODE_SHIFT) & 3) as Qos0Mode;
    this.repair = ((further >> REPAIR_SHIFT) & 3) as Repair;
    this.owner = (further & HAS_OWNER) === 0 ? NOBODY : reader.text();
    this.skippedBy = (further & IS_SKIPPED) === 0 ? NO_GROUPS : readFilters(reader);
    this.repairSinceMs = reader.remaining > 0 ? reader.u53() : NO_TIME;
    this.missedBytes = reader.remaining > 0 ? reader.u32() : 0;
    return this;
  }

  write(writer: ByteWriter): void {
    writer.u8(
      (this.isNew ? IS_NEW : 0) |
        (this.hasWill ? HAS_WILL : 0) |
        (this.isWillDeferred ? WILL_DEFERRED : 0) |
        (this.isStalled ? IS_STALLED : 0) |
        (this.hasGroupMessages ? HAS_GROUP_MESSAGES : 0) |
        (this.connectedMs === 0 ? 0 : HAS_CONNECTED_MS) |
        (this.source === 0 ? 0 : IS_IMPORTED) |
        (this.queueLimits === undefined ? 0 : HAS_QUEUE_LIMITS),
    );
    writer.u53(this.instance).u53(this.attachment);
    if (this.isAttached) writer.u53(this.store).u53(this.storeIncarnation).u32(this.claim);
    writer.u53(this.lastAttachment).u32(this.expirySeconds).u32(this.willDelaySeconds);
    writer.u53(this.detachedAtMs).u53(this.willDueMs).u53(this.nextSeq).u53(this.sentSeq);
    writer.u32(this.queueMessages).u53(this.queueBytes);
    if (this.source !== 0) writer.u53(this.source);
    if (this.queueLimits !== undefined) writeQueueLimits(writer, this.queueLimits);
    if (this.connectedMs !== 0) writer.u53(this.connectedMs);
    const furtherFields =
      (this.owner === NOBODY ? 0 : HAS_OWNER) | (this.skippedBy.length === 0 ? 0 : IS_SKIPPED);
    if (this.grownFromBytes !== NOT_GROWN) writer.u53(this.grownFromBytes);
    else if (furtherFields !== 0 || this.repairSinceMs > 0) writer.u53(STORED_NOT_GROWN);
    const further =
      furtherFields |
      (this.followsLimit ? FOLLOWS_LIMIT : 0) |
      (this.mayHaveQos0 ? MAY_HAVE_QOS0 : 0) |
      (this.qos0Mode << QOS0_MODE_SHIFT) |
      (this.repair << REPAIR_SHIFT);
    if (further !== 0) writer.u8(further);
    if (this.owner !== NOBODY) writer.text(this.owner);
    if (this.skippedBy.length > 0) writeFilters(writer, this.skippedBy);
    if (this.repairSinceMs > 0) writer.u53(this.repairSinceMs);
    if (this.missedBytes > 0) writer.u32(this.missedBytes);
  }
}

export const NEVER_EXPIRES = 0xffff_ffff;
export const NOT_GROWN = -1;
const STORED_NOT_GROWN = Number.MAX_SAFE_INTEGER;
const IS_NEW = 1;
const HAS_WILL = 2;
const WILL_DEFERRED = 4;
const IS_IMPORTED = 8;
const HAS_CONNECTED_MS = 16;
const IS_STALLED = 64;
const HAS_GROUP_MESSAGES = 32;
const HAS_QUEUE_LIMITS = 128;
// The further flags.
const FOLLOWS_LIMIT = 1;
const MAY_HAVE_QOS0 = 2;
const QOS0_MODE_SHIFT = 2;
const HAS_OWNER = 16;
const REPAIR_SHIFT = 5;
const IS_SKIPPED = 128;
