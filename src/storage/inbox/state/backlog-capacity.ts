import { type ByteReader, ByteWriter } from '../../../common/base/bytes.js';
import type { KvReader, KvWriter } from '../../kv/engine/engine.js';
import { localKey, SERVICE } from '../../kv/keys.js';
import type { CapacityGrant } from '../format/queue-commands.js';
import { readGrantCommand, WHOLE_BUDGET } from '../format/queue-commands.js';
import { chargesValue, readChargesValue } from '../format/values.js';
import type { SessionRecord } from './session-record.js';

const KIND_CAPACITY = 0x72;

// All replicas must decide alike, so a change of these numbers needs a new storage format.

/** A queued message takes about this much of the disk besides its entry: its key, and the unused part of its page. */
const OVERHEAD_BYTES = 160;
/** A backlog may grow until it is this many times as large as the capacity that is left. */
export const SIZE_PER_CAPACITY = 8;
/** Messages at QoS 0 stop at half of the space, and leave the rest to those of a higher QoS. */
export const QOS0_SIZE_PER_CAPACITY = 1;
/**
 * From storage format 15 on, the backlog of a session that has been offline for long may grow only until it is as large as
 * the room that is left for such sessions. A later backlog can thus reach half of its size.
 */
const OFFLINE_SIZE_PER_CAPACITY = 1;
/** A session's record counts its messages in 32 bits. */
const MESSAGES_MAX = 2 ** 31;

export type BacklogSize = Pick<SessionRecord, 'queueMessages' | 'queueBytes'>;

/** Estimates the disk space of queued messages. */
export function diskBytesOf(messages: number, bytes: number): number {
  return bytes + messages * OVERHEAD_BYTES;
}

/** Returns the size of the largest entry that a backlog may still take. It is negative beyond the backlog's bound. */
export function growthBytesOf(
  { queueMessages, queueBytes }: BacklogSize,
  capacityBytes: number,
  sizePerCapacity = SIZE_PER_CAPACITY,
): number {
  if (queueMessages >= MESSAGES_MAX) return -1;
  return capacityBytes - diskBytesOf(queueMessages, queueBytes) / sizePerCapacity - OVERHEAD_BYTES;
}

/** Like `growthBytesOf`, for a session that has been offline for long. `capacityBytes` is the room of such sessions. */
export function offlineGrowthBytesOf(
  backlog: BacklogSize,
  capacityBytes: number,
  sizePerCapacity = SIZE_PER_CAPACITY,
): number {
  return growthBytesOf(
    backlog,
    capacityBytes,
    (sizePerCapacity * OFFLINE_SIZE_PER_CAPACITY) / SIZE_PER_CAPACITY,
  );
}

const NO_GRANT: CapacityGrant = { baseBytes: 0, capacityBytes: 0, creditBytes: 0, shares: WHOLE_BUDGET };

function keyOf(rangeId: number): Uint8Array {
  return localKey(new ByteWriter(16), SERVICE.SESSIONS, rangeId, KIND_CAPACITY).copy();
}

/**
 * The disk space into which a range's queues may grow beyond their limits. The leader grants it (inbox/backlog/capacity-grants.ts),
 * and each such message is charged to it. Its key is `L s range 0x72`.
 *
 * A backlog's bound is a multiple of the capacity that is left, as with the dynamic thresholds of a switch's shared buffer. So
 * the largest backlogs stop first and leave capacity for smaller ones, and no replica needs to rank them.
 */
export class BacklogCapacity {
  grant = NO_GRANT;
  /** The total of all charges. Space that has been freed comes back with the next grant. */
  chargedBytes = 0;
  private readonly rangeId: number;
  private readonly key: Uint8Array;
  private readonly value = new ByteWriter(32);
  private isDirty = false;

  constructor(rangeId: number) {
    this.rangeId = rangeId;
    this.key = keyOf(rangeId);
  }

  get spentBytes(): number {
    return this.chargedBytes - this.grant.baseBytes;
  }

  get leftBytes(): number {
    const { spentBytes, grant } = this;
    return spentBytes < grant.creditBytes ? grant.capacityBytes - spentBytes : 0;
  }

  /** The part of `leftBytes` that the sessions which have been offline for long may use. */
  get offlineLeftBytes(): number {
    return Math.max(0, this.leftBytes - (this.grant.reservedBytes ?? 0));
  }

  /** Returns the size of the largest entry that a backlog may still take. */
  growthBytesOf(backlog: BacklogSize, sizePerCapacity: number, isLongOffline: boolean): number {
    return isLongOffline
      ? offlineGrowthBytesOf(backlog, this.offlineLeftBytes, sizePerCapacity)
      : growthBytesOf(backlog, this.leftBytes, sizePerCapacity);
  }

  /** Returns the bytes by which its tenant's quota lets the queue of a session that has been offline for long grow. */
  quotaGrowthBytesOf({ tenant, queueBytes }: SessionRecord): number {
    return (this.grant.quotaLeftBytes?.get(tenant) ?? Number.POSITIVE_INFINITY) - queueBytes;
  }

  /** Charges an entry that takes `bytes`, or returns false if the backlog has reached its bound. */
  take(backlog: BacklogSize, bytes: number, sizePerCapacity: number, isLongOffline = false): boolean {
    if (bytes > this.growthBytesOf(backlog, sizePerCapacity, isLongOffline)) return false;
    this.chargedBytes += diskBytesOf(1, bytes);
    this.isDirty = true;
    return true;
  }

  /** Applies CAPACITY. After a split or a merge, the command may reach a range whose charges it does not know. */
  applyGrant(input: ByteReader): void {
    const { range, grant } = readGrantCommand(input);
    if (range !== this.rangeId) return;
    this.grant = grant;
    this.isDirty = true;
  }

  /** Gives a new range half of the unspent credit, so that its backlogs lose nothing before its first grant. */
  split(child: number, writer: KvWriter): void {
    const creditBytes = Math.max(0, Math.floor((this.grant.creditBytes - this.spentBytes) / 2));
    const grant = { ...this.grant, baseBytes: 0, capacityBytes: Math.max(0, this.leftBytes), creditBytes };
    writer.put(keyOf(child), chargesValue(this.value, 0, grant));
  }

  finish(writer: KvWriter): void {
    if (this.isDirty) writer.put(this.key, chargesValue(this.value, this.chargedBytes, this.grant));
    this.isDirty = false;
  }

  reset(reader: KvReader): void {
    const stored = reader.get(this.key);
    const value = stored && readChargesValue(stored);
    this.chargedBytes = value?.chargedBytes ?? 0;
    this.grant = value?.grant ?? NO_GRANT;
    this.isDirty = false;
  }
}
