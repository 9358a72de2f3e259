import { Fifo } from '../../../common/base/fifo.js';
import type { ReplicaId } from './configuration.js';
import type { RaftLimits } from './settings.js';

/**
 * The modes in which a leader replicates to a follower, as in etcd.
 *   `PROBE`      The match index is unknown. The next append waits for a response to the last one or to a heartbeat.
 *   `REPLICATE`  Appends are pipelined, as far as the window allows.
 *   `SNAPSHOT`   The follower needs a snapshot. Appends pause until the driver reports how the transfer ended.
 */
export const FEED = { PROBE: 0, REPLICATE: 1, SNAPSHOT: 2 } as const;

/** A leader's replication state for one replica. */
export class Progress {
  readonly id: ReplicaId;
  feed: number = FEED.PROBE;
  /** The follower's durable log matches the leader's up to this index. */
  match = 0;
  /** Index of the next entry to send. */
  next: number;
  /** The time of the follower's last message. */
  heardMs: number;
  /** True if the follower was reported unreachable and has sent nothing since. The group may quiesce without it. */
  isGone = false;
  /** The last heartbeat round that the follower answered, and that round's send time. */
  ackedRound = 0;
  ackedSentMs = Number.NEGATIVE_INFINITY;
  /** True while a probing append is in flight. */
  isProbing = false;
  /** The commit index that was last sent to the follower. */
  sentCommit = 0;
  /** True if the last append may be lost, so that another one must be sent even if it is empty. */
  mustPoke = false;
  /** The send time of the last probing or empty append. */
  requestedMs = Number.NEGATIVE_INFINITY;
  /** The last index and the size of each unacknowledged append, oldest first. */
  private readonly windowEnds = new Fifo<number>();
  private readonly windowSizes = new Fifo<number>();
  windowBytes = 0;

  constructor(id: ReplicaId, next: number, nowMs: number) {
    this.id = id;
    this.next = next;
    this.heardMs = nowMs;
  }

  heard(nowMs: number): void {
    this.heardMs = nowMs;
    this.isGone = false;
  }

  get windowMessages(): number {
    return this.windowEnds.length;
  }

  /** Returns whether appends to this follower must wait. */
  isPaused(limits: RaftLimits): boolean {
    if (this.feed === FEED.REPLICATE) {
      return this.windowMessages >= limits.windowMessagesMax || this.windowBytes >= limits.windowBytesMax;
    }
    return this.feed === FEED.SNAPSHOT || this.isProbing;
  }

  sent(lastIndex: number, bytes: number, nowMs: number): void {
    if (this.feed === FEED.PROBE) {
      this.isProbing = true;
      this.requestedMs = nowMs;
      return;
    }
    this.next = lastIndex + 1;
    this.windowEnds.push(lastIndex);
    this.windowSizes.push(bytes);
    this.windowBytes += bytes;
  }

  /** Records that the follower has all entries up to `match`, and returns true if that advances its match index. */
  matched(match: number): boolean {
    this.clearWindow(match);
    if (match <= this.match) return false;
    this.match = match;
    if (this.next <= match) this.next = match + 1;
    return true;
  }

  /** Handles a rejected append, and resumes probing at or before `hint`. It returns false for a stale rejection. */
  rejected(rejected: number, hint: number): boolean {
    if (this.feed === FEED.SNAPSHOT || rejected <= this.match) return false;
    if (this.feed === FEED.PROBE && rejected !== this.next - 1) return false;
    this.probe();
    this.next = Math.max(this.match, Math.min(rejected - 1, hint)) + 1;
    return true;
  }

  probe(): void {
    this.feed = FEED.PROBE;
    this.isProbing = false;
    this.next = this.match + 1;
    this.clearWindow();
  }

  /** Forgets the match index of a follower that has lost entries, and probes backwards from there. */
  forgetMatch(): void {
    if (this.feed !== FEED.SNAPSHOT) this.probe();
    this.match = this.sentCommit = 0;
    this.mustPoke = true;
  }

  replicate(): void {
    this.feed = FEED.REPLICATE;
    this.mustPoke = false;
    this.next = this.match + 1;
    this.clearWindow();
  }

  /** Makes the leader send again at once, without waiting for a response that may be lost. */
  hurry(): void {
    this.isProbing = false;
    this.mustPoke = true;
  }

  awaitSnapshot(): void {
    this.feed = FEED.SNAPSHOT;
    this.clearWindow();
  }

  /** Removes the appends that end at `lastIndex` or before it. */
  private clearWindow(lastIndex = Number.POSITIVE_INFINITY): void {
    while (this.windowEnds.length > 0 && this.windowEnds.at(0)! <= lastIndex) {
      this.windowEnds.shift();
      this.windowBytes -= this.windowSizes.shift()!;
    }
  }
}
