import { exceedsStrictLimit, type QueueLimits } from '../../../common/base/queue-limits.js';
import {
  boundOf,
  type QueueBound,
  type QueuePolicy,
  type QueueSettings,
  queuePolicyOf,
} from '../../../common/base/queue-policy.js';
import { type MessageHead, NO_CAPACITY } from '../../../common/contract/message.js';
import { entryBytes } from '../../../common/contract/queue-entry.js';
import { ABANDONED_MS, LONG_OFFLINE_MS } from '../../../common/contract/shortages.js';
import { POLICY_VERSION, ROOM_VERSION } from '../../kv/migrate/old-rules.js';
import type { BudgetShares, EntryLimits } from '../format/queue-commands.js';
import { SIZE_PER_CAPACITY } from './backlog-capacity.js';
import type { RangeMeta } from './range-meta.js';
import { NOT_GROWN, type SessionRecord } from './session-record.js';
import type { Sessions } from './sessions.js';

/** Sessions whose clients have stopped reading may grow until this share of the budget is used. */
export const STALLED_SHARE = 1 / 2;

export function policyOf(session: SessionRecord, node: QueueSettings): QueuePolicy {
  const { queueLimits } = session;
  if (queueLimits !== undefined && session.isOwn) return queuePolicyOf(node, 'own', queueLimits);
  return queuePolicyOf(node, session.isAttached ? 'connected' : 'away', queueLimits);
}

/** Returns a session's limits as all replicas of a range with that version read them. */
export function limitsAt(version: number, limits: QueueLimits | undefined): QueueLimits | undefined {
  if (limits === undefined || version >= ROOM_VERSION) return limits;
  const { strictLimits: _, ...known } = limits;
  return known;
}

export function awayMsOf(session: SessionRecord, nowMs: number): number {
  return session.isAttached ? 0 : Math.max(0, nowMs - session.detachedAtMs);
}

/** Returns the time for which a client has been offline. The broker's own sessions have no client, and are never abandoned. */
export function offlineMsOf(session: SessionRecord, nowMs: number): number {
  return session.isAttached || session.isOwn ? 0 : awayMsOf(session, nowMs);
}

/** The range's downtime does not count as absence, because the client could not have returned. */
export function isAbandoned(session: SessionRecord, nowMs: number, { downtime }: RangeMeta): boolean {
  return (
    offlineMsOf(session, nowMs) >= ABANDONED_MS &&
    downtime.hasServed(ABANDONED_MS, session.detachedAtMs, nowMs)
  );
}

export function isLongOffline(session: SessionRecord, nowMs: number, version: number): boolean {
  return version >= ROOM_VERSION && offlineMsOf(session, nowMs) >= LONG_OFFLINE_MS;
}

/** Returns the size that a connected session's queue may reach within the budget, regardless of the disk. */
export function budgetPartOf(
  { isStalled }: SessionRecord,
  budgetBytes: number,
  { readers, stopsStalled }: BudgetShares,
  stalledBytes = Math.floor(budgetBytes * STALLED_SHARE),
): number {
  if (isStalled) return stopsStalled ? 0 : stalledBytes;
  return Math.ceil(budgetBytes / readers);
}

/** Decides whether a queue of one range may take a message beyond its limits (base/queue-policy.ts). */
export class Growth {
  /** The settings of the node that proposed the current log entry, from its LIMITS. */
  settings: EntryLimits = {
    queueMessagesMax: 0,
    queueBytesMax: 0,
    queueDropPolicy: 'newest',
    stalledBytes: 0,
  };
  /** The message that is being queued, or undefined during an import. */
  private message: MessageHead | undefined;
  /** True once the capacity has been charged for that message, so that its body counts only once. */
  private isCharged = false;
  private readonly sessions: Sessions;
  private readonly meta: RangeMeta;

  constructor(sessions: Sessions, meta: RangeMeta) {
    this.sessions = sessions;
    this.meta = meta;
  }

  beginMessage(message: MessageHead | undefined): void {
    this.message = message;
    this.isCharged = false;
  }

  /** If the tenant's quota allows no more dead letters, a queue of them keeps its size, or has space for one letter. */
  limitsOf(session: SessionRecord, bytes: number): QueueLimits {
    const limits = session.queueLimits ?? this.settings;
    if (!session.holdsLetters || this.hasQuota(session)) return limits;
    return { ...limits, queueBytesMax: Math.min(limits.queueBytesMax, Math.max(session.queueBytes, bytes)) };
  }

