import { VarintReader, type VarintWriter } from '../../../common/base/varint.js';
import { NOBODY } from '../raft/configuration.js';
import { FEED, type Progress } from '../raft/progress.js';
import type { Replica, ReplicaHost } from './replica.js';
import { canSpare, FREE_BYTES_MIN } from './spare-space.js';

export interface RetentionLimits {
  /** When the log reaches this size, it is compacted to a quarter of it, unless a follower needs more. */
  readonly logBytesMax: number;
  /** A follower that advances may be this far behind even in a smaller range. It also bounds a log in memory. */
  readonly logBehindBytesMax: number;
  /** The log is kept this long for a follower that does not advance. */
  readonly absentMsMax: number;
}

/** A leader sends this to each follower with the heartbeats between stores. */
export interface LogNotice {
  /** The leader's log starts after this index. */
  readonly startsAfter: number;
  /** Some replica still needs the entries after this index. */
  readonly neededAfter: number;
  /** The size of the applied entries that the receiver lacks, or 0 if that is unknown. */
  readonly missedBytes: number;
  /** The disk space of the leader's state, if the receiver gets a snapshot. */
  readonly placedBytes?: number;
}

export function encodeLogNotice(writer: VarintWriter, notice: LogNotice): Uint8Array {
  const { startsAfter, neededAfter, missedBytes, placedBytes } = notice;
  writer.reset().number(startsAfter).number(neededAfter).number(missedBytes);
  if (placedBytes) writer.number(placedBytes);
  return writer.view();
}

export function decodeLogNotice(body: Uint8Array): LogNotice | undefined {
  const reader = new VarintReader(body);
  const notice = {
    startsAfter: reader.number(),
    neededAfter: reader.number(),
    missedBytes: reader.number(),
    ...(reader.remaining > 0 && { placedBytes: reader.number() }),
  };
  return reader.broken ? undefined : notice;
}

interface FollowerHistory {
  match: number;
  /** The time at which the follower last advanced, or lacked little. */
  advancedMs: number;
  /** The size of the entries that were written during the follower's snapshot, until it has caught up. */
  afterCopyBytes: number;
}

/** A notice holds for this many ticks with a leader. A leader with a short log sends none. */
const NOTICE_TICKS = 30;
/** A follower that answers, but has not advanced for this long, counts as absent. */
const STALL_MS = 20_000;
const NOT_NEEDED = Number.MAX_SAFE_INTEGER;

/**
 * Decides how much of a replica's log stays for other replicas. No decision affects safety, because a follower
 * whose entries are gone gets a snapshot.
 *
 * | the follower | the leader keeps its entries |
 * | --- | --- |
 * | is absent | while they are smaller than the range, and for `absentMsMax` |
 * | advances | also up to `logBehindBytesMax`, or to twice the size that they had after its snapshot |
 * | receives a snapshot | at any size and age |
 *
 * The other replicas keep what the leader's notices name, because one of them may lead next. A new leader does not
 * know where an absent follower stands, and assumes that it needs the whole log.
 *
 * Each store also heeds its own disk. It keeps nothing for absent followers once the disk cannot spare the space
 * (spare-space.ts), and nothing at all once the free space is below both its kept logs and `logBehindBytesMax`.
 */
export class LogRetention {
  /** The leader's last notice, while it holds. */
  notice: LogNotice | undefined;
  /** The disk space of this replica's state when it last began to send a snapshot. */
  placedBytes = 0;
  private readonly replica: Replica;
  private readonly host: ReplicaHost;
  private readonly histories = new WeakMap<Progress, FollowerHistory>();
  private neededAfter = 0;
  private noticeTicksLeft = NOTICE_TICKS;

  constructor(replica: Replica, host: ReplicaHost) {
    this.replica = replica;
    this.host = host;
  }

  receive(notice: LogNotice): void {
    this.notice = notice;
    this.hold(notice.neededAfter);
  }

  /** Returns the leader's notice for a follower, or undefined if it would say nothing of use. */
  noticeFor({ feed, match }: Progress): LogNotice | undefined {
    const { log } = this.replica;
    if (log.storedBytes <= this.host.limits.logBytesMax / 8 && feed !== FEED.SNAPSHOT) return undefined;
    const startsAfter = log.snapshot.index;
    const missedBytes = match < startsAfter ? 0 : log.bytesAfter(match) - log.bytesAfter(log.applied);
    const placedBytes = feed === FEED.SNAPSHOT ? this.placedBytes : 0;
    return { startsAfter, neededAfter: this.neededAfter, missedBytes: Math.max(0, missedBytes), placedBytes };
  }

