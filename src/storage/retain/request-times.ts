import { isNewer } from '../../common/contract/fence.js';
import { plainFence, type RetainFence, type RetainReader } from '../../common/contract/retain.js';
import { publishedAtMsOf } from './setter.js';

/** The messages of the local replicas. */
export interface StoredMessages {
  /** Returns a time that none of them exceeds. */
  latestMs(): number;
  /** Returns the value that the topic of a request has. */
  valueFor(request: RetainReader): Uint8Array | undefined;
}

/**
 * Corrects the time of a request before it is proposed. Replicas have no clock, so they cannot tell a message that has been
 * delayed from one that was published after the time had gone back (fence.ts).
 */
export class RequestTimes {
  private readonly readClock: () => number;
  /** Null on a lone node. Its messages yield only to the statuses of the next second. */
  private readonly stored: StoredMessages | null;
  private nowMs = 0;
  private latestMs = 0;
  /** True if a stored message may be dated after the present, so that each topic must be read. */
  private mayBePostdated = false;

  constructor(readClock: () => number, stored: StoredMessages | null) {
    this.readClock = readClock;
    this.stored = stored;
  }

  /** Takes the time for a request, or for all requests of a batch. */
  onArrival(): void {
    this.nowMs = this.readClock();
    this.latestMs = Math.max(this.latestMs, this.nowMs);
    this.mayBePostdated = this.stored !== null && isNewer(this.stored.latestMs(), this.nowMs);
  }

  /** Returns the fence that a request needs instead of its own, if any. */
  correctedFence(request: RetainReader): RetainFence | undefined {
    const { nowMs } = this;
    const { head, fence } = request;
    if (fence !== undefined) return isNewer(nowMs, fence.sentMs) ? { ...fence, sentMs: nowMs } : undefined;
    if (this.hasGoneBack(request)) return plainFence(0);
    return isNewer(nowMs, head.publishedAtMs) ? plainFence(nowMs) : undefined;
  }

  /** The stored message shows a step of the time across a restart, and `latestMs` one behind a message that is not stored yet. */
  private hasGoneBack(request: RetainReader): boolean {
    const value = this.mayBePostdated ? this.stored!.valueFor(request) : undefined;
    return isNewer(Math.max(this.latestMs, value === undefined ? 0 : publishedAtMsOf(value)), this.nowMs);
  }
}