  /**
   * Lets a queue that has reached its limits grow by an entry, or returns the *bound* that prevents it. The steps are:
   *
   * 1. A *strict limit*, which the operator has set, is never exceeded. The policy may also allow no growth, or none any more.
   * 2. The tenant's *quota* must have room for grown queues.
   * 3. The queue of a connected client first uses its part of the node's *budget*.
   * 4. Beyond that, it needs *capacity*, which is the disk space that the leader has granted to the range.
   */
  grow(
    session: SessionRecord,
    policy: QueuePolicy,
    entry: Uint8Array,
    sizePerCapacity = SIZE_PER_CAPACITY,
  ): QueueBound | undefined {
    const nowMs = this.message?.publishedAtMs ?? 0;
    const bound = boundOf(policy, awayMsOf(session, nowMs));
    const bytes = entryBytes(entry);
    if (exceedsStrictLimit(policy.limits, session.queueMessages, session.queueBytes, bytes)) return 'limits';
    if (bound === 'limits' || bound === 'absence') return bound;
    if (!this.hasQuota(session)) return 'quota';
    if (policy.budgetBytes > 0) this.sessions.backlogged.add(session);
    if (!this.fitsBudget(session, policy, bytes)) {
      const isLong = isLongOffline(session, nowMs, this.meta.version);
      // The sessions that have been offline for long share only a part of the quota, and of the capacity.
      if (isLong && bytes > this.meta.capacity.quotaGrowthBytesOf(session)) return 'quota';
      if (bound !== 'disk' || !this.takeCapacity(session, entry, sizePerCapacity, isLong)) return bound;
    }
    this.mark(session, policy.limits);
    return undefined;
  }

  /** Returns true if `grow` would let the queue of a connected client take `count` entries within its budget. */
  fitsRun(session: SessionRecord, count: number, bytes: number): boolean {
    const policy = policyOf(session, this.settings);
    return (
      policy.budgetBytes > 0 &&
      !exceedsStrictLimit(policy.limits, session.queueMessages + count - 1, session.queueBytes, bytes) &&
      this.hasQuota(session) &&
      this.fitsBudget(session, policy, bytes)
    );
  }

  private fitsBudget(session: SessionRecord, { budgetBytes }: QueuePolicy, bytes: number): boolean {
    const { shares } = this.meta.capacity.grant;
    const stalledBytes = budgetBytes && this.settings.stalledBytes;
    return session.queueBytes + bytes <= budgetPartOf(session, budgetBytes, shares, stalledBytes);
  }

  private takeCapacity(
    session: SessionRecord,
    entry: Uint8Array,
    sizePerCapacity: number,
    isLong: boolean,
  ): boolean {
    const newBytes = this.isCharged ? entry.length : entryBytes(entry);
    const isTaken = this.meta.capacity.take(session, newBytes, sizePerCapacity, isLong);
    this.isCharged ||= isTaken;
    return isTaken;
  }

  /** Records where a queue begins to grow. For one that has grown at an earlier storage format, that is an estimate. */
  mark(session: SessionRecord, { queueMessagesMax, queueBytesMax }: QueueLimits): void {
    if (session.grownFromBytes !== NOT_GROWN || this.meta.version < POLICY_VERSION) return;
    const share = Math.min(1, queueMessagesMax / Math.max(1, session.queueMessages));
    this.sessions.markGrowth(session, Math.min(queueBytesMax, Math.floor(session.queueBytes * share)));
  }

  /** False if the tenant's quota has no room for messages at QoS 0, however short their queue is. */
  get hasQuotaForQos0(): boolean {
    return ((this.message?.noCapacity ?? 0) & NO_CAPACITY.OTHERS) === 0;
  }

  /** Returns false if the tenant's quota does not let the session's queue grow. */
  private hasQuota(session: SessionRecord): boolean {
    const noCapacity = this.message?.noCapacity ?? 0;
    if (noCapacity === 0 || this.meta.version < POLICY_VERSION) return true;
    if (session.holdsLetters) return (noCapacity & NO_CAPACITY.LETTERS) === 0;
    return (
      (noCapacity & (session.isAttached && !session.isOwn ? NO_CAPACITY.CONNECTED : NO_CAPACITY.OTHERS)) === 0
    );
  }
}