  /** Returns the index up to which the log may be compacted now, or 0. */
  tick(nowMs: number): number {
    const { log, raft } = this.replica;
    const { logBytesMax } = this.host.limits;
    const isLong = log.storedBytes > logBytesMax;
    const room = isLong ? this.room() : 'ample';
    if (raft.isLeader) {
      this.notice = undefined;
      this.hold(this.neededByFollowers(nowMs, room === 'ample'));
    } else if (raft.leader !== NOBODY && --this.noticeTicksLeft < 0) {
      this.notice = undefined;
      this.neededAfter = NOT_NEEDED;
    }
    if (!isLong) return 0;
    const keeps = room === 'ample' || (room === 'tight' && raft.isLeader);
    const index = Math.min(log.applied, keeps ? this.neededAfter : NOT_NEEDED);
    return index > log.snapshot.index ? Math.min(index, log.indexLeaving(logBytesMax / 4)) : 0;
  }

  private hold(neededAfter: number): void {
    this.neededAfter = neededAfter;
    this.noticeTicksLeft = NOTICE_TICKS;
  }

  private room(): 'ample' | 'tight' | 'none' {
    const { engine, limits, keptLogBytes } = this.host;
    const freeBytes = engine.freeBytes?.();
    if (freeBytes === undefined)
      return this.replica.log.storedBytes > limits.logBehindBytesMax ? 'none' : 'tight';
    if (canSpare(keptLogBytes, freeBytes, this.host)) return 'ample';
    return freeBytes - FREE_BYTES_MIN >= Math.min(keptLogBytes, limits.logBehindBytesMax) ? 'tight' : 'none';
  }

  private neededByFollowers(nowMs: number, keepsForAbsent: boolean): number {
    const { raft, log, id } = this.replica;
    let needed = log.applied;
    for (const follower of raft.progress.values())
      if (follower.id !== id) needed = Math.min(needed, this.neededBy(follower, nowMs, keepsForAbsent));
    return needed;
  }

  private neededBy(follower: Progress, nowMs: number, keepsForAbsent: boolean): number {
    const { log, rangeId, snapshotsInFlight } = this.replica;
    const { limits, timing } = this.host;
    const { id, feed, match, next, isGone, heardMs } = follower;
    const history = this.historyOf(follower, nowMs);
    const copiedAt = snapshotsInFlight.get(id);
    if (copiedAt !== undefined) {
      history.advancedMs = nowMs;
      history.afterCopyBytes = log.bytesAfter(copiedAt);
      return copiedAt;
    }
    if (feed === FEED.SNAPSHOT || next <= log.snapshot.index) return NOT_NEEDED;
    const missedBytes = log.bytesAfter(match);
    if (missedBytes <= limits.logBytesMax) history.afterCopyBytes = 0;
    const idleMs = nowMs - history.advancedMs;
    const advances = !isGone && nowMs - heardMs <= timing.electionTimeoutMaxMs && idleMs < STALL_MS;
    if (!advances && (!keepsForAbsent || idleMs >= limits.absentMsMax)) return NOT_NEEDED;
    const bytesMax = advances ? limits.logBehindBytesMax : limits.logBytesMax;
    if (missedBytes <= Math.max(bytesMax, 2 * history.afterCopyBytes)) return match;
    // The statuses name no leader just after an election.
    const { bytes, ownBytes } = this.host.sizesOf(rangeId);
    return missedBytes <= Math.max(bytes, ownBytes) ? match : NOT_NEEDED;
  }

  private historyOf(follower: Progress, nowMs: number): FollowerHistory {
    const { match } = follower;
    let history = this.histories.get(follower);
    if (history === undefined) {
      history = { match, advancedMs: nowMs, afterCopyBytes: 0 };
      this.histories.set(follower, history);
    }
    // An idle range has no ticks, so the time counts only from when the follower lacks more than a usual log.
    const isNear = this.replica.log.bytesAfter(match) <= this.host.limits.logBytesMax / 4;
    if (match !== history.match || isNear) history.advancedMs = nowMs;
    history.match = match;
    return history;
  }
}
